//! The keys of a streamed row that lie before and behind its vectors: at most 14, or all if it has no
//! vectors. Real lengths mostly leave some.

use super::super::keys::BATCH;
use super::candidates::Keeper;
use super::fill::{Vectors, load_key};
use super::{Row, thread_index};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::stages::cutoff::Cutoff;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// If the row has vectors, the first threads of its first block take an edge each. Calls `each` with the
    /// index of this thread's, and with its number among the edges.
    #[inline(always)]
    fn with_own_edge(&self, each: impl FnOnce(u32, u32)) {
        let vectors = self.vectors();
        let nth = thread_index();
        let index = if nth < vectors.head { nth } else { nth + vectors.count * Vectors::<K>::KEYS };
        if vectors.count > 0 && self.reader().rank == 0 && index < self.window().len() {
            each(index, nth);
        }
    }

    /// Loads them beside the sample, so that the filter waits for nothing. The first warp.
    #[inline(always)]
    pub(super) fn load_edges(&self, edges: &mut Region<u32>) {
        self.with_own_edge(|index, nth| edges.get_mut().store(nth, load_key(&self.window(), index)));
    }

    /// Keeps the edges that are within the cutoff. The first warp, or all if the row has no vectors.
    #[inline(always)]
    pub(super) fn filter_edges(&self, cutoff: Cutoff<u32>, edges: &Region<u32>, keeper: Keeper) {
        let filter = |ordered, preference| {
            if cutoff.admits(ordered, preference) {
                keeper.keep(keeper.reserve(1), ordered, preference);
            }
        };
        if self.vectors().count == 0 {
            return self.each_loose::<BATCH>(filter);
        }
        self.with_own_edge(|index, nth| {
            let key = edges.get().load(nth);
            let order = &self.params.order;
            let mask = self.window().mask;
            if !order.skips(key) && (!mask.is_there || mask.bit(index)) {
                filter(order.ordered(key), self.preference().of_index(index));
            }
        });
    }
}
