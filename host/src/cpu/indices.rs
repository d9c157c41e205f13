//! Selected indices, for callers that do more with them than write them.

use super::Workers;
use super::output::{Row, RowPayload, RowSink, RowsOut};
use super::ranks::Ranks;
use super::scratch::Pooled;
use super::select::{Rules, select};
use crate::call::KthOut;
use crate::key::Key;

/// The indices of min(k, len) selected keys, best first if `rules` orders them.
pub(super) fn select_indices<K: Key<Ordered: Pooled>>(
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    workers: Workers,
) -> Vec<u32> {
    let Ranks { keys, order, .. } = ranks;
    let mut indices = vec![0; k.min(ranks.len())];
    let mut out =
        RowsOut { keys: None, payload: RowPayload::U32(&mut indices), kth: KthOut::NONE, row: Row::FIRST };
    let sink = RowSink { out: &mut out, keys, values: &[], start: 0, stride: 1, order };
    select(ranks, k, rules, workers, sink);
    indices
}
