//! The keys of a streamed row that lie before and behind its vectors: at most 14, or all if it has no
//! vectors. Real lengths mostly leave some.

use super::super::keys::VECTORS_PER_BATCH;
use super::candidates::CandidateWriter;
use super::fill::{AlignedVectors, load_key};
use super::{GeneralRow, thread_index};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::stages::cutoff::Cutoff;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// If the row has vectors, the first threads of its first block take an edge each. Calls `each` with the
    /// index of this thread's, and with its number among the edges.
    #[inline(always)]
    fn with_thread_edge(&self, each: impl FnOnce(u32, u32)) {
        let vectors = self.vectors();
        let nth = thread_index();
        let index = if nth < vectors.head_len {
            nth
        } else {
            nth + vectors.count * AlignedVectors::<K>::KEYS_PER_VECTOR
        };
        if vectors.count > 0 && self.reader().rank == 0 && index < self.window().len() {
            each(index, nth);
        }
    }

    /// Loads them beside the sample, so that the filter waits for nothing. The first warp.
    #[inline(always)]
    pub(super) fn load_edges(&self, edges: &mut SharedRegion<u32>) {
        self.with_thread_edge(|index, nth| edges.get_mut().store(nth, load_key(&self.window(), index)));
    }

    /// Keeps the edges that are within the cutoff. The first warp, or all if the row has no vectors.
    #[inline(always)]
    pub(super) fn filter_edges(
        &self,
        cutoff: Cutoff<u32>,
        edges: &SharedRegion<u32>,
        keeper: CandidateWriter,
    ) {
        let filter = |ordered, preference| {
            if cutoff.admits(ordered, preference) {
                keeper.write(keeper.reserve(1), ordered, preference);
            }
        };
        if self.vectors().count == 0 {
            return self.for_each_global_key::<VECTORS_PER_BATCH>(filter);
        }
        self.with_thread_edge(|index, nth| {
            let key = edges.get().load(nth);
            let order = &self.params.order;
            let mask = self.window().mask;
            if !order.is_skipped(key) && (!mask.is_present || mask.allows(index)) {
                filter(order.ordered_key(key), self.preference().for_index(index));
            }
        });
    }
}
