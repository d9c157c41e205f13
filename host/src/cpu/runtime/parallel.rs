//! The threads of the CPU engine, which come from a rayon pool or are [lent](super::lent) by another library.
//! In a build without the feature `rayon`, `serial.rs` replaces this file.
//!
//! Work is passed to rayon as a trait object, so that rayon's generic code is compiled only once.

use super::lent::Lent;
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use rayon::prelude::*;
use std::error::Error as _;
use std::io;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

/// Whether rayon's global pool is usable. The first access starts the pool if necessary. If the threads
/// cannot be started, every later use of the pool panics, so the engine checks this flag first.
static HAS_GLOBAL_POOL: LazyLock<bool> =
    LazyLock::new(|| match rayon::ThreadPoolBuilder::new().spawn_handler(start_thread).build_global() {
        Ok(()) => true,
        // An error with a source is an I/O error from starting a thread.
        Err(error) if error.source().is_some() => false,
        // Other code has already tried to start the pool. Only a panic reveals whether that attempt failed.
        Err(_) => std::panic::catch_unwind(rayon::current_num_threads).is_ok(),
    });

/// Starts one thread of a pool, after checking that there is enough memory. A thread that got its stack but
/// could not make its first allocations would abort the process.
pub(crate) fn start_thread(thread: rayon::ThreadBuilder) -> io::Result<()> {
    /// Twice Rust's default stack size.
    const BYTES_PER_THREAD: usize = 4 << 20;
    check_mappable(BYTES_PER_THREAD).map_err(|_| io::ErrorKind::OutOfMemory)?;
    std::thread::Builder::new().spawn(|| thread.run()).map(drop)
}

/// Checks that the operating system would grant `bytes` more memory, and so that any thread can allocate
/// them.
///
/// A trial allocation would not show that. glibc may serve it from the calling thread's heap, and keep it
/// there after it is freed, where other threads cannot use it.
pub(super) fn check_mappable(bytes: usize) -> Result<(), Error> {
    memmap2::MmapMut::map_anon(bytes).map(drop).map_err(|_| Error::OutOfMemory { bytes: bytes as u64 })
}

/// The threads that work on a call.
#[derive(Clone, Debug, Default)]
pub(crate) enum Pool {
    /// rayon's global pool, or the rayon pool that the calling thread belongs to, if there is one.
    #[default]
    Global,
    /// A pool that was created for the engine, or passed in by the user.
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
            // With only one thread the engine never calls rayon, so it avoids an unusable global pool.
            Self::Global | Self::CallingThread => 1,
        }
    }

    /// Returns whether parallel loops can be nested, so that idle threads can help with one segment while the
    /// other threads work on other segments.
    pub(crate) const fn supports_nesting(&self) -> bool {
        !matches!(self, Self::Lent(_))
    }

    /// Runs `work` so that its calls to [`for_each_chunk`] and [`sort_descending`] use this pool.
    /// `CallingThread` installs nothing, so with it `work` must not call those functions.
    pub(crate) fn install<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        // The options turn `work` into an `FnMut` without a result, which can be passed as a trait object.
        let (mut work, mut result) = (Some(work), None);
        self.install_dyn(&mut || result = work.take().map(|work| work()));
        result.expect("`install_dyn` runs the closure exactly once")
    }

    fn install_dyn(&self, work: &mut (dyn FnMut() + Send)) {
        match self {
            Self::Own(pool) => pool.install(work),
            Self::Lent(lent) => lent.install(work),
            Self::Global | Self::CallingThread => work(),
        }
    }

    /// Runs `work` on the calling thread and, concurrently, on up to `extra_threads` threads of the pool.
    ///
    /// The calling thread starts without waiting for the others to wake up. A call with little work therefore
    /// takes about as long as it would on the calling thread alone.
    pub(crate) fn run_on_caller_and_pool(&self, extra_threads: usize, work: &(dyn Fn() + Sync)) {
        fn spawn_and_run<'s>(scope: &rayon::Scope<'s>, extra_threads: usize, work: &'s (dyn Fn() + Sync)) {
            (0..extra_threads).for_each(|_| scope.spawn(|_| work()));
            work();
        }
        let work = &|| in_default_float_mode(work);
        match self {
            Self::Own(pool) => pool.in_place_scope(|scope| spawn_and_run(scope, extra_threads, work)),
            Self::Global => rayon::in_place_scope(|scope| spawn_and_run(scope, extra_threads, work)),
            Self::Lent(lent) => (lent.run)(extra_threads + 1, work),
            Self::CallingThread => work(),
        }
    }
}

/// Calls `work(chunk_index, chunk)` for each chunk of `chunk_len` elements (the last may be shorter), in
/// parallel on the [installed](Pool::install) pool.
pub(crate) fn for_each_chunk<T: Send>(
    items: &mut [T],
    chunk_len: usize,
    work: impl Fn(usize, &mut [T]) + Send + Sync,
) {
    fn run_n_times(count: usize, work: &(dyn Fn() + Sync)) {
        match Lent::installed() {
            Some(lent) => lent.run_n_times(count, work),
            None => (0..count).into_par_iter().for_each(|_| work()),
        }
    }
    let count = items.len().div_ceil(chunk_len);
    let chunks = Mutex::new(items.chunks_mut(chunk_len).enumerate());
    run_n_times(count, &|| {
        let next = chunks.lock().unwrap_or_else(PoisonError::into_inner).next();
        if let Some((chunk_index, chunk)) = next {
            in_default_float_mode(|| work(chunk_index, chunk));
        }
    });
}

/// Sorts `items` in descending order, in parallel on the [installed](Pool::install) pool.
///
/// If `sort_part` is given, the items are partitioned into about one part per thread, and `sort_part` sorts
/// each part. Otherwise a comparison sort is used.
pub(crate) fn sort_descending<T: Ord + Send>(items: &mut [T], sort_part: Option<fn(&mut [T])>) {
    let threads = match (Lent::installed(), sort_part) {
        (Some(lent), _) => lent.threads,
        (None, Some(_)) => rayon::current_num_threads(),
        (None, None) => return items.par_sort_unstable_by(|a, b| b.cmp(a)),
    };
    // Run the first levels of a quicksort, each as one parallel loop, until there is a part for every thread.
    let part_len = items.len().div_ceil(threads.next_power_of_two()).max(1);
    for level in (0..threads.next_power_of_two().ilog2()).rev() {
        let half_len = part_len << level;
        for_each_chunk(items, 2 * half_len, |_, halves| {
            if halves.len() > half_len {
                halves.select_nth_unstable_by(half_len, |a, b| b.cmp(a));
            }
        });
    }
    let sort_part = sort_part.unwrap_or(|part| part.sort_unstable_by(|a, b| b.cmp(a)));
    for_each_chunk(items, part_len, |_, part| sort_part(part));
}
