//! The second attempt of a [`BucketSelect`], for candidates of which many have the worst key.

use super::{BucketSelect, BucketSelectOutcome, CandidateLimits};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, opaque};
use crate::primitives::distribution::SeparateTiesMap;
use crate::primitives::extremes::{block_extremes, extremes_scratch_len};
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use crate::source::ItemSource;
use cluster_topk_abi::params::Flags;

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32, I: Scalar> BucketSelect<W, THREADS, BUCKETS, I> {
    /// Writes the best candidates as `flags` say, with the buckets of [`SeparateTiesMap`]. `least` and `greatest`
    /// are their best and their worst key.
    ///
    /// # Safety
    ///
    /// As for [`write_best`](Self::write_best). The first attempt has just declined.
    #[inline(always)]
    pub unsafe fn write_with_separate_ties<K: Key<Ordered = W>, S>(
        &self,
        segment: &Segment<'_, K>,
        flags: Flags,
        key_order: KeyOrder<K>,
        candidates: &S,
        min_key: W,
        max_key: W,
    ) -> BucketSelectOutcome<W>
    where
        S: ItemSource<W>,
    {
        if min_key == max_key {
            return BucketSelectOutcome::Declined { min_key, max_key };
        }
        // Opaque, so that the compiler keeps nothing of the first attempt in registers.
        let preference = TiePreference::from_flags(flags, opaque(segment.len()));
        self.clear_histogram();
        let (mut last_better, mut last_tie) = (min_key, 0);
        candidates.for_each(|ordered, index| {
            if ordered == max_key {
                last_tie = last_tie.max(preference.for_index(index));
            } else {
                last_better = last_better.max(ordered);
            }
        });
        // SAFETY: the promise made with the memory. The first attempt has moved nothing to the list.
        let of_warps = unsafe { Shared::carve(self.list_start, const { extremes_scratch_len(THREADS) }) };
        // One reduction finds both maxima, the first as the minimum of its inverse.
        let inverse = W::from_shifted(!last_tie, 0);
        // SAFETY: the branch above is the same in the whole block.
        let (inverse, last_better) = unsafe { block_extremes::<W, THREADS>(of_warps, inverse, last_better) };
        let (max_preference, ties) = (preference.max_value(), (max_key, !inverse.low_u32()));
        let map = SeparateTiesMap::<W, BUCKETS>::new(
            (min_key, last_better),
            key_order,
            max_preference.bit_length(),
            ties,
        );
        let limits = CandidateLimits { min_key, max_key, max_preference };
        // SAFETY: the reduction's barrier has followed the clearing.
        unsafe { self.try_write(segment, flags, || None, key_order, candidates, (limits, map)) }
    }
}
