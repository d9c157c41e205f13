//! The second attempt of a [`BucketSelect`], for the case that many candidates tie at the worst key.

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
    /// Tries again to write the best candidates, with a [`SeparateTiesMap`], which gives half of the buckets
    /// to the candidates whose key is `max_key`. `min_key` and `max_key` are the smallest and the largest
    /// ordered key of the candidates. `flags` decides the order of the output and the tie-break. If all
    /// candidates have the same key, the function gives up at once.
    ///
    /// # Safety
    ///
    /// The conditions of [`write_best`](Self::write_best) apply. In addition, the first attempt must have
    /// just given up because a bucket was too full. All threads must pass the same `min_key` and `max_key`,
    /// and every candidate's key must be in that range, because the buckets cover only that range.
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
        // `opaque` makes the compiler recompute what depends on the length, instead of keeping the values of
        // the first attempt in registers.
        let preference = TiePreference::from_flags(flags, opaque(segment.len()));
        self.clear_histogram();
        let (mut max_better_key, mut max_tie_preference) = (min_key, 0);
        candidates.for_each(|ordered, index| {
            if ordered == max_key {
                max_tie_preference = max_tie_preference.max(preference.for_index(index));
            } else {
                max_better_key = max_better_key.max(ordered);
            }
        });
        // SAFETY: the caller of `carve` guarantees that the launch provides the list. The list is free,
        // because the first attempt gave up before it moved any candidate there.
        let scratch = unsafe { Shared::carve(self.list_start, const { extremes_scratch_len(THREADS) }) };
        // A single min/max reduction finds both maxima, because the largest preference has the smallest
        // bitwise complement. With a shift of 0, `from_shifted` only converts the complement to `W`.
        let complement = W::from_shifted(!max_tie_preference, 0);
        // SAFETY: the early return above is uniform across the block, so all threads get here.
        let (complement, max_better_key) =
            unsafe { block_extremes::<W, THREADS>(scratch, complement, max_better_key) };
        let (max_preference, tied_key_and_max_preference) =
            (preference.max_value(), (max_key, !complement.low_u32()));
        let bucket_map = SeparateTiesMap::<W, BUCKETS>::new(
            (min_key, max_better_key),
            key_order,
            max_preference.bit_length(),
            tied_key_and_max_preference,
        );
        let limits = CandidateLimits { min_key, max_key, max_preference };
        // `|| None` chooses the general way of writing items.
        // SAFETY: the barrier inside `block_extremes` has followed the clearing of the histogram.
        unsafe { self.try_write(segment, flags, || None, key_order, candidates, (limits, bucket_map)) }
    }
}
