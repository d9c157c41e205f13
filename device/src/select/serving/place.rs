//! Where a row lies: a few words of shared memory.

use super::{Memory, Row, own, shared};
use crate::arch::shared::Shared;
use crate::primitives::options::{Mask, table_row};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::sanitize::SegmentRange;

/// The first element of the keys between those that are always selected.
const WINDOW: u32 = 0;
/// That of all keys.
const WHOLE: u32 = 2;
/// Behind each of the two: the items of the output row in the high half, and the keys in the low one.
const LENGTHS: u32 = 1;
/// The number of the row in the low half, and in the high one how many the block has had before.
const NUMBER: u32 = 4;
/// Its row of the mask, or [`NO_MASK`].
const MASK: u32 = 5;
const NO_MASK: u64 = u64::MAX;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    fn words(&self) -> Shared<u64> {
        // SAFETY: `ROW` has so many words.
        unsafe { shared(Memory::ROW, MASK + 1) }
    }

    /// Stores where the row lies. Each step loads what it needs of that after a barrier, so that no step takes registers from another.
    #[inline(always)]
    pub(super) fn remember(&self, whole: &Segment<'_, K>, window: &Segment<'_, K>, nth: u32) {
        if own() == 0 {
            let (words, mask) = (
                self.words(),
                if window.mask.is_there {
                    table_row(&self.params.call.options.eligible.rows, whole.number).0
                } else {
                    NO_MASK
                },
            );
            let store = |at, segment: &Segment<'_, K>| {
                words.store(at, segment.range.first);
                words.store(at + LENGTHS, u64::from(segment.row_len) << 32 | u64::from(segment.len()));
            };
            store(WINDOW, window);
            store(WHOLE, whole);
            words.store(NUMBER, u64::from(nth) << 32 | whole.number);
            words.store(MASK, mask);
        }
    }

    /// How many rows the block has had before.
    #[inline(always)]
    pub(super) fn nth(&self) -> u32 {
        (self.words().load(NUMBER) >> 32) as u32
    }

    /// The keys between those that are always selected.
    #[inline(always)]
    pub(super) fn window(&self) -> Segment<'_, K> {
        let row = Some(self.words().load(MASK)).filter(|&row| row != NO_MASK);
        Segment { mask: Mask::of_window(&self.params.call, row), ..self.recalled(WINDOW) }
    }

    #[inline(always)]
    pub(super) fn whole(&self) -> Segment<'_, K> {
        self.recalled(WHOLE)
    }

    #[inline(always)]
    fn recalled(&self, at: u32) -> Segment<'_, K> {
        let (words, call) = (self.words(), &self.params.call);
        let range = SegmentRange {
            first: words.load(at),
            stride: call.key_element_stride,
            len: words.load(at + LENGTHS) as u32,
        };
        // SAFETY: these are the numbers of a segment of the call.
        Segment {
            range,
            row_len: (words.load(at + LENGTHS) >> 32) as u32,
            ..unsafe { Segment::checked(call, (words.load(NUMBER) as u32).into()) }
        }
    }
}
