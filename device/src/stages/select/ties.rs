//! The second attempt of a [`BucketSelect`], for candidates of which many have the worst key.

use super::{BucketSelect, Limits, Outcome};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, opaque};
use crate::primitives::distribution::TiesApart;
use crate::primitives::extremes::{block_extremes, extremes_words};
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::source::Source;
use cluster_topk_abi::params::Flags;

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32, I: Scalar> BucketSelect<W, THREADS, BUCKETS, I> {
    /// Writes the best candidates as `flags` say, with the buckets of [`TiesApart`]. `least` and `greatest`
    /// are their best and their worst key.
    ///
    /// # Safety
    ///
    /// As for [`write_best`](Self::write_best). The first attempt has just declined.
    #[inline(always)]
    pub unsafe fn write_ties_apart<K: Key<Ordered = W>, S>(
        &self,
        segment: &Segment<'_, K>,
        flags: Flags,
        key_order: KeyOrder<K>,
        candidates: &S,
        least: W,
        greatest: W,
    ) -> Outcome<W>
    where
        S: Source<W>,
    {
        if least == greatest {
            return Outcome::Declined { least, greatest };
        }
        // Opaque, so that the compiler keeps nothing of the first attempt in registers.
        let preference = Preference::of(flags, opaque(segment.len()));
        self.clear();
        let (mut last_better, mut last_tie) = (least, 0);
        candidates.each(|ordered, index| {
            if ordered == greatest {
                last_tie = last_tie.max(preference.of_index(index));
            } else {
                last_better = last_better.max(ordered);
            }
        });
        // SAFETY: the promise made with the memory. The first attempt has moved nothing to the list.
        let of_warps = unsafe { Shared::carve(self.list_start, const { extremes_words(THREADS) }) };
        // One reduction finds both maxima, the first as the minimum of its inverse.
        let inverse = W::shifted(!last_tie, 0);
        // SAFETY: the branch above is the same in the whole block.
        let (inverse, last_better) = unsafe { block_extremes::<W, THREADS>(of_warps, inverse, last_better) };
        let (last, ties) = (preference.greatest(), (greatest, !inverse.low()));
        let map = TiesApart::<W, BUCKETS>::of((least, last_better), key_order, last.bit_length(), ties);
        let limits = Limits { least, greatest, last };
        // SAFETY: the reduction's barrier has followed the clearing.
        unsafe { self.write(segment, flags, || None, key_order, candidates, (limits, map)) }
    }
}
