//! Runs NCCL calls that may block indefinitely on a detached thread, so that the caller can stop waiting for
//! them.

use core::ffi::c_int;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// How long an exiting process waits for the detached threads. A thread that takes longer is assumed to be
/// blocked: it waits for another rank, or for the destruction of a CUDA graph that uses its communicator.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// One channel for each thread that was still running when its caller stopped waiting. Nothing is ever sent
/// on these channels. Each one disconnects when its thread has finished the work.
static PENDING_WORK: Mutex<Vec<mpsc::Receiver<()>>> = Mutex::new(Vec::new());

// SAFETY: this declaration matches the C library's `atexit`, which is safe to call with any handler.
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

/// Starts `work` on a new thread, and waits at most `limit` for it. If no thread can be started, `work` never
/// runs.
pub(super) fn spawn_and_wait(limit: Duration, work: impl FnOnce() + Send + 'static) {
    let (sender, receiver) = mpsc::channel();
    let _detached = thread::Builder::new().spawn(move || {
        work();
        // Mentioning `sender` moves it into this thread, and dropping it tells the receiver that the work is
        // done.
        drop(sender);
    });
    if receiver.recv_timeout(limit) == Err(mpsc::RecvTimeoutError::Timeout) {
        let mut pending = PENDING_WORK.lock().unwrap_or_else(PoisonError::into_inner);
        // Forget the threads that have finished in the meantime.
        pending.retain(|receiver| receiver.try_recv() == Err(mpsc::TryRecvError::Empty));
        pending.push(receiver);
        // The process would crash if a thread were still inside NCCL when NCCL's own exit handlers run.
        // Handlers run in reverse order of registration, so this one runs before those of NCCL.
        atexit(wait_for_pending_work);
    }
}

/// The exit handler, which waits up to [`EXIT_TIMEOUT`] for the threads in [`PENDING_WORK`].
extern "C" fn wait_for_pending_work() {
    let started = Instant::now();
    // Do not block on the lock. A forked process may have inherited it in the locked state.
    let Ok(mut pending) = PENDING_WORK.try_lock() else { return };
    for receiver in pending.drain(..) {
        // Poll instead of calling `recv_timeout`, which needs thread-local storage that has already been
        // destroyed.
        while receiver.try_recv() == Err(mpsc::TryRecvError::Empty) && started.elapsed() < EXIT_TIMEOUT {
            thread::sleep(Duration::from_millis(1));
        }
    }
}
