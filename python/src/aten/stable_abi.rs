//! The functions of torch's stable C interface that the package uses. They are looked up in the torch that
//! is loaded, so that the package links none.
//!
//! torch's headers `csrc/stable/c/shim.h` and `csrc/inductor/aoti_torch/c/shim*.h` declare them. Those that
//! return a `TorchStatus` catch every exception of C++.

use cluster_topk::KeyType;
use libloading::Library;
use std::ffi::{CStr, c_char, c_void};
use std::path::Path;
use std::ptr;
use std::sync::OnceLock;

/// The address of an `at::Tensor`.
pub(super) type TensorHandle = *mut c_void;

/// It finds the arguments of a call on a stack, and leaves the results there. Each takes 64 bits. The other
/// parameters count them.
pub(super) type BoxedKernelFn = unsafe extern "C-unwind" fn(*mut u64, u64, u64);

/// 2.10, the first version with all of these functions. Later ones keep its layout of a stack for us.
pub(super) const STABLE_ABI_VERSION: u64 = 2 << 56 | 10 << 48;

/// What torch's messages give as the place of the caller.
pub(super) const SOURCE_LOCATION: *const c_char = c"cluster_topk".as_ptr();

#[must_use]
#[repr(transparent)]
pub(super) struct TorchStatus(i32);

/// A function of torch has caught an exception.
pub(crate) struct TorchError;

impl TorchStatus {
    pub(super) const fn into_result(self) -> Result<(), TorchError> {
        if self.0 == 0 { Ok(()) } else { Err(TorchError) }
    }
}

pub(super) type TensorGetterFn<T> = unsafe extern "C" fn(TensorHandle, *mut T) -> TorchStatus;
/// It gets the begin and the end of a part of a loop, and the context.
type ParallelForBodyFn = unsafe extern "C" fn(i64, i64, *mut c_void);
type ConstantGetterFn = unsafe extern "C" fn() -> i32;

/// The `std::tuple<Tensor, Tensor>` of C++. A type with a destructor is returned in memory that the caller
/// provides, which C does for a structure of more than two words. Only the first two are written.
#[repr(C)]
pub(super) struct TensorPair(pub(super) [std::mem::MaybeUninit<TensorHandle>; 4]);

/// torch's own kernel, which throws its exceptions. It takes the keys, `k`, `dim`, `largest` and `sorted`.
pub(super) type NativeTopkFn = unsafe extern "C-unwind" fn(TensorHandle, i64, i64, bool, bool) -> TensorPair;

macro_rules! declare_torch_functions {
    ($($(#[$doc:meta])* $name:ident = $symbol:literal: $type:ty,)*) => {
        pub(super) struct Functions {
            $($(#[$doc])* pub(super) $name: $type,)*
        }

        impl Functions {
            fn of(library: &Library) -> Result<Self, String> {
                // SAFETY: the types are those of torch's headers.
                Ok(Self { $($name: unsafe { load_symbol(library, $symbol) }?,)* })
            }
        }
    };
}

declare_torch_functions! {
    ndim = "aoti_torch_get_dim": TensorGetterFn<i64>,
    sizes = "aoti_torch_get_sizes": TensorGetterFn<*const usize>,
    strides = "aoti_torch_get_strides": TensorGetterFn<*const i64>,
    dtype = "aoti_torch_get_dtype": TensorGetterFn<i32>,
    device_type = "aoti_torch_get_device_type": TensorGetterFn<i32>,
    device_index = "aoti_torch_get_device_index": TensorGetterFn<i32>,
    storage_bytes = "aoti_torch_get_storage_size": TensorGetterFn<i64>,
    storage_offset = "aoti_torch_get_storage_offset": TensorGetterFn<i64>,
    /// Unlike the next, it does not give a lazy clone memory of its own.
    const_data = "torch_get_const_data_ptr": TensorGetterFn<*const c_void>,
    mutable_data = "torch_get_mutable_data_ptr": TensorGetterFn<*const c_void>,
    /// The rank, the sizes, the strides, the dtype, and the type and the index of the device.
    empty_strided = "aoti_torch_empty_strided":
        unsafe extern "C" fn(i64, *const usize, *const i64, i32, i32, i32, *mut TensorHandle) -> TorchStatus,
    new_undefined_tensor = "aoti_torch_new_uninitialized_tensor": unsafe extern "C" fn(*mut TensorHandle) -> TorchStatus,
    /// The second becomes a reference to the tensor of the first.
    assign = "aoti_torch_assign_tensors": unsafe extern "C" fn(TensorHandle, TensorHandle) -> TorchStatus,
    /// The elements of the second go to the first.
    copy = "aoti_torch_copy_": unsafe extern "C" fn(TensorHandle, TensorHandle, i32) -> TorchStatus,
    delete_tensor = "aoti_torch_delete_tensor_object": unsafe extern "C" fn(TensorHandle) -> TorchStatus,
    get_num_threads = "torch_get_num_threads": unsafe extern "C" fn(*mut u32) -> TorchStatus,
    /// The begin and the end of a loop, the most that one thread does alone, the body, and its context.
    parallel_for = "torch_parallel_for": unsafe extern "C" fn(i64, i64, i64, ParallelForBodyFn, *mut c_void) -> TorchStatus,
    is_grad_enabled = "aoti_torch_grad_mode_is_enabled": unsafe extern "C" fn() -> bool,
    set_grad_enabled = "aoti_torch_grad_mode_set_enabled": unsafe extern "C" fn(bool),
    /// The name of an operator, its overload, and a stack as a [`BoxedKernelFn`] has it.
    call_dispatcher = "torch_call_dispatcher": unsafe extern "C" fn(*const c_char, *const c_char, *mut u64, u64) -> TorchStatus,
    /// The function, the file, the line and the text. Python makes it a `UserWarning`.
    warn = "aoti_torch_warn": unsafe extern "C" fn(*const c_char, *const c_char, u32, *const c_char),
    /// Throws a `RuntimeError` unless the condition holds. The other parameters are those of `warn`.
    check = "aoti_torch_check": unsafe extern "C-unwind" fn(bool, *const c_char, *const c_char, u32, *const c_char),
    new_library = "aoti_torch_library_init_impl":
        unsafe extern "C" fn(*const c_char, *const c_char, *const c_char, u32, *mut *mut c_void) -> TorchStatus,
    register_kernel = "torch_library_impl": unsafe extern "C" fn(*mut c_void, *const c_char, BoxedKernelFn, u64) -> TorchStatus,
    delete_library = "aoti_torch_delete_library_object": unsafe extern "C" fn(*mut c_void) -> TorchStatus,
}

/// The dtypes that both torch's `topk` and the library take.
const SUPPORTED_DTYPES: [KeyType; 9] = {
    use KeyType::*;
    [F32, BF16, F16, F64, I64, I32, I16, I8, U8]
};

pub(crate) struct TorchApi {
    pub(super) functions: Functions,
    /// torch's numbers for [`SUPPORTED_DTYPES`].
    dtype_codes: [i32; SUPPORTED_DTYPES.len()],
    /// Its number for the CPU as a type of device.
    pub(super) cpu_device_type: i32,
    /// Only a build for CUDA has it.
    pub(super) current_stream: Option<unsafe extern "C" fn(i32, *mut *mut c_void) -> TorchStatus>,
    /// A new reference to the tensor of a Python object. Versions before 2.14 lack it.
    pub(super) tensor_from_pyobject:
        Option<unsafe extern "C" fn(*mut c_void, *mut TensorHandle) -> TorchStatus>,
    /// The message of the thread's last exception. Older versions log it instead.
    pub(super) last_error: Option<unsafe extern "C" fn() -> *const c_char>,
    /// `at::cpu_device_type::topk` and `at::cuda::topk`. They are no part of the stable interface, so nothing depends on
    /// them but the class and the words of an exception. Their symbols spell out their parameters.
    pub(super) native_topk_kernels: [Option<NativeTopkFn>; 2],
    /// It keeps the functions loaded.
    _library: Library,
}

static INTERFACE: OnceLock<TorchApi> = OnceLock::new();

impl TorchApi {
    /// Finds the functions in the libraries that `extension`, torch's native module, has loaded.
    pub(crate) fn get_or_load(extension: &Path) -> Result<&'static Self, String> {
        if let Some(interface) = Self::get() {
            return Ok(interface);
        }
        // SAFETY: Python has loaded the file already, so no initialiser runs.
        let library = unsafe { Library::new(extension) }.map_err(|error| error.to_string())?;
        let constant = |name: &str| {
            // SAFETY: all of these functions have that type.
            let function = unsafe { load_symbol::<ConstantGetterFn>(&library, name) }?;
            // SAFETY: it only returns a number.
            Ok::<_, String>(unsafe { function() })
        };
        let mut dtypes = [0; SUPPORTED_DTYPES.len()];
        for (number, dtype) in dtypes.iter_mut().zip(SUPPORTED_DTYPES) {
            *number = constant(&format!("aoti_torch_dtype_{}", crate::dtype::name(dtype)))?;
        }
        let interface = Self {
            functions: Functions::of(&library)?,
            dtype_codes: dtypes,
            cpu_device_type: constant("aoti_torch_device_type_cpu")?,
            // SAFETY: the type is that of torch's header.
            current_stream: unsafe { load_symbol(&library, "aoti_torch_get_current_cuda_stream") }.ok(),
            // SAFETY: as above.
            tensor_from_pyobject: unsafe { load_symbol(&library, "torch_tensor_from_pyobject") }.ok(),
            // SAFETY: as above.
            last_error: unsafe { load_symbol(&library, "torch_exception_get_what_without_backtrace") }.ok(),
            native_topk_kernels: ["_ZN2at3cpu4topkERKNS_6TensorEllbb", "_ZN2at4cuda4topkERKNS_6TensorEllbb"]
                // SAFETY: the symbols give the parameters, and the operator's schema the result.
                .map(|symbol| unsafe { load_symbol(&library, symbol) }.ok()),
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
        self.dtype_codes.iter().position(|&each| each == dtype).map(|at| SUPPORTED_DTYPES[at])
    }

    /// torch's number for one of [`SUPPORTED_DTYPES`].
    pub(super) fn dtype_code(&self, key_type: KeyType) -> i32 {
        self.dtype_codes
            [SUPPORTED_DTYPES.iter().position(|&each| each == key_type).expect("it is one of the list")]
    }

    pub(super) fn register_topk_kernel(
        &'static self,
        dispatch_key: &CStr,
        kernel: BoxedKernelFn,
    ) -> Result<KernelRegistration, TorchError> {
        let Functions { new_library, register_kernel: add_kernel, .. } = self.functions;
        let mut library = ptr::null_mut();
        // SAFETY: the texts end with a zero. torch keeps only the third, which is static.
        unsafe { new_library(c"aten".as_ptr(), dispatch_key.as_ptr(), SOURCE_LOCATION, 0, &raw mut library) }
            .into_result()?;
        let registration = KernelRegistration { torch: self, library };
        // SAFETY: the library is alive, and Python never unloads the module that has the kernel.
        unsafe { add_kernel(library, c"topk".as_ptr(), kernel, STABLE_ABI_VERSION) }.into_result()?;
        Ok(registration)
    }
}

/// # Safety
///
/// `F` is the type of a pointer to that function, and is used only while the library is loaded.
unsafe fn load_symbol<F: Copy>(library: &Library, symbol: &str) -> Result<F, String> {
    // SAFETY: the caller's promise.
    let found = unsafe { library.get::<F>(symbol.as_bytes()) };
    found.map(|function| *function).map_err(|_| format!("its C interface lacks {symbol}"))
}

/// A `torch::Library`. Its kernel is the operator's until it is dropped.
pub(super) struct KernelRegistration {
    torch: &'static TorchApi,
    library: *mut c_void,
}

// SAFETY: the library belongs to no thread, and torch's dispatcher locks itself while it is changed.
unsafe impl Send for KernelRegistration {}

impl Drop for KernelRegistration {
    fn drop(&mut self) {
        // SAFETY: `register_topk_kernel` has made it, and nothing else has it.
        let _ = unsafe { (self.torch.functions.delete_library)(self.library) };
    }
}
