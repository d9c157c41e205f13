//! Bindings to NCCL's C interface. The library is loaded when it is first used.
//!
//! We do not use cudarc's NCCL bindings, for two reasons. They look only for `libnccl.so`, which NVIDIA's
//! runtime packages do not contain. And they link NCCL at build time if any crate in the build asks cudarc to
//! link its libraries.

use super::NcclId;
use crate::error::{Error, ShardError};
use core::ffi::{CStr, c_char, c_int, c_uint, c_void};
use libloading::Library;
use std::sync::OnceLock;

/// `ncclUint32` of `ncclDataType_t`.
pub(super) const NCCL_UINT32: c_int = 3;
/// `ncclSum` of `ncclRedOp_t`.
pub(super) const NCCL_SUM: c_int = 0;
/// `ncclInProgress` of `ncclResult_t`: a non-blocking communicator has accepted the call, and is still
/// working on it.
pub(super) const NCCL_IN_PROGRESS: c_int = 7;

/// `ncclConfig_t` with the layout of NCCL 2.14. Later versions use their defaults for the fields added since.
#[repr(C)]
pub(super) struct NcclConfig {
    size: usize,
    magic: c_uint,
    version: c_uint,
    blocking: c_int,
}

impl NcclConfig {
    /// The configuration of a non-blocking communicator. `size` and `magic` are set as in
    /// `NCCL_CONFIG_INITIALIZER`, and `version` is NCCL's code for 2.14.0.
    pub(super) const NON_BLOCKING: Self =
        Self { size: size_of::<Self>(), magic: 0xcafe_beef, version: 21_400, blocking: 0 };
}

/// `ncclComm_t`.
type NcclCommHandle = *mut c_void;

/// Pointers to NCCL's functions, with the signatures of `nccl.h`. C enums are declared as `c_int`.
#[derive(Debug)]
pub(super) struct NcclFunctions {
    pub(super) get_unique_id: unsafe extern "C" fn(*mut NcclId) -> c_int,
    /// Takes `(result, rank_count, id, rank)`.
    pub(super) comm_init_rank: unsafe extern "C" fn(*mut NcclCommHandle, c_int, NcclId, c_int) -> c_int,
    /// Takes the arguments of `comm_init_rank`, and a configuration. It exists only in NCCL 2.14 and later.
    pub(super) comm_init_rank_config:
        Option<unsafe extern "C" fn(*mut NcclCommHandle, c_int, NcclId, c_int, *mut NcclConfig) -> c_int>,
    pub(super) comm_get_async_error: unsafe extern "C" fn(NcclCommHandle, *mut c_int) -> c_int,
    pub(super) comm_abort: unsafe extern "C" fn(NcclCommHandle) -> c_int,
    pub(super) comm_destroy: unsafe extern "C" fn(NcclCommHandle) -> c_int,
    /// Takes `(input, output, element_count, data_type, operation, communicator, stream)`.
    pub(super) all_reduce: unsafe extern "C" fn(
        *const c_void,
        *mut c_void,
        usize,
        c_int,
        c_int,
        NcclCommHandle,
        *mut c_void,
    ) -> c_int,
    get_error_string: unsafe extern "C" fn(c_int) -> *const c_char,
    /// Keeps the library loaded. It is never unloaded, because NCCL runs threads of its own.
    _library: Library,
}

impl NcclFunctions {
    fn load() -> Result<Self, ShardError> {
        let mut names = ["libnccl.so.2", "libnccl.so"].into_iter();
        // SAFETY: loading NCCL only runs its initialisers, which have no preconditions.
        let library = names.find_map(|name| unsafe { Library::new(name) }.ok()).ok_or(ShardError::NoNccl)?;
        macro_rules! load_symbol {
            ($name:literal) => {
                // SAFETY: the symbol's type is inferred from the field that it is assigned to, and each field
                // has the signature that `nccl.h` declares.
                unsafe { library.get($name) }
                    .map(|symbol| *symbol)
                    .map_err(|_| ShardError::NcclTooOld { function: $name })
            };
        }
        Ok(Self {
            get_unique_id: load_symbol!("ncclGetUniqueId")?,
            comm_init_rank: load_symbol!("ncclCommInitRank")?,
            comm_init_rank_config: load_symbol!("ncclCommInitRankConfig").ok(),
            comm_get_async_error: load_symbol!("ncclCommGetAsyncError")?,
            comm_abort: load_symbol!("ncclCommAbort")?,
            comm_destroy: load_symbol!("ncclCommDestroy")?,
            all_reduce: load_symbol!("ncclAllReduce")?,
            get_error_string: load_symbol!("ncclGetErrorString")?,
            _library: library,
        })
    }

    /// Returns NCCL's functions, and loads the library on the first call. A failure to load it is not
    /// retried.
    pub(super) fn get() -> Result<&'static Self, Error> {
        static FUNCTIONS: OnceLock<Result<NcclFunctions, ShardError>> = OnceLock::new();
        FUNCTIONS.get_or_init(Self::load).as_ref().map_err(|error| error.clone().into())
    }

    /// Converts the result `code` of the NCCL function named `call` into a `Result`. Both 0 (`ncclSuccess`)
    /// and [`NCCL_IN_PROGRESS`] count as success.
    pub(super) fn check_result(&self, call: &'static str, code: c_int) -> Result<(), Error> {
        if code == 0 || code == NCCL_IN_PROGRESS {
            return Ok(());
        }
        // SAFETY: `ncclGetErrorString` accepts any code.
        let text = unsafe { (self.get_error_string)(code) };
        let message = if text.is_null() {
            "unknown".into()
        } else {
            // SAFETY: NCCL's error messages are static, NUL-terminated strings.
            unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
        };
        Err(ShardError::Nccl { call, code, message }.into())
    }
}
