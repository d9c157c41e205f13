//! The functions that the shared library exports. CUDA's Driver API and NCCL define their names, their
//! parameters and the conditions that their pointers must meet.
#![allow(non_snake_case, reason = "CUDA and NCCL define the names")]
#![allow(clippy::missing_safety_doc, reason = "CUDA and NCCL document the conditions on each pointer")]
#![allow(unreachable_pub, reason = "exported from the shared library")]

mod device;
mod events;
mod functions;
mod graphs;
mod memory;
mod nccl;
mod streams;
mod user_objects;

use crate::driver::{Driver, DriverResult};
use cudarc::driver::sys::CUresult;

/// Runs `f` on the locked driver, and converts its result to a CUDA status code.
fn with_driver(f: impl FnOnce(&mut Driver) -> DriverResult) -> CUresult {
    match f(&mut Driver::lock()) {
        Ok(()) => CUresult::CUDA_SUCCESS,
        Err(error) => error,
    }
}

/// Writes `value` to an output parameter of an exported function.
///
/// # Safety
///
/// `to` must be aligned and valid for writes.
unsafe fn write_output<T>(to: *mut T, value: T) {
    // SAFETY: the caller guarantees that `to` is aligned and valid for writes.
    unsafe { to.write(value) };
}
