//! Threads that another library, such as OpenMP, lends to the engine for the duration of a call.

use core::cell::Cell;
use core::mem::DropGuard;
use core::sync::atomic::{AtomicUsize, Ordering};

/// The other library's parallel loop. `run(count, work)` calls `work` `count` times, in parallel as far as
/// possible, and returns when all of those calls have finished.
pub(crate) type ParallelRunFn = fn(usize, &(dyn Fn() + Sync));

thread_local! {
    /// The lent threads that run this thread's parallel loops. It is `None` outside [`Lent::install`].
    static INSTALLED_THREADS: Cell<Option<Lent>> = const { Cell::new(None) };
}

/// The threads of another library. Unlike rayon's threads, they run only one parallel loop at a time, so a
/// nested loop stays on the thread that starts it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lent {
    pub(crate) threads: usize,
    pub(crate) run: ParallelRunFn,
}

impl Lent {
    pub(super) fn installed() -> Option<Self> {
        INSTALLED_THREADS.get()
    }

    /// Runs `work`, during which [`installed`](Self::installed) returns these threads.
    pub(super) fn install(self, work: &mut dyn FnMut()) {
        let _restore_on_drop =
            DropGuard::new(INSTALLED_THREADS.replace(Some(self)), |previous| INSTALLED_THREADS.set(previous));
        work();
    }

    /// Calls `work` `count` times in parallel. Whenever a thread finishes one call, it takes the next.
    pub(super) fn run_n_times(self, count: usize, work: &(dyn Fn() + Sync)) {
        let started_calls = AtomicUsize::new(0);
        (self.run)(self.threads.min(count), &|| {
            self.install(&mut || {
                while started_calls.fetch_add(1, Ordering::Relaxed) < count {
                    work();
                }
            });
        });
    }
}
