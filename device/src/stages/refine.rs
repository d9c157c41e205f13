//! The refine stage, which uses radix passes to find a cutoff that separates the k best items from the
//! others.
//!
//! Each pass divides an interval of keys into buckets, counts the items in each bucket, and narrows the
//! interval to the bucket that holds the k-th item. If the interval shrinks to a single key and only some of
//! the items with that key are selected, further passes search among the [preferences](TiePreference) of
//! those items, which are derived from their indices.

use super::cutoff::Cutoff;
use crate::arch::begin_stage;
use crate::group::Group;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::ties::TiePreference;
use crate::source::ItemSource;

/// The input of [`refine`]: the rank of the item to find, and the range of ordered keys to search.
#[derive(Clone, Copy, Debug)]
pub struct KthSearch<W> {
    /// The rank of the item to find. The best item has rank 1.
    pub k: u32,
    /// The smallest ordered key of the range. No item may be better, unless
    /// [`may_have_better`](Self::may_have_better) is set.
    pub min_key: W,
    /// The largest ordered key of the range. Worse items are ignored.
    pub max_key: W,
    /// The number of items beyond `k` that the resulting cutoff may admit. Some slack can save passes.
    pub slack: u32,
    /// Whether items may be better than [`min_key`](Self::min_key). If the k-th item is one of them, the
    /// first pass only discovers that, and the search starts again among the better keys.
    pub may_have_better: bool,
}

impl<W: OrderedKey> KthSearch<W> {
    /// Returns a search for exactly the item of rank `k`, over all possible keys.
    #[inline(always)]
    pub fn over_full_range<K: Key<Ordered = W>>(k: u32) -> Self {
        Self { k, min_key: W::BEST, max_key: K::ONES.zero_extended(), slack: 0, may_have_better: false }
    }
}

/// Returns the cutoff that admits the `search.k` best items of the group, and at most [`KthSearch::slack`]
/// further items.
///
/// # Safety
///
/// All threads of the group must call this function together, with the same `search`. A block barrier must
/// have followed the last write to `source`, unless each thread reads only the items that it wrote itself.
/// The group must have at least `search.k` items whose ordered key is at most [`KthSearch::max_key`]. Nothing
/// else may use the group's histogram during the call.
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
    // If items may be better than the interval, the first pass counts them in bucket 0, and the interval's
    // own buckets start at 1.
    let mut has_better_bucket = may_have_better;
    // Set once the interval has shrunk to a single key. From then on, `interval` is a range of preferences.
    let mut tied_key: Option<W> = None;
    loop {
        if !has_better_bucket && tied_key.is_none() && interval.min == interval.max {
            tied_key = Some(interval.min);
            // With a shift of 0, `from_shifted` only converts a number to the type `W`.
            let max = W::from_shifted(preference.max_value(), 0);
            interval = KeyInterval { min: W::BEST, max, ..interval };
        }
        // SAFETY: the loop's conditions are uniform across the group, so all threads get here together.
        unsafe { group.clear_histogram() };
        let span = interval.max.wrapping_sub(interval.min);
        let mut shift = interval.bucket_shift(group.bucket_count());
        // If the interval needs all buckets, none is left for the better items, so make the buckets twice as
        // wide.
        if has_better_bucket && span.shr(shift).low_u32().wrapping_add(1) == group.bucket_count() {
            shift += 1;
        }
        let count_value = |value: W| {
            let offset = value.wrapping_sub(interval.min);
            if offset <= span {
                group.count_in_bucket(offset.shr(shift).low_u32().wrapping_add(u32::from(has_better_bucket)));
            } else if has_better_bucket && value < interval.min {
                group.count_in_bucket(0);
            }
        };
        match tied_key {
            None => source.for_each(|ordered, _| count_value(ordered)),
            Some(key) => source.for_each(|ordered, index| {
                if ordered == key {
                    count_value(W::from_shifted(preference.for_index(index), 0));
                }
            }),
        }
        let bucket = group.find_bucket(interval.k);
        let k_in_bucket = interval.k.wrapping_sub(bucket.count_before);
        // If the k-th item is better than the interval, the new interval consists of all better keys.
        interval = if has_better_bucket && bucket.index == 0 {
            KeyInterval {
                min: W::BEST,
                max: interval.min.wrapping_sub(W::from_shifted(1, 0)),
                k: k_in_bucket,
            }
        } else {
            interval.narrow_to_bucket(
                bucket.index.wrapping_sub(u32::from(has_better_bucket)),
                shift,
                k_in_bucket,
            )
        };
        has_better_bucket = false;
        let is_single_value = interval.min == interval.max;
        // The search is over if the whole bucket can be admitted, or if it has found a single preference.
        if bucket.count <= k_in_bucket.saturating_add(slack) || (is_single_value && tied_key.is_some()) {
            return match tied_key {
                Some(ordered) => Cutoff { ordered, preference: interval.max.low_u32() },
                None => Cutoff { ordered: interval.max, preference: u32::MAX },
            };
        }
        // The last bucket often holds only copies of `max_key`, such as many keys of −∞. Detecting that case
        // saves the passes that would narrow the bucket down to that key. Only a group of one block runs this
        // test.
        let has_only_max_key = || {
            let mut has_only_max_key = true;
            source.for_each(|ordered, _| has_only_max_key &= !(interval.min..max_key).contains(&ordered));
            has_only_max_key
        };
        if tied_key.is_none() && interval.max == max_key && group.is_known_true_for_all(has_only_max_key) {
            interval.min = max_key;
        }
    }
}
