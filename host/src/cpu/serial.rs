//! What `parallel.rs` has, on the calling thread: a build without the feature `rayon` starts no threads.

/// Stands for the calling thread.
#[derive(Clone, Debug, Default)]
pub(super) struct Pool;

impl Pool {
    pub(super) const GLOBAL: Self = Self;

    pub(super) const fn threads(&self) -> usize {
        1
    }

    pub(super) fn install<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }

    pub(super) fn run_beside(&self, _others: usize, work: &dyn Fn()) {
        work();
    }
}

pub(super) fn for_each_chunk<T>(items: &mut [T], len: usize, work: impl Fn(usize, &mut [T])) {
    items.chunks_mut(len).enumerate().for_each(|(i, chunk)| work(i, chunk));
}

pub(super) fn sort_descending<T: Ord>(items: &mut [T]) {
    items.sort_unstable_by(|a, b| b.cmp(a));
}
