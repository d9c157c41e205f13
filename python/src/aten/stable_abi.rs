//! The functions of torch's stable C interface that the package uses. They are looked up at run time in the
//! torch that is already loaded, so the package does not link against torch.
//!
//! torch declares them in `csrc/stable/c/shim.h` and `csrc/inductor/aoti_torch/c/shim*.h`. The functions that
//! return a [`TorchStatus`] catch all C++ exceptions.

use cluster_topk::KeyType;
use libloading::Library;
use std::ffi::{CStr, c_char, c_void};
use std::path::Path;
use std::ptr;
use std::sync::OnceLock;

/// A pointer to an `at::Tensor`.
pub(super) type TensorHandle = *mut c_void;

/// A kernel in torch's boxed calling convention: `(stack, argument_count, result_count)`. The kernel takes
/// its arguments from the stack, which has one 64-bit entry per value, and leaves its results there.
pub(super) type BoxedKernelFn = unsafe extern "C-unwind" fn(*mut u64, u64, u64);

/// The ABI version that we pass to torch: 2.10, the first that has all the required functions. The major
/// version is in the top byte, and the minor version in the next. A later torch then lays out the stack of a
/// boxed kernel as 2.10 does.
pub(super) const STABLE_ABI_VERSION: u64 = 2 << 56 | 10 << 48;

/// The function and file name that torch's messages show as their origin.
pub(super) const SOURCE_LOCATION: *const c_char = c"cluster_topk".as_ptr();

/// The return code of a torch function, which is 0 for success.
#[must_use]
#[repr(transparent)]
pub(super) struct TorchStatus(i32);

/// A torch function has failed, or is not available.
pub(crate) struct TorchError;

impl TorchStatus {
    pub(super) const fn into_result(self) -> Result<(), TorchError> {
        if self.0 == 0 { Ok(()) } else { Err(TorchError) }
    }
}

/// A function that writes a property of a tensor to its second argument.
pub(super) type TensorGetterFn<T> = unsafe extern "C" fn(TensorHandle, *mut T) -> TorchStatus;
/// The body of a parallel loop: `(begin, end, context)`.
type ParallelForBodyFn = unsafe extern "C" fn(i64, i64, *mut c_void);
/// A function that returns torch's code for one dtype or device type.
type ConstantGetterFn = unsafe extern "C" fn() -> i32;

/// The return value `std::tuple<Tensor, Tensor>`, of which only the first two words are written.
///
/// C++ returns a type with a destructor through memory that the caller provides. The C convention does so
/// only for a struct of more than two words, which is why this struct has four.
#[repr(C)]
pub(super) struct TensorPair(pub(super) [std::mem::MaybeUninit<TensorHandle>; 4]);

/// torch's own `topk` kernel: `(input, k, dim, largest, sorted)`. It reports errors by throwing C++
/// exceptions.
pub(super) type NativeTopkFn = unsafe extern "C-unwind" fn(TensorHandle, i64, i64, bool, bool) -> TensorPair;

macro_rules! declare_torch_functions {
    ($($(#[$doc:meta])* $name:ident = $symbol:literal: $type:ty,)*) => {
        /// The functions that every supported version of torch has.
        pub(super) struct TorchFunctions {
            $($(#[$doc])* pub(super) $name: $type,)*
        }

        impl TorchFunctions {
            fn load(library: &Library) -> Result<Self, String> {
                // SAFETY: each type matches the declaration in torch's headers, and `TorchApi` keeps the
                // library loaded.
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
    /// Unlike `mutable_data`, this does not make a copy-on-write tensor copy its memory.
    const_data = "torch_get_const_data_ptr": TensorGetterFn<*const c_void>,
    mutable_data = "torch_get_mutable_data_ptr": TensorGetterFn<*const c_void>,
    /// Takes `(ndim, sizes, strides, dtype, device_type, device_index, result)`.
    empty_strided = "aoti_torch_empty_strided":
        unsafe extern "C" fn(i64, *const usize, *const i64, i32, i32, i32, *mut TensorHandle) -> TorchStatus,
    new_undefined_tensor = "aoti_torch_new_uninitialized_tensor": unsafe extern "C" fn(*mut TensorHandle) -> TorchStatus,
    /// Takes `(source, destination)`, and makes `destination` refer to the same tensor as `source`.
    assign = "aoti_torch_assign_tensors": unsafe extern "C" fn(TensorHandle, TensorHandle) -> TorchStatus,
    /// Takes `(destination, source, non_blocking)`, and copies the elements.
    copy = "aoti_torch_copy_": unsafe extern "C" fn(TensorHandle, TensorHandle, i32) -> TorchStatus,
    delete_tensor = "aoti_torch_delete_tensor_object": unsafe extern "C" fn(TensorHandle) -> TorchStatus,
    get_num_threads = "torch_get_num_threads": unsafe extern "C" fn(*mut u32) -> TorchStatus,
    /// Takes `(begin, end, grain_size, body, context)`.
    parallel_for = "torch_parallel_for": unsafe extern "C" fn(i64, i64, i64, ParallelForBodyFn, *mut c_void) -> TorchStatus,
    is_grad_enabled = "aoti_torch_grad_mode_is_enabled": unsafe extern "C" fn() -> bool,
    set_grad_enabled = "aoti_torch_grad_mode_set_enabled": unsafe extern "C" fn(bool),
    /// Takes `(operator_name, overload_name, stack, abi_version)`. [`BoxedKernelFn`] describes the stack.
    call_dispatcher = "torch_call_dispatcher": unsafe extern "C" fn(*const c_char, *const c_char, *mut u64, u64) -> TorchStatus,
    /// Takes `(function, file, line, message)`. In Python, the message becomes a `UserWarning`.
    warn = "aoti_torch_warn": unsafe extern "C" fn(*const c_char, *const c_char, u32, *const c_char),
    /// Takes `(condition, function, file, line, message)`, and throws a `RuntimeError` if the condition is
    /// false.
    check = "aoti_torch_check": unsafe extern "C-unwind" fn(bool, *const c_char, *const c_char, u32, *const c_char),
    /// Takes `(namespace, dispatch_key, file, line, result)`, and creates a `torch::Library` to register
    /// kernels in.
    new_library = "aoti_torch_library_init_impl":
        unsafe extern "C" fn(*const c_char, *const c_char, *const c_char, u32, *mut *mut c_void) -> TorchStatus,
    /// Takes `(library, operator_name, kernel, abi_version)`.
    register_kernel = "torch_library_impl": unsafe extern "C" fn(*mut c_void, *const c_char, BoxedKernelFn, u64) -> TorchStatus,
    delete_library = "aoti_torch_delete_library_object": unsafe extern "C" fn(*mut c_void) -> TorchStatus,
}

/// The dtypes that both torch's `topk` and the library support.
const SUPPORTED_DTYPES: [KeyType; 9] = {
    use KeyType::*;
    [F32, BF16, F16, F64, I64, I32, I16, I8, U8]
};

/// The functions and constants of the loaded torch.
pub(crate) struct TorchApi {
    pub(super) functions: TorchFunctions,
    /// torch's code for each of the [`SUPPORTED_DTYPES`].
    dtype_codes: [i32; SUPPORTED_DTYPES.len()],
    /// torch's code for the device type CPU.
    pub(super) cpu_device_type: i32,
    /// Gets the current stream of a GPU. Only CUDA builds of torch have this function.
    pub(super) current_stream: Option<unsafe extern "C" fn(i32, *mut *mut c_void) -> TorchStatus>,
    /// Creates a reference to the tensor in a Python object. Versions before 2.14 lack this function.
    pub(super) tensor_from_pyobject:
        Option<unsafe extern "C" fn(*mut c_void, *mut TensorHandle) -> TorchStatus>,
    /// Returns the message of this thread's last exception. Older versions of torch lack this function, and
    /// log the message instead.
    pub(super) last_error: Option<unsafe extern "C" fn() -> *const c_char>,
    /// `at::cpu::topk` and `at::cuda::topk`. They are not part of the stable interface, so they are used only
    /// to reproduce the class and message of torch's exceptions.
    pub(super) native_topk_kernels: [Option<NativeTopkFn>; 2],
    /// Keeps torch's libraries loaded, so that the function pointers stay valid.
    _library: Library,
}

static TORCH_API: OnceLock<TorchApi> = OnceLock::new();

impl TorchApi {
    /// Looks up the functions on first use. `extension` is the path of torch's native module, through whose
    /// dependencies the symbols are found.
    pub(crate) fn get_or_load(extension: &Path) -> Result<&'static Self, String> {
        if let Some(api) = Self::get() {
            return Ok(api);
        }
        // SAFETY: Python has already loaded this library, so opening it runs no initialisers.
        let library = unsafe { Library::new(extension) }.map_err(|error| error.to_string())?;
        let constant = |name: &str| {
            // SAFETY: the functions for dtype and device codes all have this type, and `library` is loaded
            // during the call.
            let function = unsafe { load_symbol::<ConstantGetterFn>(&library, name) }?;
            // SAFETY: the function only returns a constant.
            Ok::<_, String>(unsafe { function() })
        };
        let mut dtype_codes = [0; SUPPORTED_DTYPES.len()];
        for (code, dtype) in dtype_codes.iter_mut().zip(SUPPORTED_DTYPES) {
            *code = constant(&format!("aoti_torch_dtype_{}", crate::dtype::name(dtype)))?;
        }
        let api = Self {
            functions: TorchFunctions::load(&library)?,
            dtype_codes,
            cpu_device_type: constant("aoti_torch_device_type_cpu")?,
            // SAFETY: the field's type matches torch's header, and `_library` keeps the function loaded.
            current_stream: unsafe { load_symbol(&library, "aoti_torch_get_current_cuda_stream") }.ok(),
            // SAFETY: the field's type matches torch's header, and `_library` keeps the function loaded.
            tensor_from_pyobject: unsafe { load_symbol(&library, "torch_tensor_from_pyobject") }.ok(),
            // SAFETY: the field's type matches torch's header, and `_library` keeps the function loaded.
            last_error: unsafe { load_symbol(&library, "torch_exception_get_what_without_backtrace") }.ok(),
            native_topk_kernels: ["_ZN2at3cpu4topkERKNS_6TensorEllbb", "_ZN2at4cuda4topkERKNS_6TensorEllbb"]
                // SAFETY: the mangled names encode the parameters of `NativeTopkFn`, and the operator's
                // schema fixes the result. `_library` keeps the functions loaded.
                .map(|symbol| unsafe { load_symbol(&library, symbol) }.ok()),
            _library: library,
        };
        Ok(TORCH_API.get_or_init(|| api))
    }

    /// Returns the functions if they have been loaded, which is always the case once a kernel is registered.
    pub(super) fn get() -> Option<&'static Self> {
        TORCH_API.get()
    }

    /// Converts torch's dtype code, or returns `None` if the dtype is not one of the [`SUPPORTED_DTYPES`].
    pub(super) fn key_type(&self, dtype: i32) -> Option<KeyType> {
        self.dtype_codes.iter().position(|&code| code == dtype).map(|i| SUPPORTED_DTYPES[i])
    }

    /// Returns torch's code for `key_type`, which must be one of the [`SUPPORTED_DTYPES`].
    pub(super) fn dtype_code(&self, key_type: KeyType) -> i32 {
        let position = SUPPORTED_DTYPES.iter().position(|&dtype| dtype == key_type);
        self.dtype_codes[position.expect("the dtype is supported")]
    }

    /// Registers `kernel` for `aten::topk` under `dispatch_key`, until the result is dropped.
    pub(super) fn register_topk_kernel(
        &'static self,
        dispatch_key: &CStr,
        kernel: BoxedKernelFn,
    ) -> Result<KernelRegistration, TorchError> {
        let TorchFunctions { new_library, register_kernel, .. } = self.functions;
        let mut library = ptr::null_mut();
        // SAFETY: all strings are NUL-terminated. torch keeps only `SOURCE_LOCATION`, which is static.
        unsafe { new_library(c"aten".as_ptr(), dispatch_key.as_ptr(), SOURCE_LOCATION, 0, &raw mut library) }
            .into_result()?;
        let registration = KernelRegistration { torch: self, library };
        // SAFETY: `library` is alive, and `kernel` stays valid because Python never unloads this module.
        unsafe { register_kernel(library, c"topk".as_ptr(), kernel, STABLE_ABI_VERSION) }.into_result()?;
        Ok(registration)
    }
}

/// Looks up the function `symbol`.
///
/// # Safety
///
/// `F` must be the function's pointer type, and the result must be used only while `library` is loaded.
unsafe fn load_symbol<F: Copy>(library: &Library, symbol: &str) -> Result<F, String> {
    // SAFETY: the caller guarantees that `F` is the function's pointer type.
    let found = unsafe { library.get::<F>(symbol.as_bytes()) };
    found.map(|function| *function).map_err(|_| format!("its C interface lacks {symbol}"))
}

/// An owned `torch::Library`. Its kernel stays registered until this value is dropped.
pub(super) struct KernelRegistration {
    torch: &'static TorchApi,
    library: *mut c_void,
}

// SAFETY: a `torch::Library` is not tied to a thread, and torch's dispatcher takes a lock when it is
// modified.
unsafe impl Send for KernelRegistration {}

impl Drop for KernelRegistration {
    fn drop(&mut self) {
        // SAFETY: `register_topk_kernel` has created the library, and this value is its only owner.
        let _ = unsafe { (self.torch.functions.delete_library)(self.library) };
    }
}
