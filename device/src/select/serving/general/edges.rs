//! Filters the *edge keys* of a streamed row, which are the keys before and after its aligned 16-byte
//! vectors.
//!
//! A row with vectors has at most 14 edge keys, and in practice most rows have some. In a row without
//! vectors, every key is an edge key.

use super::super::keys::VECTORS_PER_BATCH;
use super::candidates::CandidateWriter;
use super::fill::{AlignedVectors, load_key};
use super::{GeneralRow, thread_index};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::stages::cutoff::Cutoff;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Calls `visit(index, edge)` if this thread is responsible for an edge key. `index` is the key's index
    /// in the [window](Self::window), the part of the row to select from, and `edge` is its position among
    /// the edge keys.
    ///
    /// The first threads of the row's first block take one edge key each. No thread takes one if the row has
    /// no vectors.
    #[inline(always)]
    fn with_thread_edge(&self, visit: impl FnOnce(u32, u32)) {
        let vectors = self.vectors();
        let edge = thread_index();
        let index = if edge < vectors.head_len {
            edge
        } else {
            edge + vectors.count * AlignedVectors::<K>::KEYS_PER_VECTOR
        };
        if vectors.count > 0 && self.reader().rank == 0 && index < self.window().len() {
            visit(index, edge);
        }
    }

    /// Loads the bits of the edge keys into `edges` while the sample is being loaded, so that
    /// [`filter_edges`](Self::filter_edges) need not wait for them. The first warp calls this.
    #[inline(always)]
    pub(super) fn load_edges(&self, edges: &mut SharedRegion<u32>) {
        self.with_thread_edge(|index, edge| edges.get_mut().store(edge, load_key(&self.window(), index)));
    }

    /// Stores the edge keys that pass the row's bound as candidates. `cutoff` is that bound: an ordered key,
    /// and the largest preference that passes among the keys that equal it. The first warp calls this, or all
    /// threads if the row has no vectors.
    #[inline(always)]
    pub(super) fn filter_edges(
        &self,
        cutoff: Cutoff<u32>,
        edges: &SharedRegion<u32>,
        writer: CandidateWriter,
    ) {
        let filter = |ordered, preference| {
            if cutoff.admits(ordered, preference) {
                writer.write(writer.reserve(1), ordered, preference);
            }
        };
        if self.vectors().count == 0 {
            // Load all keys one by one, with `VECTORS_PER_BATCH` loads in flight.
            return self.for_each_global_key::<VECTORS_PER_BATCH>(filter);
        }
        self.with_thread_edge(|index, edge| {
            let key = edges.get().load(edge);
            let order = &self.params.order;
            let mask = self.window().mask;
            if !order.is_skipped(key) && (!mask.is_present || mask.allows(index)) {
                filter(order.ordered_key(key), self.preference().for_index(index));
            }
        });
    }
}
