//! A *plateau* is a key with more ties than are ranked: a zero, a masked key, or a coarse score. If it is the
//! k-th key, all better keys are selected, and then its ties in the order of preference. Each block has
//! adjacent keys, so the blocks need only tell each other how many they have of both.

use super::row::Row;
use crate::arch::{Vec16, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnly, Region};
use crate::select::serving::group::Group;
use crate::select::serving::{lane, thread_index};
use cluster_topk_abi::params::FastFlags;

/// What a block has found.
#[derive(Clone, Copy)]
pub(super) struct Found {
    /// Its keys that are better than the plateau.
    pub(super) better: u32,
    /// Its ties. It may stop counting them once it has all that are wanted.
    pub(super) ties: u32,
    /// Whether the plateau is −∞, so that the row has no other keys than these.
    pub(super) is_worst: bool,
}

/// A block's part of the selected keys.
#[derive(Clone, Copy)]
pub(super) struct Share {
    /// False if the k-th key is another one. All blocks of the group agree, and nothing else counts then.
    pub(super) is_right: bool,
    /// The ties that the block selects.
    pub(super) ties: u32,
    /// The items of the blocks of a lower rank.
    pub(super) ahead: u32,
    /// How many items the row has fewer than `k`.
    pub(super) missing: u32,
}

impl Share {
    /// That of a block that has found so much. It tells its peers in the four words of its `record`.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once for a row. The group has another barrier before a
    /// block exits.
    #[inline(always)]
    pub(super) unsafe fn of<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
        row: &Row<'_, K, THREADS, IN_CLUSTER>,
        group: Group<THREADS, IN_CLUSTER>,
        own: Found,
        record: &mut Region<u32>,
    ) -> Self {
        // The better keys and the ties of all blocks, and of those of a lower rank.
        let mut all = [own.better, own.ties];
        let mut ahead = [0; 2];
        let mut is_worst = own.is_worst;
        if group.has_peers() {
            let record = record.get_mut();
            if thread_index() == 0 {
                record.store16(0, Vec16([own.better, own.ties, own.is_worst.into(), 0]));
            }
            group.sync();
            let Vec16([better, ties, has_worst, _]) = if lane() < group.size {
                Group::<THREADS, IN_CLUSTER>::load16(ReadOnly::of(record), lane(), 0)
            } else {
                Vec16([0; 4])
            };
            let is_ahead = lane() < group.rank;
            all = [better, ties].map(|count| warp::reduce_add(warp::ALL, count));
            ahead = [better, ties].map(|count| warp::reduce_add(warp::ALL, if is_ahead { count } else { 0 }));
            // The blocks differ in that only if keys have changed.
            is_worst = warp::ballot(warp::ALL, has_worst != 0) != 0;
        }
        let k = row.rows.k;
        let [all_better, all_ties] = all;
        let [better_ahead, ties_ahead] = ahead;
        let wanted = k.saturating_sub(all_better).min(all_ties);
        let missing = k.saturating_sub(all_better + wanted);
        // The selected ties are adjacent among all: the first ones, or the last.
        let first = if row.has(FastFlags::PREFER_LARGER_INDEX) { all_ties - wanted } else { 0 };
        let selected_before = |tie: u32| tie.saturating_sub(first).min(wanted);
        Self {
            is_right: (all_better <= k) & ((missing == 0) | is_worst),
            ties: selected_before(ties_ahead + own.ties) - selected_before(ties_ahead),
            ahead: better_ahead + selected_before(ties_ahead),
            missing,
        }
    }
}
