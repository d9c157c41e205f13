//! The values that the host precomputes for the fast path of the serving kernel.
//!
//! A *short* row fits in the registers of its block or cluster. A *long* row does not, so it is *streamed*:
//! each warp reads one *chunk* at a time into its *ring*, a double buffer in shared memory, and keeps only
//! the candidates. A *split* row is a long row that several blocks of a [divided](RowAssignment::Divided)
//! launch share.

use super::{
    Flags, IndexMap, KernelParams, RowAssignment, ScalarArray, ScalarForm, ServingPlan, StartMode, ValueKind,
};
use crate::key_order::KeyType;
use crate::sanitize;

/// Parameters of the serving kernel's fast path.
///
/// The fast path supports rows of contiguous floats with any alignment, one `k` for all rows that the host
/// knows, and no mask. The output may be unsorted, in index order, or sorted by key. Indices may get an
/// offset, or be translated by a page table. The output indices and all integer arrays in device memory must
/// have 32 or 64 bits.
///
/// Some fields duplicate [`KernelParams`], so that the fast path reads two or three lines of the constant
/// cache instead of eight. The order of the fields matters: with
/// [direct addressing](FastPathFlags::DIRECT_ADDRESSING), a short row with 32-bit indices needs only the
/// first 112 bytes, which take two lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct FastPathParams {
    /// Maximum number of items per output row; a row with fewer keys yields fewer. It is 0 if the launch
    /// skips the fast path. In that case, the only valid part of this struct is the flag
    /// [`FastPathFlags::ASSIGNED_BY_LENGTH`].
    pub k: u32,
    /// Upper bound on the number of keys in a row.
    pub max_len: u32,
    /// Device address of the rows' lengths; 0 if every row has `max_len` keys.
    pub lengths: u64,
    /// The boolean properties of the call.
    pub flags: FastPathFlags,
    /// Number of keys that are loaded before the row's length is known: either `max_len` or 0.
    pub early_load_len: u32,
    /// Number of consecutive rows that share one length. See [`KernelParams::next_n`].
    pub next_n: u32,
    /// 2^31 / `next_n`, rounded up. The kernel multiplies by this reciprocal, because a division would delay
    /// the load of the row's length.
    pub next_n_reciprocal: u32,
    /// Device address of the keys.
    pub keys: u64,
    /// Distance between consecutive rows of keys, in elements.
    pub pitch: u64,
    /// Device address of the page table.
    ///
    /// Without a page table, each row is treated as a single page whose entry is the row's index offset. This
    /// field is then the address of the offsets, or 0 if the offset is an immediate.
    pub table: u64,
    /// Device address of the output indices, or 0 if they are not written.
    pub indices_out: u64,
    /// Distance between consecutive rows of each output, in elements.
    pub out_pitch: u64,
    /// Device address of the output for the indices without the offset or the page table applied, or 0 if
    /// they are not written.
    pub raw_indices_out: u64,
    /// Device address of the output keys, or 0 if they are not written.
    pub keys_out: u64,
    /// Distance between consecutive rows of [`table`](Self::table), in 32-bit words.
    pub table_pitch: u32,
    /// Log2 of the number of keys per page; 31 without a page table.
    pub page_shift: u32,
    /// The low 32 bits of the index offset, if that offset is an immediate.
    pub offset_lo: u32,
    /// A row with fewer items than this needs a final step, which pads the row and writes its item count. It
    /// is `u32::MAX` if the call outputs item counts, because every row then needs that step.
    pub fill_or_count_below: u32,
    /// Offset of the list of selected items in shared memory, in bytes.
    pub list_offset: u32,
    /// Offset of the [slots](ServingPlan::slot_capacity) in shared memory, in bytes.
    pub slots_offset: u32,
    /// Device address of the *starts*, which give the offset of each segment within its row; 0 if there are
    /// none.
    pub starts: u64,
    /// Number of keys in the key buffer. The kernel needs this length because a segment with a large start
    /// could extend past the end of the buffer.
    pub keys_len: u64,
    /// `1 << 31` if the starts are signed, otherwise 0.
    pub start_sign_mask: u32,
    /// The settings for rows that do not fit in registers.
    pub long_rows: LongRowParams,
    /// Device address of the *row map*, which gives the page table row of each segment; 0 if there is none.
    pub row_map: u64,
    /// `1 << 31` if the elements of the row map are signed, otherwise 0.
    pub row_map_sign_mask: u32,
    /// Index of the last row of the page table.
    pub last_table_row: u32,
    /// The high 32 bits of the index offset, if that offset is an immediate.
    pub offset_hi: u32,
    /// `1 << 31` if the entries of [`table`](Self::table) are signed, otherwise 0.
    pub entry_sign_mask: u32,
}

/// The values from the [`ServingPlan`] that the fast path needs for rows which do not fit in registers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct LongRowParams {
    /// Number of warps that stream keys. If it is 0, long rows are left to the general path.
    pub streaming_warps: u32,
    /// Maximum number of candidates that a block can store while it streams. The warps' rings follow the
    /// candidates in shared memory.
    pub candidate_capacity: u32,
    /// If a single block streams a row, the sample takes one in every `sample_step` keys.
    pub sample_step: u32,
    /// If several blocks stream a row, the sample takes one in every `multi_block_sample_step` keys.
    pub multi_block_sample_step: u32,
    /// A block with up to this many keys puts its items in index order by setting their bits in a bitmap. The
    /// bitmap reuses the memory of the rings.
    pub bitmap_capacity: u32,
}

impl LongRowParams {
    /// Maximum number of keys in the bitmap. The prefix sums of its bit counts are computed by 32 warps, each
    /// of which handles 128 words of 32 bits.
    pub const MAX_BITMAP_KEYS: u32 = 32 * 128 * 32;

    /// Number of warps in a *team*: the warps of a block that read adjacent chunks of a split row. The page
    /// table entries for adjacent chunks share a cache line. Without teams, the block that writes the row's
    /// output would load a separate line for each item.
    pub const WARPS_PER_TEAM: u32 = 4;

    fn from_plan(plan: &ServingPlan) -> Self {
        let candidate_capacity = plan.candidate_capacity();
        // In a divided launch, only whole teams stream.
        let leftover_warps = if plan.assignment == RowAssignment::Divided {
            plan.streaming_warps % Self::WARPS_PER_TEAM
        } else {
            0
        };
        // The bitmap must fit in the rings. Each word of the bitmap also needs a 4-byte prefix sum, and these
        // sums must fit in the candidates' 8-byte slots. The size is rounded down to a multiple of 128 words,
        // the number that one warp sums.
        let bitmap_words =
            (plan.streaming_warps * ServingPlan::RING_BYTES / 4).min(2 * candidate_capacity) / 128 * 128;
        Self {
            streaming_warps: plan.streaming_warps - leftover_warps,
            candidate_capacity,
            sample_step: plan.sample.step,
            multi_block_sample_step: plan.multi_block_sample.step,
            bitmap_capacity: (32 * bitmap_words).min(Self::MAX_BITMAP_KEYS),
        }
    }
}

bitflags::bitflags! {
    /// The boolean properties of a call on the serving kernel's fast path.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[repr(transparent)]
    pub struct FastPathFlags: u32 {
        /// The keys are `f16`.
        const F16_KEYS = 1 << 0;
        /// The smallest keys are selected.
        const SMALLEST = 1 << 1;
        /// Ties go to the larger index. It is the same bit as in [`Flags`], because the kernel reinterprets
        /// these flags as `Flags` to read it.
        const PREFER_LARGER_INDEX = Flags::PREFER_LARGER_INDEX.bits();
        /// The indices are translated by a page table.
        const PAGE_TABLE = 1 << 3;
        /// The outputs are anything other than one array of 32-bit indices: the call also writes keys or raw
        /// indices, or it has no 32-bit indices.
        const EXTRA_OUTPUTS = 1 << 4;
        /// The rows have [starts](FastPathParams::starts()) in device memory.
        const STARTS = 1 << 5;
        /// The lengths are end positions. See [`Flags::LENGTHS_ARE_ENDS`].
        const LENGTHS_ARE_ENDS = 1 << 6;
        /// The page table has a [row map](FastPathParams::row_map()).
        const ROW_MAP = 1 << 7;
        /// The pages are so small that the keys in a block's registers may span more pages than the block has
        /// threads.
        const SMALL_PAGES = 1 << 8;
        /// The rows that a block handles depend on their lengths: the [`RowAssignment`] is not
        /// `ByBlockIndex`.
        const ASSIGNED_BY_LENGTH = 1 << 9;
        /// The address of a row follows from the block index alone, because `ASSIGNED_BY_LENGTH`, `STARTS`
        /// and `ROW_MAP` are all clear. The flag is clear nonetheless if `k` is 0, or if the rows are
        /// [`UNALIGNED`](Self::UNALIGNED) and the call has a page table or index offsets in device memory.
        const DIRECT_ADDRESSING = 1 << 10;
        /// The output indices have 32 bits.
        const NARROW_INDICES = 1 << 11;
        /// The output indices have 64 bits.
        const WIDE_INDICES = 1 << 12;
        /// The indices get an offset, or are translated by a page table.
        const MAPS_INDICES = 1 << 13;
        /// The lengths are 32-bit integers in device memory.
        const NARROW_LENGTHS = 1 << 14;
        /// The lengths are 64-bit integers in device memory.
        const WIDE_LENGTHS = 1 << 15;
        /// The starts have 64 bits.
        const WIDE_STARTS = 1 << 16;
        /// The elements of the row map have 64 bits.
        const WIDE_ROW_MAP = 1 << 17;
        /// The entries of the page table, or the index offsets, have 64 bits.
        const WIDE_ENTRIES = 1 << 18;
        /// A row may start at an address that is not a multiple of 16 bytes, or
        /// [`PARTIAL_VECTORS`](Self::PARTIAL_VECTORS) is set.
        const UNALIGNED = 1 << 19;
        /// The first or last 16-byte vector of a row may extend outside the key buffer, so the keys of those
        /// vectors are loaded one by one.
        const PARTIAL_VECTORS = 1 << 20;
        /// The largest keys are selected, and keys equal to −∞ are never selected.
        const SKIPS_NEG_INFINITY = 1 << 21;
        /// The output is sorted by key.
        const SORTED = 1 << 22;
        /// The selected keys are written.
        const WRITE_KEYS = 1 << 23;
        /// The indices are also written without the offset or the page table applied.
        const WRITE_RAW_INDICES = 1 << 24;
        /// The lengths are signed. This flag is bit 31, so that it can be used directly as their sign mask.
        const SIGNED_LENGTHS = 1 << 31;
    }
}

impl FastPathParams {
    /// Number of keys of a short row that each thread holds in registers.
    pub const KEYS_PER_THREAD: u32 = 16;
    /// Number of histogram buckets for a short row.
    pub const BUCKETS: u32 = 1024;
    /// Maximum number of keys in the k-th key's bucket that are *ranked*, which means ordered by comparing
    /// them with each other. Ranking more keys would take longer than another histogram pass.
    pub const MAX_RANKED_KEYS: u32 = 256;

    /// Returns the fast path's parameters for `call`.
    ///
    /// This function does not validate the call. The planner chooses [`StartMode::GeneralPath`] unless the
    /// host has found that [the fast path supports the call](crate::plan::Problem::supports_fast_path).
    #[must_use]
    pub fn new(call: &KernelParams, plan: &ServingPlan) -> Self {
        let mut flags = FastPathFlags::empty();
        flags.set(FastPathFlags::ASSIGNED_BY_LENGTH, plan.assignment != RowAssignment::ByBlockIndex);
        if plan.start_mode == StartMode::GeneralPath {
            return Self { flags, ..Self::default() };
        }
        let arrays @ FastPathArrays { lengths, starts, row_map, entries } = FastPathArrays::from_call(call);
        let k = sanitize::output_row_len(call, call.k.immediate);
        let options = &call.options;
        let IndexMap { offset, pages } = options.index_map;
        // A page size of 0, which means that there is no page table, gives 31.
        let page_shift = pages.page_size.trailing_zeros().min(31);
        flags |= key_flags(call) | output_flags(call) | arrays.flags();
        // A block loads one page table entry per thread, so a page must have at least `KEYS_PER_THREAD` keys.
        // In an unaligned row, a block's keys may start in the middle of a page and span one page more, so
        // the pages must be twice as large.
        let min_page_shift = Self::KEYS_PER_THREAD.ilog2() + u32::from(may_start_unaligned(call));
        flags.set(FastPathFlags::SMALL_PAGES, page_shift < min_page_shift);

        let is_direct = !flags
            .intersects(FastPathFlags::ASSIGNED_BY_LENGTH | FastPathFlags::STARTS | FastPathFlags::ROW_MAP)
            && (entries.address == 0 || !flags.contains(FastPathFlags::UNALIGNED));
        flags.set(FastPathFlags::DIRECT_ADDRESSING, is_direct && k > 0);

        let fill_len = if call.flags.contains(Flags::FILL) { options.fill_len.max(k.into()) } else { 0 };
        let max_len = call.size.max as u32;
        // Without a page table, a row has one entry of its own if each row has its own offset. Otherwise the
        // pitch is 0, so that all rows share one offset.
        let entries_per_row = match pages.page_size {
            0 => (offset.form == ScalarForm::DeferredSequence).into(),
            _ => pages.rows.pitch as u32,
        };
        Self {
            k,
            max_len,
            lengths: lengths.address,
            flags,
            early_load_len: if plan.start_mode == StartMode::LoadEarly && is_direct { max_len } else { 0 },
            next_n: call.next_n,
            next_n_reciprocal: (1u32 << 31).div_ceil(call.next_n.max(1)),
            keys: call.keys_in,
            pitch: call.segment_stride,
            table: entries.address,
            indices_out: call.values_out,
            out_pitch: call.output_pitch,
            raw_indices_out: options.raw_indices,
            keys_out: call.keys_out,
            table_pitch: entries_per_row << entries.word_shift,
            page_shift,
            offset_lo: entries.immediate as u32,
            fill_or_count_below: if options.item_counts == 0 {
                fill_len.min(u32::MAX.into()) as u32
            } else {
                u32::MAX
            },
            list_offset: plan.memory.list,
            slots_offset: plan.memory.slots,
            starts: starts.address,
            keys_len: call.keys_len,
            start_sign_mask: starts.sign_mask,
            long_rows: LongRowParams::from_plan(plan),
            row_map: row_map.address,
            row_map_sign_mask: row_map.sign_mask,
            last_table_row: pages.rows.count.saturating_sub(1).min(u32::MAX.into()) as u32,
            offset_hi: (entries.immediate >> 32) as u32,
            entry_sign_mask: entries.sign_mask,
        }
    }

    /// Returns a copy with all fields for starts cleared. A kernel calls this where it knows that there are
    /// no starts, so that the compiler can remove the code that handles them.
    #[must_use]
    #[inline(always)]
    pub fn without_starts(self) -> Self {
        let flags = self
            .flags
            .difference(FastPathFlags::STARTS | FastPathFlags::WIDE_STARTS | FastPathFlags::LENGTHS_ARE_ENDS);
        Self { flags, starts: 0, start_sign_mask: 0, ..self }
    }

    /// Returns the lengths of the rows, which are end positions if [`FastPathFlags::LENGTHS_ARE_ENDS`] is
    /// set.
    #[must_use]
    #[inline(always)]
    pub const fn lengths(&self) -> ScalarArray {
        let sign_mask = self.flags.intersection(FastPathFlags::SIGNED_LENGTHS).bits();
        let immediate = if self.lengths == 0 { self.max_len as u64 } else { 0 };
        ScalarArray {
            address: self.lengths,
            immediate,
            word_shift: self.word_shift(FastPathFlags::WIDE_LENGTHS),
            sign_mask,
        }
    }

    /// Returns the starts, which give the offset of each segment within its row.
    #[must_use]
    #[inline(always)]
    pub const fn starts(&self) -> ScalarArray {
        let word_shift = self.word_shift(FastPathFlags::WIDE_STARTS);
        ScalarArray { address: self.starts, immediate: 0, word_shift, sign_mask: self.start_sign_mask }
    }

    /// Returns the row map, which gives the page table row of each segment.
    #[must_use]
    #[inline(always)]
    pub const fn row_map(&self) -> ScalarArray {
        let word_shift = self.word_shift(FastPathFlags::WIDE_ROW_MAP);
        ScalarArray { address: self.row_map, immediate: 0, word_shift, sign_mask: self.row_map_sign_mask }
    }

    /// Returns the entries of the [`table`](Self::table): page numbers, or index offsets if there is no page
    /// table.
    #[must_use]
    #[inline(always)]
    pub const fn table_entries(&self) -> ScalarArray {
        let immediate = (self.offset_hi as u64) << 32 | self.offset_lo as u64;
        let word_shift = self.word_shift(FastPathFlags::WIDE_ENTRIES);
        ScalarArray { address: self.table, immediate, word_shift, sign_mask: self.entry_sign_mask }
    }

    /// Returns the [`ScalarArray::word_shift`] of an array that has 64-bit elements if `wide_flag` is set.
    #[inline(always)]
    const fn word_shift(&self, wide_flag: FastPathFlags) -> u32 {
        self.flags.contains(wide_flag) as u32
    }

    /// Returns which element of the lengths applies to `row`, and the row's *deficit*: the number of keys by
    /// which the row is shorter than that length. See [`KernelParams::next_n`].
    #[must_use]
    #[inline(always)]
    pub const fn length_index_and_deficit(&self, row: u32) -> (u32, u32) {
        // This is `row / next_n`, computed as `row * next_n_reciprocal / 2^31`. Doubling `row` makes the
        // quotient the high word of the product. It is exact because the host limits the number of rows times
        // `next_n` to 2^31.
        let length_index = (((row << 1) as u64 * self.next_n_reciprocal as u64) >> 32) as u32;
        (length_index, (length_index + 1) * self.next_n - 1 - row)
    }
}

/// The integer arguments of a call that may be stored in device memory.
#[derive(Clone, Copy)]
struct FastPathArrays {
    lengths: ScalarArray,
    starts: ScalarArray,
    row_map: ScalarArray,
    /// The entries of the page table, or the index offsets if there is no page table.
    entries: ScalarArray,
}

impl FastPathArrays {
    fn from_call(call: &KernelParams) -> Self {
        let IndexMap { offset, pages } = &call.options.index_map;
        Self {
            lengths: ScalarArray::from_source(&call.size),
            starts: ScalarArray::from_source(&call.offsets),
            row_map: ScalarArray::from_source(&pages.rows.row_map),
            entries: match pages.page_size {
                0 => ScalarArray::from_source(offset),
                _ => ScalarArray::from_address(pages.address, pages.entry_type),
            },
        }
    }

    /// Returns the flags that say which arrays are present, and which types they have.
    fn flags(self) -> FastPathFlags {
        let Self { lengths, starts, row_map, entries } = self;
        let mut flags = FastPathFlags::empty();
        flags.set(FastPathFlags::NARROW_LENGTHS, lengths.address != 0 && !lengths.is_wide());
        flags.set(FastPathFlags::WIDE_LENGTHS, lengths.is_wide());
        flags.set(FastPathFlags::SIGNED_LENGTHS, lengths.sign_mask != 0);
        flags.set(FastPathFlags::STARTS, starts.address != 0);
        flags.set(FastPathFlags::WIDE_STARTS, starts.is_wide());
        flags.set(FastPathFlags::ROW_MAP, row_map.address != 0);
        flags.set(FastPathFlags::WIDE_ROW_MAP, row_map.is_wide());
        flags.set(FastPathFlags::WIDE_ENTRIES, entries.is_wide());
        flags
    }
}

/// Returns the flags that describe the layout of the keys and their order.
fn key_flags(call: &KernelParams) -> FastPathFlags {
    let mut flags = FastPathFlags::empty();
    flags.set(FastPathFlags::F16_KEYS, call.key_type == KeyType::F16);
    flags.set(FastPathFlags::SMALLEST, !call.flags.contains(Flags::LARGEST));
    flags.set(FastPathFlags::PREFER_LARGER_INDEX, call.flags.contains(Flags::PREFER_LARGER_INDEX));
    flags.set(FastPathFlags::SKIPS_NEG_INFINITY, call.options.rewrite.skipped_key != 0);
    flags.set(FastPathFlags::LENGTHS_ARE_ENDS, call.flags.contains(Flags::LENGTHS_ARE_ENDS));
    flags.set(FastPathFlags::PARTIAL_VECTORS, may_have_partial_vectors(call));
    flags.set(FastPathFlags::UNALIGNED, may_start_unaligned(call) || may_have_partial_vectors(call));
    flags
}

/// Returns the flags that describe which outputs are written, and in which order.
fn output_flags(call: &KernelParams) -> FastPathFlags {
    let options = &call.options;
    let mut flags = FastPathFlags::empty();
    flags.set(
        FastPathFlags::NARROW_INDICES,
        matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32),
    );
    flags.set(FastPathFlags::WIDE_INDICES, call.value_kind == ValueKind::IndexI64);
    flags.set(FastPathFlags::MAPS_INDICES, !options.index_map.is_identity());
    flags.set(FastPathFlags::PAGE_TABLE, options.index_map.pages.page_size != 0);
    flags.set(FastPathFlags::WRITE_KEYS, call.flags.contains(Flags::WRITE_KEYS));
    flags.set(FastPathFlags::WRITE_RAW_INDICES, options.raw_indices != 0);
    let extra_outputs = FastPathFlags::WRITE_KEYS | FastPathFlags::WRITE_RAW_INDICES;
    flags.set(
        FastPathFlags::EXTRA_OUTPUTS,
        flags.intersects(extra_outputs) || !flags.contains(FastPathFlags::NARROW_INDICES),
    );
    flags.set(FastPathFlags::SORTED, call.flags.contains(Flags::SORTED));
    flags
}

fn has_starts(call: &KernelParams) -> bool {
    call.offsets.form != ScalarForm::Immediate
}

/// Returns the offset just past the last row, in keys, assuming that the row has the maximum length and
/// that there are no starts.
fn end_of_last_row(call: &KernelParams) -> u64 {
    let last_row_offset = call.segment_stride.saturating_mul(call.num_segments.saturating_sub(1).into());
    last_row_offset.saturating_add(call.size.max as u64)
}

fn keys_per_vector(call: &KernelParams) -> u64 {
    16 / u64::from(call.key_type.width().bytes())
}

/// Returns whether a row may start at an address that is not a multiple of 16 bytes.
fn may_start_unaligned(call: &KernelParams) -> bool {
    let is_pitch_aligned =
        call.num_segments <= 1 || call.segment_stride.is_multiple_of(keys_per_vector(call));
    has_starts(call) || !is_pitch_aligned || !call.keys_in.is_multiple_of(16)
}

/// Returns whether a row may have a key in a 16-byte vector that is only partly inside the key buffer.
fn may_have_partial_vectors(call: &KernelParams) -> bool {
    let max_end = if has_starts(call) { call.keys_len } else { end_of_last_row(call) };
    !call.keys_in.is_multiple_of(16) || max_end > call.keys_len - call.keys_len % keys_per_vector(call)
}
