//! The engine as users hold it.

use crate::cpu::runtime::parallel::{Pool, for_each_chunk};
use crate::cpu::runtime::workers::MIN_KEYS_PER_TASK;
use crate::validate::HostShape;
#[cfg(feature = "rayon")]
use {
    crate::cpu::runtime::{lent::Lent, parallel::start_thread},
    crate::error::{Error, ThreadPoolError},
    std::sync::Arc,
};

/// The CPU engine: the whole contract, deterministic at every level.
///
/// Segments are shared between the threads of a rayon pool, and a long segment is shared within. Without the
/// feature `rayon` the calling thread does all the work. Results do not depend on the number of threads.
#[derive(Clone, Debug, Default)]
pub struct Cpu {
    pub(super) pool: Pool,
}

impl Cpu {
    /// The CPU engine on rayon's global pool, or on the calling thread without the feature `rayon`, or if the
    /// pool's threads cannot be started.
    #[must_use]
    pub const fn new() -> Self {
        Self { pool: Pool::GLOBAL }
    }

    /// The number of threads that share the work.
    #[must_use]
    pub fn threads(&self) -> usize {
        self.pool.threads()
    }

    /// Calls `work` with parts of `items`, and the index of the first item of each. Threads take `len` at a
    /// time if all items have enough `keys`.
    pub(crate) fn share<T: Send>(
        &self,
        items: &mut [T],
        keys: u64,
        len: usize,
        work: impl Fn(usize, &mut [T]) + Send + Sync,
    ) {
        if keys >= MIN_KEYS_PER_TASK && items.len() > len && self.threads() > 1 {
            self.pool.install(|| for_each_chunk(items, len, |number, part| work(number * len, part)));
        } else {
            work(0, items);
        }
    }
}

#[cfg(feature = "rayon")]
impl Cpu {
    /// The CPU engine on a pool of its own (feature `rayon`). For one thread it starts none, and works on the
    /// calling thread.
    ///
    /// # Errors
    ///
    /// [`Error::ThreadPool`] when the threads cannot be started; 0 threads means as many as there are cores.
    pub fn with_threads(threads: usize) -> Result<Self, Error> {
        if threads == 1 {
            return Ok(Self { pool: Pool::CallingThread });
        }
        let built = rayon::ThreadPoolBuilder::new().num_threads(threads).spawn_handler(start_thread).build();
        let pool = built.map_err(|e| Error::ThreadPool { threads, source: ThreadPoolError(Arc::new(e)) })?;
        // The threads must have begun before a call takes the memory that was free for them.
        pool.broadcast(|_| ());
        Ok(Self::with_pool(Arc::new(pool)))
    }

    /// The CPU engine on the caller's pool (feature `rayon`).
    #[must_use]
    pub const fn with_pool(pool: Arc<rayon::ThreadPool>) -> Self {
        Self { pool: Pool::Own(pool) }
    }

    /// The CPU engine on so many `threads` of another library. It is for the Python package, and may change.
    ///
    /// `run(count, work)` must call `work` `count` times, as far as it can at once, and return when all are
    /// done. It may be called from within `work`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_lent_threads(threads: usize, run: fn(usize, &(dyn Fn() + Sync))) -> Self {
        Self { pool: if threads > 1 { Pool::Lent(Lent { threads, run }) } else { Pool::CallingThread } }
    }
}

/// The threads that share a call. The calling thread runs short calls alone: handing one to the pool would
/// take longer than the call.
pub(super) fn threads(cpu: &Cpu, shape: &HostShape<'_>) -> usize {
    let work = shape.total_keys.max(shape.num_segments as u128);
    if work >= MIN_KEYS_PER_TASK.into() { cpu.threads() } else { 1 }
}
