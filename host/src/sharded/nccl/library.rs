//! NCCL's C interface, loaded when it is first used.
//!
//! cudarc's bindings of it are not used: they find the library only by the name `libnccl.so`, which NVIDIA's
//! packages for running do not have, and they link it where another crate in the build asks cudarc to link.

use super::NcclId;
use crate::error::{Error, ShardError};
use core::ffi::{CStr, c_char, c_int, c_uint, c_void};
use libloading::Library;
use std::sync::OnceLock;

/// `ncclUint32` of `ncclDataType_t`.
pub(super) const NCCL_UINT32: c_int = 3;
/// `ncclSum` of `ncclRedOp_t`.
pub(super) const NCCL_SUM: c_int = 0;
/// `ncclInProgress` of `ncclResult_t`: a communicator that does not block has accepted the call, and is still
/// working on it.
pub(super) const NCCL_IN_PROGRESS: c_int = 7;

/// `ncclConfig_t` as NCCL 2.14 has it. Later versions take their defaults for the fields that it lacks.
#[repr(C)]
pub(super) struct NcclConfig {
    size: usize,
    magic: c_uint,
    version: c_uint,
    blocking: c_int,
}

impl NcclConfig {
    pub(super) const NON_BLOCKING: Self =
        Self { size: size_of::<Self>(), magic: 0xcafe_beef, version: 21_400, blocking: 0 };
}

type NcclCommHandle = *mut c_void;

/// NCCL's functions, with the types of `nccl.h`; enumerations are integers there.
#[derive(Debug)]
pub(super) struct NcclFunctions {
    pub(super) get_unique_id: unsafe extern "C" fn(*mut NcclId) -> c_int,
    pub(super) comm_init_rank: unsafe extern "C" fn(*mut NcclCommHandle, c_int, NcclId, c_int) -> c_int,
    /// None before NCCL 2.14.
    pub(super) comm_init_rank_config:
        Option<unsafe extern "C" fn(*mut NcclCommHandle, c_int, NcclId, c_int, *mut NcclConfig) -> c_int>,
    pub(super) comm_get_async_error: unsafe extern "C" fn(NcclCommHandle, *mut c_int) -> c_int,
    pub(super) comm_abort: unsafe extern "C" fn(NcclCommHandle) -> c_int,
    pub(super) comm_destroy: unsafe extern "C" fn(NcclCommHandle) -> c_int,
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
    /// Never unloaded: NCCL has threads of its own.
    _library: Library,
}

impl NcclFunctions {
    fn load() -> Result<Self, ShardError> {
        let mut names = ["libnccl.so.2", "libnccl.so"].into_iter();
        // SAFETY: opens NCCL, which runs no more than its initialisers.
        let library = names.find_map(|name| unsafe { Library::new(name) }.ok()).ok_or(ShardError::NoNccl)?;
        macro_rules! load_symbol {
            ($name:literal) => {
                // SAFETY: the field has the function's type.
                unsafe { library.get($name) }
                    .map(|found| *found)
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

    pub(super) fn get() -> Result<&'static Self, Error> {
        static FUNCTIONS: OnceLock<Result<NcclFunctions, ShardError>> = OnceLock::new();
        FUNCTIONS.get_or_init(Self::load).as_ref().map_err(|error| error.clone().into())
    }

    /// Turns NCCL's answer into the library's. [`NCCL_IN_PROGRESS`] is no failure.
    pub(super) fn check_result(&self, call: &'static str, code: c_int) -> Result<(), Error> {
        if code == 0 || code == NCCL_IN_PROGRESS {
            return Ok(());
        }
        // SAFETY: the function takes any number.
        let text = unsafe { (self.get_error_string)(code) };
        let message = if text.is_null() {
            "unknown".into()
        } else {
            // SAFETY: NCCL's messages are constants that end in a zero byte.
            unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
        };
        Err(ShardError::Nccl { call, code, message }.into())
    }
}
