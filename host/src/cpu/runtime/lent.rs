//! Threads that another library lends for the time of a call, such as those of OpenMP.

use core::cell::Cell;
use core::mem::DropGuard;
use core::sync::atomic::{AtomicUsize, Ordering};

/// Calls its second argument so many times, as far as it can at once, and returns when all are done.
pub(crate) type ParallelRunFn = fn(usize, &(dyn Fn() + Sync));

thread_local! {
    /// Those that share the parts of this thread's work, within [`Lent::install`].
    static INSTALLED_THREADS: Cell<Option<Lent>> = const { Cell::new(None) };
}

/// Unlike those of rayon, they share one loop at a time: a loop within it stays on its thread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lent {
    pub(crate) threads: usize,
    pub(crate) run: ParallelRunFn,
}

impl Lent {
    pub(super) fn installed() -> Option<Self> {
        INSTALLED_THREADS.get()
    }

    /// Runs `work` where [`installed`](Self::installed) gives these threads.
    pub(super) fn install(self, work: &mut dyn FnMut()) {
        let _also_after_a_panic =
            DropGuard::new(INSTALLED_THREADS.replace(Some(self)), |before| INSTALLED_THREADS.set(before));
        work();
    }

    /// Calls `work` `count` times. A thread that is done takes the next call.
    pub(super) fn run_n_times(self, count: usize, work: &(dyn Fn() + Sync)) {
        let taken = AtomicUsize::new(0);
        (self.run)(self.threads.min(count), &|| {
            self.install(&mut || {
                while taken.fetch_add(1, Ordering::Relaxed) < count {
                    work();
                }
            });
        });
    }
}
