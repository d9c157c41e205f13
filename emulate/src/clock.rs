//! Vector clocks, which track the happens-before relation between threads.
//!
//! A thread's *clock* counts its releases. Its [`View`] holds, for each other thread, the clock up to which
//! that thread's accesses happen before this thread's next operation. A thread is said to *know* those
//! accesses.
//!
//! Equal views are shared. Threads mostly synchronise through barriers, so all threads of a block nearly
//! always share one view, and a barrier creates one new view for all of them.

use std::rc::Rc;

/// A thread's index in the grid. Values from [`ENGINE`] on identify copy engines instead.
pub(crate) type Tid = u32;
/// A [`Tid`] that identifies no thread.
pub(crate) const NOBODY: Tid = u32::MAX;
/// The first [`Tid`] of a *copy engine*: a pseudo-thread that performs all bulk copies that complete on one
/// mbarrier. Its clock is the mbarrier's phase number plus 1.
pub(crate) const ENGINE: Tid = 1 << 31;

/// The clocks of the threads of a block (or of one engine).
#[derive(Clone, Debug)]
struct Chunk {
    /// The index of the block (or the engine).
    key: u32,
    /// The earliest of the clocks.
    least: u32,
    clocks: Rc<[u32]>,
}

impl Chunk {
    fn new(key: u32, clocks: Rc<[u32]>) -> Self {
        Self { key, least: clocks.iter().copied().min().unwrap_or(0), clocks }
    }
}

/// A vector clock: how far each thread's accesses are known to have happened.
///
/// It is stored in *chunks*, one per block or copy engine. A chunk's key is the block's index or the engine's
/// [`Tid`].
#[derive(Debug, Default)]
pub(crate) struct View {
    chunks: Vec<Chunk>,
}

impl View {
    /// Returns the known clock of thread `index` in chunk `key`, or 0 if the view lacks that chunk.
    #[inline]
    pub(crate) fn get(&self, key: u32, index: usize) -> u32 {
        // Few chunks: one for a block, and one for each peer it has met.
        self.chunks.iter().find(|chunk| chunk.key == key).map_or(0, |chunk| chunk.clocks[index])
    }

    /// Returns the minimum known clock of the threads in chunk `key`, or 0 if the view lacks that chunk.
    #[inline]
    pub(crate) fn min_clock(&self, key: u32) -> u32 {
        self.chunks.iter().find(|chunk| chunk.key == key).map_or(0, |chunk| chunk.least)
    }

    /// Returns whether the view has chunk `key`.
    pub(crate) fn knows(&self, key: u32) -> bool {
        self.chunks.iter().any(|chunk| chunk.key == key)
    }

    /// Returns the element-wise maximum of two views.
    pub(crate) fn join(a: &Rc<Self>, b: &Rc<Self>) -> Rc<Self> {
        if Rc::ptr_eq(a, b) || b.chunks.is_empty() {
            return a.clone();
        }
        if a.chunks.is_empty() {
            return b.clone();
        }
        let mut chunks: Vec<Chunk> = Vec::with_capacity(a.chunks.len() + 1);
        let (mut left, mut right) = (a.chunks.iter().peekable(), b.chunks.iter().peekable());
        loop {
            let take = match (left.peek(), right.peek()) {
                (None, None) => break,
                (Some(l), Some(r)) => l.key.cmp(&r.key),
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
            };
            let (l, r) = (left.next_if(|_| take.is_le()), right.next_if(|_| take.is_ge()));
            chunks.extend(match (l, r) {
                (Some(l), Some(r)) => Some(merged(l, r)),
                (one, other) => one.or(other).cloned(),
            });
        }
        Rc::new(Self { chunks })
    }

    /// Returns a copy in which chunk `key`, of `len` threads, has at least the clock of each `(index, clock)`
    /// pair.
    fn raised(&self, key: u32, len: usize, raised: impl Iterator<Item = (usize, u32)>) -> Self {
        let mut chunks = self.chunks.clone();
        let at = chunks.partition_point(|chunk| chunk.key < key);
        let known = chunks.get(at).is_some_and(|chunk| chunk.key == key);
        let mut clocks = if known { chunks.remove(at).clocks } else { vec![0; len].into() };
        let members = Rc::make_mut(&mut clocks);
        for (index, clock) in raised {
            members[index] = members[index].max(clock);
        }
        chunks.insert(at, Chunk::new(key, clocks));
        Self { chunks }
    }
}

/// Returns the element-wise maximum of two chunks, sharing the storage of one of them if possible.
fn merged(a: &Chunk, b: &Chunk) -> Chunk {
    // The comparison has no early exit, so that it vectorises.
    let covers =
        |a: &Chunk, b: &Chunk| a.clocks.iter().zip(b.clocks.iter()).fold(true, |all, (a, b)| all & (a >= b));
    if Rc::ptr_eq(&a.clocks, &b.clocks) || covers(a, b) {
        a.clone()
    } else if covers(b, a) {
        b.clone()
    } else {
        Chunk::new(a.key, a.clocks.iter().zip(b.clocks.iter()).map(|(a, b)| *a.max(b)).collect())
    }
}

/// Collects the releases of several threads, such as those at a barrier, into one view for others to acquire.
#[derive(Debug, Default)]
pub(crate) struct ReleaseSet {
    views: Vec<Rc<View>>,
    clocks: Vec<(Tid, u32)>,
}

impl ReleaseSet {
    /// Adds the release of thread `tid`: its own accesses up to `clock`, and everything in its `view`.
    pub(crate) fn add(&mut self, tid: Tid, clock: u32, view: &Rc<View>) {
        self.clocks.push((tid, clock));
        if self.views.last().is_none_or(|last| !Rc::ptr_eq(last, view)) {
            self.views.push(view.clone());
        }
    }

    /// Raises the clocks of all added threads to their maximum, and returns it. This is for threads that
    /// continue together: if their clocks are equal, one comparison with [`View::min_clock`] covers them all.
    pub(crate) fn align(&mut self) -> u32 {
        let latest = self.clocks.iter().map(|(_, clock)| *clock).max().unwrap_or(0);
        for (_, clock) in &mut self.clocks {
            *clock = latest;
        }
        latest
    }

    /// Returns the combined view. `threads` is the number of threads per block.
    pub(crate) fn finish(mut self, threads: u32) -> Rc<View> {
        let mut all = Rc::new(View::default());
        self.views.sort_unstable_by_key(Rc::as_ptr);
        self.views.dedup_by_key(|view| Rc::as_ptr(view));
        for view in &self.views {
            all = View::join(&all, view);
        }
        let key = |tid: Tid| if tid >= ENGINE { tid } else { tid / threads };
        self.clocks.sort_unstable();
        for of_chunk in self.clocks.chunk_by(|a, b| key(a.0) == key(b.0)) {
            let first = of_chunk[0].0;
            let (start, len) = if first >= ENGINE { (first, 1) } else { (key(first) * threads, threads) };
            let raised = of_chunk.iter().map(|(tid, clock)| ((tid - start) as usize, *clock));
            all = Rc::new(all.raised(key(first), len as usize, raised));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(threads: u32, clocks: &[(Tid, u32)]) -> Rc<View> {
        let mut release_set = ReleaseSet::default();
        for (tid, clock) in clocks {
            release_set.add(*tid, *clock, &Rc::new(View::default()));
        }
        release_set.finish(threads)
    }

    #[test]
    fn a_join_knows_what_either_knows() {
        let (a, b) = (view(2, &[(0, 3), (1, 1), (4, 9)]), view(2, &[(0, 2), (1, 5), (3, 7)]));
        let both = View::join(&a, &b);
        let known: Vec<u32> = (0..6).map(|tid: u32| both.get(tid / 2, (tid % 2) as usize)).collect();
        assert_eq!(known, [3, 5, 0, 7, 9, 0]);
        assert!(both.knows(2) && !both.knows(3));
        assert!(Rc::ptr_eq(&View::join(&a, &a), &a));
    }

    #[test]
    fn engines_have_a_clock_each() {
        let both = view(2, &[(ENGINE + 1, 4), (0, 1)]);
        assert_eq!((both.get(ENGINE + 1, 0), both.get(ENGINE, 0), both.get(0, 0)), (4, 0, 1));
    }
}
