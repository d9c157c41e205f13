//! The public type [`Cpu`], which owns or refers to the engine's threads.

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

    /// Returns whether work on `total_keys` keys is shared among several threads.
    pub(crate) fn is_parallel_for(&self, total_keys: u64) -> bool {
        total_keys >= MIN_KEYS_PER_TASK && self.threads() > 1
    }

    /// Returns the number of tasks into which to divide parallel work. Each thread gets several, which
    /// balances the load when some tasks take longer than others.
    pub(crate) fn task_count(&self) -> usize {
        4 * self.threads()
    }

    /// Calls `work(first_index, part)` for parts that together cover `elements`.
    ///
    /// `total_keys` is the number of keys that all of this work processes. If it justifies several threads,
    /// they take parts of `part_len` elements. Otherwise the calling thread takes all elements as one part.
    pub(crate) fn for_each_part<T: Send>(
        &self,
        elements: &mut [T],
        total_keys: u64,
        part_len: usize,
        work: impl Fn(usize, &mut [T]) + Send + Sync,
    ) {
        if elements.len() > part_len && self.is_parallel_for(total_keys) {
            self.pool.install(|| {
                for_each_chunk(elements, part_len, |part_index, part| work(part_index * part_len, part))
            });
        } else {
            work(0, elements);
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
        // Wait until every thread is running. Otherwise a call could use up the memory that the threads still
        // need in order to start.
        pool.broadcast(|_| ());
        Ok(Self::with_pool(Arc::new(pool)))
    }

    /// Creates an engine that uses the given rayon pool. Requires the `rayon` feature.
    #[must_use]
    pub const fn with_pool(pool: Arc<rayon::ThreadPool>) -> Self {
        Self { pool: Pool::Own(pool) }
    }

    /// Creates an engine that uses `threads` threads of another library. This function exists for the Python
    /// package, and may change.
    ///
    /// `run(count, work)` must call `work` `count` times, in parallel as far as possible, and return when all
    /// of those calls have finished. `work` may itself call `run`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_lent_threads(threads: usize, run: fn(usize, &(dyn Fn() + Sync))) -> Self {
        Self { pool: if threads > 1 { Pool::Lent(Lent { threads, run }) } else { Pool::CallingThread } }
    }
}

/// Returns how many threads work on a call. A short call runs on the calling thread alone, because passing it
/// to the pool would take longer than the call itself.
pub(super) fn threads_for_call(cpu: &Cpu, shape: &HostShape<'_>) -> usize {
    let work = shape.total_keys.max(shape.num_segments as u128);
    if work >= MIN_KEYS_PER_TASK.into() { cpu.threads() } else { 1 }
}
