//! Replaces `parallel.rs` in a build without the feature `rayon`. It has the same functions, but they run
//! everything on the calling thread.

/// A pool that consists only of the calling thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pool;

impl Pool {
    pub(crate) const GLOBAL: Self = Self;
    pub(crate) const SINGLE_THREADED: Self = Self;

    pub(crate) const fn threads(&self) -> usize {
        1
    }

    pub(crate) const fn supports_nesting(&self) -> bool {
        true
    }

    pub(crate) fn install<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }

    pub(crate) fn run_on_caller_and_pool(&self, _extra_threads: usize, work: &dyn Fn()) {
        work();
    }
}

pub(crate) fn for_each_chunk<T>(items: &mut [T], chunk_len: usize, work: impl Fn(usize, &mut [T])) {
    items.chunks_mut(chunk_len).enumerate().for_each(|(i, chunk)| work(i, chunk));
}

pub(crate) fn sort_descending<T: Ord>(items: &mut [T], _sort_part: Option<fn(&mut [T])>) {
    items.sort_unstable_by(|a, b| b.cmp(a));
}

/// Always succeeds, because there are no other threads that could lack memory.
pub(super) const fn check_mappable(_bytes: usize) -> Result<(), crate::error::Error> {
    Ok(())
}
