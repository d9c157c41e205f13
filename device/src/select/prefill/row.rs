//! The row that a block works on.
//!
//! The row is read in aligned 16-byte [vectors](crate::primitives::vectors). A key's *position* counts from
//! the start of the first vector, which may begin before the row. Its *index* counts from the row's first
//! key.

use crate::arch::global::Global;
use crate::arch::parameter::Parameter;
use crate::arch::{begin_stage, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::scalars::{ScalarReader, load_start_and_len};
use crate::primitives::vectors::{head_len, keys_by_position, left_aligned_bits};
use cluster_topk_abi::params::{Flags, PrefillParams};
use cluster_topk_abi::policy::PrefillMemory;
use core::ops::Range;

/// The row that a block works on. All threads of the block hold the same value.
pub(super) struct PrefillRow<K, const THREADS: u32> {
    /// A handle through which [`Self::params`] reads the kernel parameters.
    parameter: Parameter<PrefillParams>,
    /// The keys, indexed by position. Only the positions in `start..end` may be read.
    pub(super) keys: Global<K>,
    /// The position of the row's first key, which is the key's offset within its aligned vector.
    pub(super) start: u32,
    /// The position just past the row's last key.
    pub(super) end: u32,
    /// The number of keys to select. It may exceed the row's length.
    pub(super) k: u32,
    /// The low 32 bits of this row's entry in the [index map](PrefillParams::map), which translates the
    /// output indices. The entry is either the offset to add, or the row of the page table to use.
    pub(super) map_entry_low: u32,
}

impl<K: Key, const THREADS: u32> PrefillRow<K, THREADS> {
    pub(super) const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;

    /// Locates this block's row, which includes loading its start and length if they are in device memory.
    ///
    /// # Safety
    ///
    /// The conditions of [`run`](super::run) apply, and `parameter` must be that kernel's parameter.
    #[inline(always)]
    pub(super) unsafe fn for_block(parameter: Parameter<PrefillParams>) -> Self {
        begin_stage!("row");
        let params = &parameter.get();
        let row_index = block_row_index(params);
        // The `_if` loads of a `ScalarReader` are predicated. With `true`, they are unconditional.
        let map_entry_low = ScalarReader::new(params.map.row_values).load_lower_half_if(row_index, true);
        let (first, len) = load_row_extent(params, row_index);
        let address = params.call.keys_in.wrapping_add(first.wrapping_mul(K::BYTES.into()));
        // The number of keys between the previous 16-byte boundary and the row.
        let start = head_len::<K>(address);
        let end = start + len;
        Self {
            parameter,
            keys: keys_by_position(address, end.into()),
            start,
            end,
            k: params.rows.k,
            map_entry_low,
        }
    }

    /// Reads the kernel parameters. Each step reads them again, so that they occupy no registers during other
    /// steps.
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

    /// Returns whether the k-th key must be searched for, which is the case if some keys are selected but not
    /// all.
    #[inline(always)]
    pub(super) fn needs_selection(&self) -> bool {
        0 < self.k && self.k < self.len()
    }

    /// Returns the range of the vectors that are entirely inside the row. Vector 0 starts at position 0. If
    /// there are none, the range's start may be greater than its end.
    #[inline(always)]
    pub(super) fn whole_vectors(&self) -> Range<u32> {
        u32::from(self.start != 0)..self.end / Self::KEYS_PER_VECTOR
    }

    /// Returns the number of [chunks](super::chunk), or runs of 32 positions, that cover the row.
    #[allow(
        clippy::manual_div_ceil,
        reason = "the sum cannot overflow, and `div_ceil` takes more instructions"
    )]
    #[inline(always)]
    pub(super) fn chunk_count(&self) -> u32 {
        (self.end + PrefillMemory::KEYS_PER_CHUNK - 1) / PrefillMemory::KEYS_PER_CHUNK
    }

    /// Returns this thread's contiguous range of chunks, for the steps that must process the keys in index
    /// order.
    #[allow(
        clippy::manual_div_ceil,
        reason = "the sum cannot overflow, and `div_ceil` takes more instructions"
    )]
    #[inline(always)]
    pub(super) fn thread_chunks(&self) -> Range<u32> {
        let chunks_per_thread = (self.chunk_count() + THREADS - 1) / THREADS;
        let first = thread::index() * chunks_per_thread;
        first..(first + chunks_per_thread).min(self.chunk_count())
    }

    /// Loads the key at `position`, and returns it in the highest bits of a word.
    #[inline(always)]
    pub(super) fn load_key_bits(&self, position: u32) -> u32 {
        left_aligned_bits(self.keys.load(position.into()))
    }

    /// The number of bits in a 32-bit word that a key does not occupy.
    pub(super) const UNUSED_BITS: u32 = 32 - 8 * K::BYTES;
}

/// Returns the index of this block's row. Blocks take the rows in reverse order, because the last rows of a
/// prefill are the longest and should start first.
#[inline(always)]
pub(super) fn block_row_index(params: &PrefillParams) -> u32 {
    params.call.num_segments - 1 - thread::block_index()
}

/// Returns the offset of the row's first key in the key buffer, and the row's length after it has been
/// [clamped to its valid range](cluster_topk_abi::sanitize). The start and the length are loaded at the same
/// time.
///
/// # Safety
///
/// `params` must describe live device memory, and `row_index` must be less than the number of rows.
#[inline(always)]
unsafe fn load_row_extent(params: &PrefillParams, row_index: u32) -> (u64, u32) {
    let PrefillParams { rows, call, .. } = params;
    // `next_n` consecutive rows share one entry of `lengths`. This row is `length_deficit` keys shorter than
    // that entry.
    let (length_index, length_deficit) = rows.length_index_and_deficit(row_index, call.next_n);
    let (starts, lengths) = (ScalarReader::new(rows.starts), ScalarReader::new(rows.lengths));
    let lengths_are_ends = call.flags.contains(Flags::LENGTHS_ARE_ENDS);
    let row_offset = u64::from(row_index) * call.segment_stride;
    // `has_wide_scalars` means that the starts or the lengths have 64 bits. In the branch for 32 bits,
    // `non_negative_word` turns a negative value into 0.
    let (first, len) = if rows.has_wide_scalars != 0 {
        let [start, len] = load_start_and_len(
            [starts, lengths],
            row_index,
            (length_index, length_deficit),
            lengths_are_ends,
        );
        (row_offset.saturating_add(start), len.min(u32::MAX.into()) as u32)
    } else {
        let length = lengths.load_lower_half_if(length_index, true);
        let start = starts.non_negative_word(starts.load_lower_half_if(row_index, true));
        let keys_before_start = if lengths_are_ends { start } else { 0 };
        let len = lengths
            .non_negative_word(length)
            .saturating_sub(length_deficit)
            .saturating_sub(keys_before_start);
        (row_offset + u64::from(start), len)
    };
    let max_len = call.keys_len.saturating_sub(first).min(call.size.max as u64) as u32;
    (first, len.min(max_len))
}
