//! The threads of the CPU engine: a rayon pool, or [lent](super::lent) ones. `serial.rs` has the same
//! functions for a build without the feature `rayon`.
//!
//! Work reaches rayon as a trait object, so that its generic code is compiled once.

use super::lent::Lent;
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use rayon::prelude::*;
use std::error::Error as _;
use std::io;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

/// Starts rayon's global pool, unless that has been done. Where its threads cannot be started, every other
/// use of it panics.
static HAS_GLOBAL_POOL: LazyLock<bool> =
    LazyLock::new(|| match rayon::ThreadPoolBuilder::new().spawn_handler(start_thread).build_global() {
        Ok(()) => true,
        Err(error) if error.source().is_some() => false,
        // Somebody else has tried, and only a panic tells that they failed.
        Err(_) => std::panic::catch_unwind(rayon::current_num_threads).is_ok(),
    });

/// Starts a thread of a pool. One that has memory for its stack, and none to begin its work, would end the
/// process.
pub(crate) fn start_thread(thread: rayon::ThreadBuilder) -> io::Result<()> {
    /// Rust's default stack, and as much again.
    const BYTES_PER_THREAD: usize = 4 << 20;
    check_mappable(BYTES_PER_THREAD).map_err(|_| io::ErrorKind::OutOfMemory)?;
    std::thread::Builder::new().spawn(|| thread.run()).map(drop)
}

/// Checks that the operating system would grant `bytes` more memory, and so that any thread can allocate them.
///
/// A trial allocation would not show that. glibc may serve it from the calling thread's heap, and keep it there
/// after it is freed, where other threads cannot use it.
pub(super) fn check_mappable(bytes: usize) -> Result<(), Error> {
    memmap2::MmapMut::map_anon(bytes).map(drop).map_err(|_| Error::OutOfMemory { bytes: bytes as u64 })
}

/// The threads that share a call.
#[derive(Clone, Debug, Default)]
pub(crate) enum Pool {
    /// rayon's global pool.
    #[default]
    Global,
    Own(Arc<rayon::ThreadPool>),
    Lent(Lent),
    CallingThread,
}

impl Pool {
    pub(crate) const GLOBAL: Self = Self::Global;
    pub(crate) const SINGLE_THREADED: Self = Self::CallingThread;

    pub(crate) fn threads(&self) -> usize {
        match self {
            Self::Own(pool) => pool.current_num_threads(),
            Self::Lent(lent) => lent.threads,
            Self::Global if rayon::current_thread_index().is_some() || *HAS_GLOBAL_POOL => {
                rayon::current_num_threads()
            }
            // With one thread the engine calls nothing of rayon.
            Self::Global | Self::CallingThread => 1,
        }
    }

    /// Whether idle threads can help with a segment while others work on further segments.
    pub(crate) const fn supports_nesting(&self) -> bool {
        !matches!(self, Self::Lent(_))
    }

    /// Runs `work` where the functions of this module use this pool.
    pub(crate) fn install<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let (mut work, mut result) = (Some(work), None);
        self.install_dyn(&mut || result = work.take().map(|work| work()));
        result.expect("the work is done once")
    }

    fn install_dyn(&self, work: &mut (dyn FnMut() + Send)) {
        match self {
            Self::Own(pool) => pool.install(work),
            Self::Lent(lent) => lent.install(work),
            Self::Global | Self::CallingThread => work(),
        }
    }

    /// Runs `work` on the calling thread and, at the same time, on up to `others` threads of the pool. A call
    /// that has little work ends about as soon as if the calling thread were alone, since it does not
    /// wait for a thread to wake up before it starts.
    pub(crate) fn run_on_caller_and_pool(&self, others: usize, work: &(dyn Fn() + Sync)) {
        fn spawn_and_run<'s>(scope: &rayon::Scope<'s>, others: usize, work: &'s (dyn Fn() + Sync)) {
            (0..others).for_each(|_| scope.spawn(|_| work()));
            work();
        }
        let work = &|| in_default_float_mode(work);
        match self {
            Self::Own(pool) => pool.in_place_scope(|scope| spawn_and_run(scope, others, work)),
            Self::Global => rayon::in_place_scope(|scope| spawn_and_run(scope, others, work)),
            Self::Lent(lent) => (lent.run)(others + 1, work),
            Self::CallingThread => work(),
        }
    }
}

/// Calls `work` with each chunk of `len` items and its number.
pub(crate) fn for_each_chunk<T: Send>(
    items: &mut [T],
    len: usize,
    work: impl Fn(usize, &mut [T]) + Send + Sync,
) {
    fn run_n_times(count: usize, work: &(dyn Fn() + Sync)) {
        match Lent::installed() {
            Some(lent) => lent.run_n_times(count, work),
            None => (0..count).into_par_iter().for_each(|_| work()),
        }
    }
    let count = items.len().div_ceil(len);
    let chunks = Mutex::new(items.chunks_mut(len).enumerate());
    run_n_times(count, &|| {
        let next = chunks.lock().unwrap_or_else(PoisonError::into_inner).next();
        if let Some((number, chunk)) = next {
            in_default_float_mode(|| work(number, chunk));
        }
    });
}

/// If there is a `sort_part`, it sorts the part that each thread gets. Otherwise the threads compare.
pub(crate) fn sort_descending<T: Ord + Send>(items: &mut [T], sort_part: Option<fn(&mut [T])>) {
    let threads = match (Lent::installed(), sort_part) {
        (Some(lent), _) => lent.threads,
        (None, Some(_)) => rayon::current_num_threads(),
        (None, None) => return items.par_sort_unstable_by(|a, b| b.cmp(a)),
    };
    // The first levels of a quicksort, a loop for each, until every thread has a part.
    let part = items.len().div_ceil(threads.next_power_of_two()).max(1);
    for level in (0..threads.next_power_of_two().ilog2()).rev() {
        let half = part << level;
        for_each_chunk(items, 2 * half, |_, both| {
            if both.len() > half {
                both.select_nth_unstable_by(half, |a, b| b.cmp(a));
            }
        });
    }
    let sort_part = sort_part.unwrap_or(|part| part.sort_unstable_by(|a, b| b.cmp(a)));
    for_each_chunk(items, part, |_, part| sort_part(part));
}
