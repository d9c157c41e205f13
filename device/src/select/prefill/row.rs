//! A row, as all threads of its block see it. It is read in [vectors](crate::primitives::vectors).

use crate::arch::global::Global;
use crate::arch::parameter::Parameter;
use crate::arch::{begin_stage, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::scalars::{ScalarReader, load_start_and_len};
use crate::primitives::vectors::{head_len, keys_by_position, left_aligned_bits};
use cluster_topk_abi::params::{Flags, PrefillParams};
use cluster_topk_abi::policy::PrefillMemory;
use core::ops::Range;

pub(super) struct PrefillRow<K, const THREADS: u32> {
    parameter: Parameter<PrefillParams>,
    /// The keys by their positions. Only those from `head` to `end` may be read.
    pub(super) keys: Global<K>,
    pub(super) start: u32,
    /// The position behind its last key.
    pub(super) end: u32,
    /// The items of its output row.
    pub(super) k: u32,
    /// The lower half of its number in the [map](PrefillParams::map): an offset, or a row of the page table.
    pub(super) map_entry_low: u32,
}

impl<K: Key, const THREADS: u32> PrefillRow<K, THREADS> {
    pub(super) const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;

    /// # Safety
    ///
    /// In a launch of [`run`](super::run), with its parameter.
    #[inline(always)]
    pub(super) unsafe fn for_block(parameter: Parameter<PrefillParams>) -> Self {
        begin_stage!("row");
        let params = &parameter.get();
        let number = block_row_index(params);
        let map_entry_low = ScalarReader::new(params.map.row_values).load_lower_half_if(number, true);
        let (first, len) = load_row_extent(params, number);
        let address = params.call.keys_in.wrapping_add(first.wrapping_mul(K::BYTES.into()));
        let head = head_len::<K>(address);
        let end = head + len;
        Self {
            parameter,
            keys: keys_by_position(address, end.into()),
            start: head,
            end,
            k: params.rows.k,
            map_entry_low,
        }
    }

    /// Each step reads the parameter anew, so that it takes no registers from the others.
    #[inline(always)]
    pub(super) fn params(&self) -> PrefillParams {
        self.parameter.get()
    }

    #[inline(always)]
    pub(super) fn len(&self) -> u32 {
        self.end - self.start
    }

    #[inline(always)]
    pub(super) fn selected_count(&self) -> u32 {
        self.k.min(self.len())
    }

    /// Whether some of its keys are selected, and some are not.
    #[inline(always)]
    pub(super) fn needs_selection(&self) -> bool {
        0 < self.k && self.k < self.len()
    }

    /// The vectors that lie wholly within it. If there are none, the range may be reversed.
    #[inline(always)]
    pub(super) fn whole_vectors(&self) -> Range<u32> {
        u32::from(self.start != 0)..self.end / Self::KEYS_PER_VECTOR
    }

    #[allow(clippy::manual_div_ceil, reason = "the sum cannot overflow, and takes fewer instructions")]
    #[inline(always)]
    pub(super) fn chunk_count(&self) -> u32 {
        (self.end + PrefillMemory::KEYS_PER_CHUNK - 1) / PrefillMemory::KEYS_PER_CHUNK
    }

    /// The adjacent chunks that this thread takes where their order matters.
    #[allow(clippy::manual_div_ceil, reason = "the sum cannot overflow, and takes fewer instructions")]
    #[inline(always)]
    pub(super) fn thread_chunks(&self) -> Range<u32> {
        let each = (self.chunk_count() + THREADS - 1) / THREADS;
        let first = thread::index() * each;
        first..(first + each).min(self.chunk_count())
    }

    /// The bits of the key at a position, in the highest ones of a word.
    #[inline(always)]
    pub(super) fn load_key_bits(&self, position: u32) -> u32 {
        left_aligned_bits(self.keys.load(position.into()))
    }

    /// Those of a word that a key leaves.
    pub(super) const UNUSED_BITS: u32 = 32 - 8 * K::BYTES;
}

/// The number of this block's row. In a prefill the last rows are the longest, so they start first.
#[inline(always)]
pub(super) fn block_row_index(params: &PrefillParams) -> u32 {
    params.call.num_segments - 1 - thread::block_index()
}

/// The element of a row's first key, and its length, [sanitized](cluster_topk_abi::sanitize). Its length and
/// its start are loaded together.
///
/// # Safety
///
/// The parameters describe live device memory, and have that row.
#[inline(always)]
unsafe fn load_row_extent(params: &PrefillParams, number: u32) -> (u64, u32) {
    let PrefillParams { rows, call, .. } = params;
    let (nth_length, keys_less) = rows.length_index_and_deficit(number, call.next_n);
    let (starts, lengths) = (ScalarReader::new(rows.starts), ScalarReader::new(rows.lengths));
    let are_ends = call.flags.contains(Flags::LENGTHS_ARE_ENDS);
    let row = u64::from(number) * call.segment_stride;
    let (first, len) = if rows.has_wide_scalars != 0 {
        let [start, len] = load_start_and_len([starts, lengths], number, (nth_length, keys_less), are_ends);
        (row.saturating_add(start), len.min(u32::MAX.into()) as u32)
    } else {
        let length = lengths.load_lower_half_if(nth_length, true);
        let start = starts.non_negative_word(starts.load_lower_half_if(number, true));
        let in_front = if are_ends { start } else { 0 };
        let len = lengths.non_negative_word(length).saturating_sub(keys_less).saturating_sub(in_front);
        (row + u64::from(start), len)
    };
    let in_buffer = call.keys_len.saturating_sub(first).min(call.size.max as u64) as u32;
    (first, len.min(in_buffer))
}
