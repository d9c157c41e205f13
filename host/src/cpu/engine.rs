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

/// The CPU engine. It supports every contract, and is deterministic even if the contract does not require it.
///
/// The segments are distributed over the threads of a rayon pool, and a long segment is split among several
/// threads. Without the `rayon` feature, the calling thread does all the work. Results do not depend on the
/// number of threads.
#[derive(Clone, Debug, Default)]
pub struct Cpu {
    pub(super) pool: Pool,
}

impl Cpu {
    /// Creates an engine that uses rayon's global thread pool.
    ///
    /// It uses the calling thread instead if the `rayon` feature is disabled, or if the pool's threads cannot
    /// be started.
    #[must_use]
    pub const fn new() -> Self {
        Self { pool: Pool::GLOBAL }
    }

    /// Returns the number of threads that the engine uses.
    #[must_use]
    pub fn threads(&self) -> usize {
        self.pool.threads()
    }

    /// Calls `work` with parts of `items`, and the index of the first item of each. Threads take `len` at a
    /// time if all items have enough `keys`.
    pub(crate) fn for_each_part<T: Send>(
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
    /// Creates an engine with its own pool of `threads` threads. Requires the `rayon` feature.
    ///
    /// Pass 0 for one thread per core. With 1, the engine starts no threads and runs on the calling thread.
    ///
    /// # Errors
    ///
    /// Returns [`Error::ThreadPool`] if the threads cannot be started.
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

    /// Creates an engine that uses the given rayon pool. Requires the `rayon` feature.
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
pub(super) fn threads_for_call(cpu: &Cpu, shape: &HostShape<'_>) -> usize {
    let work = shape.total_keys.max(shape.num_segments as u128);
    if work >= MIN_KEYS_PER_TASK.into() { cpu.threads() } else { 1 }
}
