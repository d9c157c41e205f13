//! Finds the k-th item exactly, by radix passes: histograms over an interval that gets narrower.
//!
//! A pass divides the interval into buckets, counts the items in each, and goes on with the bucket that holds
//! the k-th. When the interval is down to a single key and not all items with that key are selected, the
//! passes go on over their [preferences](Preference), that is, their indices.

use super::cutoff::Cutoff;
use crate::arch::begin_stage;
use crate::group::Group;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::ties::Preference;
use crate::source::Source;

/// Which item is searched for, and where.
#[derive(Clone, Copy, Debug)]
pub struct Search<W> {
    /// Its rank, from 1 on.
    pub k: u32,
    /// No item is better than this, unless the search [`has_better`](Self::has_better) ones. To find such a
    /// better item costs another pass.
    pub least: W,
    /// No ordered key of an item that counts is greater.
    pub greatest: W,
    /// The cutoff may admit up to this many items more than `k`, which can save passes.
    pub slack: u32,
    /// Whether there may be items that are better than [`least`](Self::least).
    pub has_better: bool,
}

impl<W: OrderedKey> Search<W> {
    /// The search for exactly the item of rank `k`, if nothing is known of the keys.
    #[inline(always)]
    pub fn among_all<K: Key<Ordered = W>>(k: u32) -> Self {
        Self { k, least: W::BEST, greatest: K::ONES.widened(), slack: 0, has_better: false }
    }
}

/// Finds the cutoff that admits the `k` best items of the group, or up to [`Search::slack`] more.
///
/// # Safety
///
/// All threads of the group call it together with the same search; a barrier of the block has followed the
/// last write to the source. The group has at least `k` items up to [`Search::greatest`].
#[inline(always)]
pub unsafe fn refine<G, S, W>(
    group: &mut G,
    source: &S,
    preference: Preference,
    search: Search<W>,
) -> Cutoff<W>
where
    G: Group,
    S: Source<W>,
    W: OrderedKey,
{
    begin_stage!("refine");
    let Search { k, least, greatest, slack, has_better } = search;
    let mut interval = KeyInterval { least, greatest, k };
    // In the first pass, bucket 0 takes what is better than the interval.
    let mut is_open = has_better;
    // The key that the interval is down to; the interval is then one of preferences.
    let mut tied: Option<W> = None;
    loop {
        if !is_open && tied.is_none() && interval.least == interval.greatest {
            tied = Some(interval.least);
            let greatest = W::shifted(preference.greatest(), 0);
            interval = KeyInterval { least: W::BEST, greatest, ..interval };
        }
        // SAFETY: what the loop depends on is the same in the whole group.
        unsafe { group.clear() };
        let span = interval.greatest.minus(interval.least);
        let mut shift = interval.shift(group.buckets());
        if is_open && span.shr(shift).low().wrapping_add(1) == group.buckets() {
            shift += 1;
        }
        let count = |value: W| {
            let offset = value.minus(interval.least);
            if offset <= span {
                group.count(offset.shr(shift).low().wrapping_add(u32::from(is_open)));
            } else if is_open && value < interval.least {
                group.count(0);
            }
        };
        match tied {
            None => source.each(|ordered, _| count(ordered)),
            Some(key) => source.each(|ordered, index| {
                if ordered == key {
                    count(W::shifted(preference.of_index(index), 0));
                }
            }),
        }
        let bucket = group.find_bucket(interval.k);
        let left = interval.k.wrapping_sub(bucket.before);
        interval = if is_open && bucket.index == 0 {
            KeyInterval { least: W::BEST, greatest: interval.least.minus(W::shifted(1, 0)), k: left }
        } else {
            interval.narrowed(bucket.index.wrapping_sub(u32::from(is_open)), shift, left)
        };
        is_open = false;
        let is_single = interval.least == interval.greatest;
        if bucket.count <= left.saturating_add(slack) || (is_single && tied.is_some()) {
            return match tied {
                Some(ordered) => Cutoff { ordered, preference: interval.greatest.low() },
                None => Cutoff { ordered: interval.greatest, preference: u32::MAX },
            };
        }
        // The last bucket often holds a plateau, such as −∞, and nothing else. To see that saves the passes
        // that would narrow it.
        let is_plateau = || {
            let mut is_plateau = true;
            source.each(|ordered, _| is_plateau &= !(interval.least..greatest).contains(&ordered));
            is_plateau
        };
        if tied.is_none() && interval.greatest == greatest && group.knows_all(is_plateau) {
            interval.least = greatest;
        }
    }
}
