//! Finds the k-th item exactly, by radix passes: histograms over an interval that gets narrower.
//!
//! A pass divides the interval into buckets, counts the items in each, and goes on with the bucket that holds
//! the k-th. When the interval is down to a single key and not all items with that key are selected, the
//! passes go on over their [preferences](TiePreference), that is, their indices.

use super::cutoff::Cutoff;
use crate::arch::begin_stage;
use crate::group::Group;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::ties::TiePreference;
use crate::source::ItemSource;

/// Which item is searched for, and where.
#[derive(Clone, Copy, Debug)]
pub struct KthSearch<W> {
    /// Its rank, from 1 on.
    pub k: u32,
    /// No item is better than this, unless the search [`may_have_better`](Self::may_have_better) ones. To find such a
    /// better item costs another pass.
    pub min_key: W,
    /// No ordered key of an item that counts is greater.
    pub max_key: W,
    /// The cutoff may admit up to this many items more than `k`, which can save passes.
    pub slack: u32,
    /// Whether there may be items that are better than [`least`](Self::least).
    pub may_have_better: bool,
}

impl<W: OrderedKey> KthSearch<W> {
    /// The search for exactly the item of rank `k`, if nothing is known of the keys.
    #[inline(always)]
    pub fn over_full_range<K: Key<Ordered = W>>(k: u32) -> Self {
        Self { k, min_key: W::BEST, max_key: K::ONES.zero_extended(), slack: 0, may_have_better: false }
    }
}

/// Finds the cutoff that admits the `k` best items of the group, or up to [`KthSearch::slack`] more.
///
/// # Safety
///
/// All threads of the group call it together with the same search; a barrier of the block has followed the
/// last write to the source. The group has at least `k` items up to [`KthSearch::greatest`].
#[inline(always)]
pub unsafe fn refine<G, S, W>(
    group: &mut G,
    source: &S,
    preference: TiePreference,
    search: KthSearch<W>,
) -> Cutoff<W>
where
    G: Group,
    S: ItemSource<W>,
    W: OrderedKey,
{
    begin_stage!("refine");
    let KthSearch { k, min_key, max_key, slack, may_have_better } = search;
    let mut interval = KeyInterval { min: min_key, max: max_key, k };
    // In the first pass, bucket 0 takes what is better than the interval.
    let mut is_open = may_have_better;
    // The key that the interval is down to; the interval is then one of preferences.
    let mut tied: Option<W> = None;
    loop {
        if !is_open && tied.is_none() && interval.min == interval.max {
            tied = Some(interval.min);
            let max = W::from_shifted(preference.max_value(), 0);
            interval = KeyInterval { min: W::BEST, max, ..interval };
        }
        // SAFETY: what the loop depends on is the same in the whole group.
        unsafe { group.clear_histogram() };
        let span = interval.max.wrapping_sub(interval.min);
        let mut shift = interval.bucket_shift(group.bucket_count());
        if is_open && span.shr(shift).low_u32().wrapping_add(1) == group.bucket_count() {
            shift += 1;
        }
        let count = |value: W| {
            let offset = value.wrapping_sub(interval.min);
            if offset <= span {
                group.count_in_bucket(offset.shr(shift).low_u32().wrapping_add(u32::from(is_open)));
            } else if is_open && value < interval.min {
                group.count_in_bucket(0);
            }
        };
        match tied {
            None => source.for_each(|ordered, _| count(ordered)),
            Some(key) => source.for_each(|ordered, index| {
                if ordered == key {
                    count(W::from_shifted(preference.for_index(index), 0));
                }
            }),
        }
        let bucket = group.find_bucket(interval.k);
        let left = interval.k.wrapping_sub(bucket.count_before);
        interval = if is_open && bucket.index == 0 {
            KeyInterval { min: W::BEST, max: interval.min.wrapping_sub(W::from_shifted(1, 0)), k: left }
        } else {
            interval.narrow_to_bucket(bucket.index.wrapping_sub(u32::from(is_open)), shift, left)
        };
        is_open = false;
        let is_single = interval.min == interval.max;
        if bucket.count <= left.saturating_add(slack) || (is_single && tied.is_some()) {
            return match tied {
                Some(ordered) => Cutoff { ordered, preference: interval.max.low_u32() },
                None => Cutoff { ordered: interval.max, preference: u32::MAX },
            };
        }
        // The last bucket often holds a plateau, such as −∞, and nothing else. To see that saves the passes
        // that would narrow it.
        let is_plateau = || {
            let mut is_plateau = true;
            source.for_each(|ordered, _| is_plateau &= !(interval.min..max_key).contains(&ordered));
            is_plateau
        };
        if tied.is_none() && interval.max == max_key && group.is_known_true_for_all(is_plateau) {
            interval.min = max_key;
        }
    }
}
