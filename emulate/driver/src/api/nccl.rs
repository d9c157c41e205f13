//! A stand-in for NCCL. The program is rank 0. The other ranks are simulated, and contribute zeros to an
//! all-reduce.
//!
//! The environment variable `EMULATED_PEERS`, which is read at each call, makes the other ranks fail:
//!
//! | value | the other ranks |
//! | --- | --- |
//! | `absent` | never connect |
//! | `dead` | never join an all-reduce, and NCCL reports a remote error |
//! | `silent` | never join an all-reduce, and NCCL reports nothing |
//! | anything else | work normally |

use super::write_output;
use crate::driver::{Driver, hang};
use core::ffi::{c_char, c_int, c_uint, c_void};
use cudarc::driver::sys::CUstream;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

const SUCCESS: c_int = 0;
const INVALID_ARGUMENT: c_int = 4;
const INVALID_USAGE: c_int = 5;
const REMOTE_ERROR: c_int = 6;
const IN_PROGRESS: c_int = 7;

/// The communicators that were captured and are not freed.
static CAPTURED: AtomicUsize = AtomicUsize::new(0);

unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

/// NCCL's static objects end here, and a thread that is freeing a communicator would crash.
extern "C" fn unload() {
    if CAPTURED.load(SeqCst) > 0 && Driver::lock().graphs.is_empty() {
        eprintln!("emulated driver: the process ends while NCCL frees a communicator");
        std::process::abort();
    }
}

#[derive(Debug)]
pub struct Communicator {
    blocks: bool,
    /// How often `ncclCommGetAsyncError` has yet to answer that the last call is in progress.
    pending: u32,
    is_captured: bool,
    /// The context that was current when it was made.
    context: usize,
}

#[derive(Debug)]
#[repr(C)]
pub struct Id([u8; 128]);

#[derive(Debug)]
#[repr(C)]
pub struct Config {
    size: usize,
    magic: c_uint,
    version: c_uint,
    blocking: c_int,
}

fn peers_are(state: &str) -> bool {
    std::env::var("EMULATED_PEERS").is_ok_and(|peers| peers == state)
}

impl Communicator {
    /// The answer to a call that is accepted.
    fn accept(&mut self) -> c_int {
        self.pending = if self.blocks { 0 } else { 3 };
        if self.blocks { SUCCESS } else { IN_PROGRESS }
    }

    /// Frees a communicator once no graph holds a call of it.
    fn free(self) -> c_int {
        if Driver::current_context() != Ok(self.context) {
            // NCCL ends by making the thread's earlier device current again, which is device 0 if it had
            // none.
            eprintln!("emulated driver: NCCL would make a context on another device");
            std::process::abort();
        }
        if self.is_captured {
            while !Driver::lock().graphs.is_empty() {
                std::thread::sleep(Duration::from_millis(10));
            }
            std::thread::sleep(Duration::from_millis(200));
            CAPTURED.fetch_sub(1, SeqCst);
        }
        SUCCESS
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn ncclGetUniqueId(id: *mut Id) -> c_int {
    // SAFETY: the NCCL API requires the caller to pass a valid output pointer.
    unsafe { write_output(id, Id([1; 128])) };
    SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn ncclCommInitRankConfig(
    to: *mut Box<Communicator>,
    _ranks: c_int,
    _id: Id,
    _rank: c_int,
    config: Option<&Config>,
) -> c_int {
    if config.is_some_and(|config| {
        config.magic != 0xcafe_beef || config.size < size_of::<Config>() || config.version < 21_400
    }) {
        return INVALID_ARGUMENT;
    }
    let blocks = config.is_none_or(|config| config.blocking != 0)
        && crate::driver::setting("NCCL_COMM_BLOCKING", 1) != 0;
    if blocks && peers_are("absent") {
        hang("it waits for a rank that never connects");
    }
    let Ok(context) = Driver::current_context() else { return INVALID_USAGE };
    let mut new = Box::new(Communicator { blocks, pending: 0, is_captured: false, context });
    let answer = new.accept();
    // SAFETY: the NCCL API requires the caller to pass a valid output pointer.
    unsafe { write_output(to, new) };
    answer
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn ncclCommInitRank(
    to: *mut Box<Communicator>,
    ranks: c_int,
    id: Id,
    rank: c_int,
) -> c_int {
    // SAFETY: NCCL requires the same of `to` for both functions.
    unsafe { ncclCommInitRankConfig(to, ranks, id, rank, None) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn ncclCommGetAsyncError(communicator: &mut Communicator, state: &mut c_int) -> c_int {
    communicator.pending = communicator.pending.saturating_sub(1);
    let is_stalled = Driver::lock().stalled.contains_key(&(&raw mut *communicator).addr());
    *state = match () {
        () if communicator.pending > 0 || peers_are("absent") => IN_PROGRESS,
        () if is_stalled && peers_are("dead") => REMOTE_ERROR,
        () => SUCCESS,
    };
    SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn ncclAllReduce(
    from: *const c_void,
    to: *mut c_void,
    _count: usize,
    _datatype: c_int,
    _operation: c_int,
    communicator: &mut Communicator,
    stream: CUstream,
) -> c_int {
    let mut driver = Driver::lock();
    let Some(stream) = driver.stream(stream).ok().filter(|_| from == to && communicator.pending == 0) else {
        return INVALID_USAGE;
    };
    if driver.capture_validity(stream).is_some() {
        if !std::mem::replace(&mut communicator.is_captured, true) {
            CAPTURED.fetch_add(1, SeqCst);
            atexit(unload);
        }
    } else if peers_are("dead") || peers_are("silent") {
        driver.stalled.insert((&raw mut *communicator).addr(), stream);
    }
    communicator.accept()
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn ncclCommAbort(communicator: Box<Communicator>) -> c_int {
    Driver::lock().stalled.remove(&(&raw const *communicator).addr());
    communicator.free()
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn ncclCommDestroy(communicator: Box<Communicator>) -> c_int {
    if Driver::lock().stalled.contains_key(&(&raw const *communicator).addr()) {
        hang("it destroys a communicator that waits for another rank");
    }
    communicator.free()
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn ncclGetErrorString(code: c_int) -> *const c_char {
    if code == REMOTE_ERROR {
        c"remote process exited".as_ptr()
    } else {
        c"an error of the stand-in".as_ptr()
    }
}
