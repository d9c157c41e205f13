//! The functions of torch's stable C interface that the package uses. They are looked up in the torch that
//! is loaded, so that the package links none.
//!
//! torch's headers `csrc/stable/c/shim.h` and `csrc/inductor/aoti_torch/c/shim*.h` declare them. Those that
//! return a `Status` catch every exception of C++.

use cluster_topk::KeyType;
use libloading::Library;
use std::ffi::{CStr, c_char, c_void};
use std::path::Path;
use std::ptr;
use std::sync::OnceLock;

/// The address of an `at::Tensor`.
pub(super) type Handle = *mut c_void;

/// It finds the arguments of a call on a stack, and leaves the results there. Each takes 64 bits. The other
/// parameters count them.
pub(super) type Kernel = unsafe extern "C-unwind" fn(*mut u64, u64, u64);

/// 2.10, the first version with all of these functions. Later ones keep its layout of a stack for us.
pub(super) const VERSION: u64 = 2 << 56 | 10 << 48;

/// What torch's messages give as the place of the caller.
pub(super) const PLACE: *const c_char = c"cluster_topk".as_ptr();

#[must_use]
#[repr(transparent)]
pub(super) struct Status(i32);

/// A function of torch has caught an exception.
pub(crate) struct Failed;

impl Status {
    pub(super) const fn checked(self) -> Result<(), Failed> {
        if self.0 == 0 { Ok(()) } else { Err(Failed) }
    }
}

pub(super) type Getter<T> = unsafe extern "C" fn(Handle, *mut T) -> Status;
/// It gets the begin and the end of a part of a loop, and the context.
type Part = unsafe extern "C" fn(i64, i64, *mut c_void);
type Constant = unsafe extern "C" fn() -> i32;

/// The `std::tuple<Tensor, Tensor>` of C++. A type with a destructor is returned in memory that the caller
/// provides, which C does for a structure of more than two words. Only the first two are written.
#[repr(C)]
pub(super) struct TensorPair(pub(super) [std::mem::MaybeUninit<Handle>; 4]);

/// torch's own kernel, which throws its exceptions. It takes the keys, `k`, `dim`, `largest` and `sorted`.
pub(super) type OwnKernel = unsafe extern "C-unwind" fn(Handle, i64, i64, bool, bool) -> TensorPair;

macro_rules! functions {
    ($($(#[$doc:meta])* $name:ident = $symbol:literal: $type:ty,)*) => {
        pub(super) struct Functions {
            $($(#[$doc])* pub(super) $name: $type,)*
        }

        impl Functions {
            fn of(library: &Library) -> Result<Self, String> {
                // SAFETY: the types are those of torch's headers.
                Ok(Self { $($name: unsafe { required(library, $symbol) }?,)* })
            }
        }
    };
}

functions! {
    rank = "aoti_torch_get_dim": Getter<i64>,
    sizes = "aoti_torch_get_sizes": Getter<*const usize>,
    strides = "aoti_torch_get_strides": Getter<*const i64>,
    dtype = "aoti_torch_get_dtype": Getter<i32>,
    device_type = "aoti_torch_get_device_type": Getter<i32>,
    device_index = "aoti_torch_get_device_index": Getter<i32>,
    storage_bytes = "aoti_torch_get_storage_size": Getter<i64>,
    storage_offset = "aoti_torch_get_storage_offset": Getter<i64>,
    /// Unlike the next, it does not give a lazy clone memory of its own.
    const_data = "torch_get_const_data_ptr": Getter<*const c_void>,
    mutable_data = "torch_get_mutable_data_ptr": Getter<*const c_void>,
    /// The rank, the sizes, the strides, the dtype, and the type and the index of the device.
    empty = "aoti_torch_empty_strided":
        unsafe extern "C" fn(i64, *const usize, *const i64, i32, i32, i32, *mut Handle) -> Status,
    undefined = "aoti_torch_new_uninitialized_tensor": unsafe extern "C" fn(*mut Handle) -> Status,
    /// The second becomes a reference to the tensor of the first.
    assign = "aoti_torch_assign_tensors": unsafe extern "C" fn(Handle, Handle) -> Status,
    /// The elements of the second go to the first.
    copy = "aoti_torch_copy_": unsafe extern "C" fn(Handle, Handle, i32) -> Status,
    release = "aoti_torch_delete_tensor_object": unsafe extern "C" fn(Handle) -> Status,
    threads = "torch_get_num_threads": unsafe extern "C" fn(*mut u32) -> Status,
    /// The begin and the end of a loop, the most that one thread does alone, the body, and its context.
    parallel_for = "torch_parallel_for": unsafe extern "C" fn(i64, i64, i64, Part, *mut c_void) -> Status,
    is_grad_enabled = "aoti_torch_grad_mode_is_enabled": unsafe extern "C" fn() -> bool,
    set_grad_enabled = "aoti_torch_grad_mode_set_enabled": unsafe extern "C" fn(bool),
    /// The name of an operator, its overload, and a stack as a [`Kernel`] has it.
    call = "torch_call_dispatcher": unsafe extern "C" fn(*const c_char, *const c_char, *mut u64, u64) -> Status,
    /// The function, the file, the line and the text. Python makes it a `UserWarning`.
    warn = "aoti_torch_warn": unsafe extern "C" fn(*const c_char, *const c_char, u32, *const c_char),
    /// Throws a `RuntimeError` unless the condition holds. The other parameters are those of `warn`.
    check = "aoti_torch_check": unsafe extern "C-unwind" fn(bool, *const c_char, *const c_char, u32, *const c_char),
    new_library = "aoti_torch_library_init_impl":
        unsafe extern "C" fn(*const c_char, *const c_char, *const c_char, u32, *mut *mut c_void) -> Status,
    add_kernel = "torch_library_impl": unsafe extern "C" fn(*mut c_void, *const c_char, Kernel, u64) -> Status,
    delete_library = "aoti_torch_delete_library_object": unsafe extern "C" fn(*mut c_void) -> Status,
}

/// The dtypes that both torch's `topk` and the library take.
const DTYPES: [KeyType; 9] = {
    use KeyType::*;
    [F32, BF16, F16, F64, I64, I32, I16, I8, U8]
};

pub(crate) struct Interface {
    pub(super) functions: Functions,
    /// torch's numbers for [`DTYPES`].
    dtypes: [i32; DTYPES.len()],
    /// Its number for the CPU as a type of device.
    pub(super) cpu: i32,
    /// Only a build for CUDA has it.
    pub(super) current_stream: Option<unsafe extern "C" fn(i32, *mut *mut c_void) -> Status>,
    /// A new reference to the tensor of a Python object. Versions before 2.14 lack it.
    pub(super) of_object: Option<unsafe extern "C" fn(*mut c_void, *mut Handle) -> Status>,
    /// The message of the thread's last exception. Older versions log it instead.
    pub(super) last_error: Option<unsafe extern "C" fn() -> *const c_char>,
    /// `at::cpu::topk` and `at::cuda::topk`. They are no part of the stable interface, so nothing depends on
    /// them but the class and the words of an exception. Their symbols spell out their parameters.
    pub(super) own_kernels: [Option<OwnKernel>; 2],
    /// It keeps the functions loaded.
    _library: Library,
}

static INTERFACE: OnceLock<Interface> = OnceLock::new();

impl Interface {
    /// Finds the functions in the libraries that `extension`, torch's native module, has loaded.
    pub(crate) fn look_up(extension: &Path) -> Result<&'static Self, String> {
        if let Some(interface) = Self::get() {
            return Ok(interface);
        }
        // SAFETY: Python has loaded the file already, so no initialiser runs.
        let library = unsafe { Library::new(extension) }.map_err(|error| error.to_string())?;
        let constant = |name: &str| {
            // SAFETY: all of these functions have that type.
            let function = unsafe { required::<Constant>(&library, name) }?;
            // SAFETY: it only returns a number.
            Ok::<_, String>(unsafe { function() })
        };
        let mut dtypes = [0; DTYPES.len()];
        for (number, dtype) in dtypes.iter_mut().zip(DTYPES) {
            *number = constant(&format!("aoti_torch_dtype_{}", crate::dtype::name(dtype)))?;
        }
        let interface = Self {
            functions: Functions::of(&library)?,
            dtypes,
            cpu: constant("aoti_torch_device_type_cpu")?,
            // SAFETY: the type is that of torch's header.
            current_stream: unsafe { required(&library, "aoti_torch_get_current_cuda_stream") }.ok(),
            // SAFETY: as above.
            of_object: unsafe { required(&library, "torch_tensor_from_pyobject") }.ok(),
            // SAFETY: as above.
            last_error: unsafe { required(&library, "torch_exception_get_what_without_backtrace") }.ok(),
            own_kernels: ["_ZN2at3cpu4topkERKNS_6TensorEllbb", "_ZN2at4cuda4topkERKNS_6TensorEllbb"]
                // SAFETY: the symbols give the parameters, and the operator's schema the result.
                .map(|symbol| unsafe { required(&library, symbol) }.ok()),
            _library: library,
        };
        Ok(INTERFACE.get_or_init(|| interface))
    }

    /// It is there once it has been loaded, which a kernel's registration ensures.
    pub(super) fn get() -> Option<&'static Self> {
        INTERFACE.get()
    }

    /// None for a dtype that is left to torch.
    pub(super) fn key_type(&self, dtype: i32) -> Option<KeyType> {
        self.dtypes.iter().position(|&each| each == dtype).map(|at| DTYPES[at])
    }

    /// torch's number for one of [`DTYPES`].
    pub(super) fn dtype(&self, key_type: KeyType) -> i32 {
        self.dtypes[DTYPES.iter().position(|&each| each == key_type).expect("it is one of the list")]
    }

    pub(super) fn register(
        &'static self,
        dispatch_key: &CStr,
        kernel: Kernel,
    ) -> Result<Registration, Failed> {
        let Functions { new_library, add_kernel, .. } = self.functions;
        let mut library = ptr::null_mut();
        // SAFETY: the texts end with a zero. torch keeps only the third, which is static.
        unsafe { new_library(c"aten".as_ptr(), dispatch_key.as_ptr(), PLACE, 0, &raw mut library) }
            .checked()?;
        let registration = Registration { torch: self, library };
        // SAFETY: the library is alive, and Python never unloads the module that has the kernel.
        unsafe { add_kernel(library, c"topk".as_ptr(), kernel, VERSION) }.checked()?;
        Ok(registration)
    }
}

/// # Safety
///
/// `F` is the type of a pointer to that function, and is used only while the library is loaded.
unsafe fn required<F: Copy>(library: &Library, symbol: &str) -> Result<F, String> {
    // SAFETY: the caller's promise.
    let found = unsafe { library.get::<F>(symbol.as_bytes()) };
    found.map(|function| *function).map_err(|_| format!("its C interface lacks {symbol}"))
}

/// A `torch::Library`. Its kernel is the operator's until it is dropped.
pub(super) struct Registration {
    torch: &'static Interface,
    library: *mut c_void,
}

// SAFETY: the library belongs to no thread, and torch's dispatcher locks itself while it is changed.
unsafe impl Send for Registration {}

impl Drop for Registration {
    fn drop(&mut self) {
        // SAFETY: `register` has made it, and nothing else has it.
        let _ = unsafe { (self.torch.functions.delete_library)(self.library) };
    }
}
