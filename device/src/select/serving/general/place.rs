//! Where a row lies, and how it is read: a few words of shared memory. One thread computes them. Each step
//! loads what it needs of them, so that no step takes registers from another.

use super::super::group::Group;
use super::super::memory::{Job, Place, Reader};
use super::Row;
use super::fill::Vectors;
use crate::arch::Vec16;
use crate::primitives::options::{Mask, table_row};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::ReadOnly;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::{Flags, ServingParams};
use cluster_topk_abi::sanitize::SegmentRange;

/// The words for the keys between those that are always selected: their first element in
/// two words, their number, and the items of the output row.
const WINDOW: u32 = 0;
/// The same for all keys.
const WHOLE: u32 = 4;
/// The window's vectors: their address in two words, the keys before them, and their number.
const VECTORS: u32 = 8;
/// The method, and the rank and the size of the reader.
const METHOD: u32 = 12;
/// The first word of the row's mask, in two words, and whether it has one.
const MASK: u32 = 16;
const HAS_MASK: u32 = 18;
/// Whether there are vectors, and none of their keys is absent.
const ARE_VECTORS_WHOLE: u32 = 19;
/// The number of the row.
const NUMBER: u32 = 20;

/// How a block selects from a row. It passes through shared memory, so it is a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Method(u32);

impl Method {
    /// It leaves the row to another block.
    pub(super) const NOTHING: Self = Self(0);
    /// All keys are selected, or none.
    pub(super) const FIRST_KEYS: Self = Self(1);
    /// The slots hold its keys.
    pub(super) const HOLD: Self = Self(2);
    const STREAM: Self = Self(3);
}

impl Place {
    /// A barrier has followed [`remember`](Self::remember).
    #[inline(always)]
    pub(super) fn method_and_reader(&self) -> (Method, Reader) {
        let Vec16([method, rank, size, _]) = self.0.get().load16(METHOD);
        (Method(method), Reader { rank, size })
    }

    /// Finds and stores where the row of a job lies, and how the block selects from it.
    ///
    /// # Safety
    ///
    /// One thread calls it, behind a barrier that has followed the last job. The call has that row.
    #[inline(always)]
    pub(super) unsafe fn remember<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
        &mut self,
        params: &ServingParams,
        job: Job,
    ) {
        let ServingParams { call, plan, .. } = params;
        let whole = if job.extent.is_known() && call.flags.contains(Flags::PADDED) {
            // To load the length again would delay the keys.
            let full = Segment::<K>::checked(call, job.row.into());
            Segment { range: SegmentRange { len: job.extent.len, ..full.range }, ..full }
        } else {
            Segment::<K>::whole(call, job.row.into())
        };
        let window = whole.window();
        let are_all_there = !window.mask.is_there && params.order.skipped == 0;
        let are_adjacent = call.key_element_stride == 1;
        let takes_first_keys = window.selected() == 0 || window.selected() == window.len() && are_all_there;
        let is_shared = window.len() > plan.alone_len && !takes_first_keys;
        let reader = if is_shared { job.reader } else { Reader::ALONE };
        let fits = if IN_CLUSTER {
            Group::<THREADS, true> { rank: reader.rank, size: reader.size }.share(window.len()) <= plan.held
        } else {
            reader.size == 1 && window.len() <= plan.held
        };
        let method = if !is_shared && job.reader.rank > 0 {
            Method::NOTHING
        } else if takes_first_keys {
            Method::FIRST_KEYS
        } else if are_all_there && are_adjacent && fits {
            Method::HOLD
        } else {
            Method::STREAM
        };

        let words = self.0.get_mut();
        words.store16(METHOD, Vec16([method.0, reader.rank, reader.size, 0]));
        let store = |at, wide: u64, third, fourth| {
            words.store16(at, Vec16([wide as u32, (wide >> 32) as u32, third, fourth]));
        };
        store(WINDOW, window.range.first, window.len(), window.row_len());
        store(WHOLE, whole.range.first, whole.len(), whole.row_len());
        let vectors = Vectors::of(&window, are_adjacent && (method == Method::HOLD || plan.readers > 0));
        store(VECTORS, vectors.address, vectors.head, vectors.count);
        let mask =
            if window.mask.is_there { table_row(&call.options.eligible.rows, whole.number).0 } else { 0 };
        store(MASK, mask, window.mask.is_there.into(), (are_all_there && vectors.count > 0).into());
        words.store(NUMBER, job.row);
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    fn words(&self) -> ReadOnly<u32> {
        self.place.0.get()
    }

    /// The keys between those that are always selected.
    #[inline(always)]
    pub(super) fn window(&self) -> Segment<'_, K> {
        let first_word = self.words().cast::<u64>().load(MASK / 2);
        let mask = Mask { is_there: self.has_mask(), ..Mask::of_window(&self.params.call, Some(first_word)) };
        Segment { mask, ..self.recalled(WINDOW) }
    }

    #[inline(always)]
    pub(super) fn whole(&self) -> Segment<'_, K> {
        self.recalled(WHOLE)
    }

    /// Those of the window. A streamed row has none if no warp has a ring.
    #[inline(always)]
    pub(super) fn vectors(&self) -> Vectors<K> {
        let Vec16([low, high, head, count]) = self.words().load16(VECTORS);
        // SAFETY: `remember` has stored those of the window.
        unsafe { Vectors::at(u64::from(high) << 32 | u64::from(low), head, count) }
    }

    #[inline(always)]
    pub(super) fn has_mask(&self) -> bool {
        self.words().load(HAS_MASK) != 0
    }

    /// Whether the window has vectors, and none of their keys is absent.
    #[inline(always)]
    pub(super) fn are_vectors_whole(&self) -> bool {
        self.words().load(ARE_VECTORS_WHOLE) != 0
    }

    #[inline(always)]
    fn recalled(&self, at: u32) -> Segment<'_, K> {
        let words = self.words();
        let call = &self.params.call;
        let first = words.cast::<u64>().load(at / 2);
        let range = SegmentRange { first, stride: call.key_element_stride, len: words.load(at + 2) };
        // SAFETY: these are the numbers of a segment of the call.
        let segment = unsafe { Segment::checked(call, words.load(NUMBER).into()) };
        Segment { range, row_len: words.load(at + 3), ..segment }
    }
}
