//! Fault injection: lets a test make chosen kernels fail.
//!
//! The environment variable `EMULATED_FAULTS` holds entries `PREFIX=FAULT`, separated by spaces. A launch's
//! name is `KERNEL/WIDTH`, where `WIDTH` is the number of blocks per cluster. The launch gets the fault of
//! the first entry whose prefix matches its name.
//!
//! | fault | the kernel |
//! | --- | --- |
//! | `error` | accesses an illegal address, so that all later calls fail |
//! | `hang` | never ends, and the program waits until it is killed |
//! | `crash` | aborts the program |
//! | `idle` | writes nothing |

use crate::driver::DriverResult;
use crate::launch::Launch;
use cudarc::driver::sys::CUresult;

/// Simulates the fault that is configured for `launch` and returns its result. Returns `None` if there is no
/// such fault, so the kernel should run.
pub(crate) fn injected_result(launch: &Launch) -> Option<DriverResult> {
    let entries = std::env::var("EMULATED_FAULTS").ok()?;
    let mut words = entries.split_whitespace().filter_map(|word| word.split_once('='));
    let (_, fault) = words.find(|(text, _)| launch.name().starts_with(text))?;
    eprintln!("emulated driver: {} has the fault `{fault}`", launch.name());
    match fault {
        "error" => Some(Err(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS)),
        "hang" => loop {
            std::thread::park();
        },
        "crash" => std::process::abort(),
        "idle" => Some(Ok(())),
        _ => Some(Err(CUresult::CUDA_ERROR_INVALID_VALUE)),
    }
}
