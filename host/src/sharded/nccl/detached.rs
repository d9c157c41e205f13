//! Work in NCCL that its caller cannot wait for to the end.

use core::ffi::c_int;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// How long a process waits for such work when it exits. Work that takes longer is blocked, by a graph or by
/// another rank.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Each channel closes when its work has ended.
static PENDING_WORK: Mutex<Vec<mpsc::Receiver<()>>> = Mutex::new(Vec::new());

// SAFETY: this is the C library's function, and takes any handler.
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

/// Starts `work` on a thread of its own, if there is one to be had, and waits for it up to `limit`.
pub(super) fn spawn_and_wait(limit: Duration, work: impl FnOnce() + Send + 'static) {
    let (done, has_ended) = mpsc::channel();
    let _detached = thread::Builder::new().spawn(move || {
        work();
        drop(done);
    });
    if has_ended.recv_timeout(limit) == Err(mpsc::RecvTimeoutError::Timeout) {
        let mut under_way = PENDING_WORK.lock().unwrap_or_else(PoisonError::into_inner);
        under_way.retain(|has_ended| has_ended.try_recv() == Err(mpsc::TryRecvError::Empty));
        under_way.push(has_ended);
        // A thread in NCCL crashes the process when NCCL's own handlers run. They are older than this one, so
        // they run after it.
        atexit(wait_for_pending_work);
    }
}

extern "C" fn wait_for_pending_work() {
    let started = Instant::now();
    // A forked process can have inherited the lock.
    let Ok(mut under_way) = PENDING_WORK.try_lock() else { return };
    for has_ended in under_way.drain(..) {
        // Not `recv_timeout`, which needs the thread's local storage. That is gone by now.
        while has_ended.try_recv() == Err(mpsc::TryRecvError::Empty) && started.elapsed() < EXIT_TIMEOUT {
            thread::sleep(Duration::from_millis(1));
        }
    }
}
