//! All that the host can compute for the fast path of the serving kernel.

use super::{
    Flags, IndexMap, KernelParams, RowAssignment, ScalarArray, ScalarForm, ServingPlan, StartMode, ValueKind,
};
use crate::key_order::KeyType;
use crate::sanitize;

/// Rows of adjacent floats at any alignment, with one `k` and without a mask. Their items come in any order,
/// ascending, or sorted by key. The indices may get an offset or pass a page table. Indices and all numbers
/// in device memory have 32 or 64 bits.
///
/// It repeats some of the call's parameters, so that the paths read two or three lines of the constant cache
/// instead of eight. The first 112 bytes, which fill two, are all that a [direct](FastPathFlags::DIRECT) launch
/// needs for a short row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct FastPathParams {
    /// The items of a row. 0 if the call has no such rows; only [`FastPathFlags::ASSIGNED`] counts then.
    pub k: u32,
    /// The most keys of a row.
    pub max_len: u32,
    /// Device address of the lengths; 0 if all rows are full.
    pub lengths: u64,
    /// The yes-or-no part.
    pub flags: FastPathFlags,
    /// The keys of a row that are loaded together with its length: the bound, or none.
    pub early_load_len: u32,
    /// As in [`KernelParams`].
    pub next_n: u32,
    /// 2^31 / `next_n`, rounded up. A division would delay the load of the length.
    pub next_n_reciprocal: u32,
    /// Device address of the keys.
    pub keys: u64,
    /// Keys from a row to the next.
    pub pitch: u64,
    /// Device address of the page table. Without one a row counts as one page, whose entry is its offset:
    /// this is then the address of the offsets, or 0 if the host knows them.
    pub table: u64,
    /// Device address of the indices, or 0.
    pub indices_out: u64,
    /// Items from a row to the next.
    pub out_pitch: u64,
    /// Device address of the raw indices, which have the same pitch, or 0.
    pub raw_indices_out: u64,
    /// Likewise of the selected keys.
    pub keys_out: u64,
    /// Words of the table from a row to the next.
    pub table_pitch: u32,
    /// A page has two to this power of keys.
    pub page_shift: u32,
    /// The lower half of the offset that the host knows.
    pub offset_lo: u32,
    /// A row of fewer items is filled, or their number is written.
    pub fill_or_count_below: u32,
    /// Where the list begins in shared memory.
    pub list_offset: u32,
    /// Where the slots begin.
    pub slots_offset: u32,
    /// Device address of the starts, or 0.
    pub starts: u64,
    /// The keys of the buffer. A row with a start may reach beyond them.
    pub keys_len: u64,
    /// The sign bit if the starts have one.
    pub start_sign_mask: u32,
    /// For the rows that the registers do not hold.
    pub long_rows: LongRowParams,
    /// Device address of the page table's row map, or 0.
    pub row_map: u64,
    /// The sign bit if its numbers have one.
    pub row_map_sign_mask: u32,
    /// The last row of the table.
    pub last_table_row: u32,
    /// The upper half of the offset that the host knows.
    pub offset_hi: u32,
    /// The sign bit if the entries of the table have one.
    pub entry_sign_mask: u32,
}

/// What the fast path for long rows needs of the [`ServingPlan`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct LongRowParams {
    /// The warps that stream. Without any the rows are left to the general path.
    pub streaming_warps: u32,
    /// The candidates that a block has room for while it streams. The rings lie behind them.
    pub candidate_capacity: u32,
    /// The step of the sample of a row that one block streams.
    pub sample_step: u32,
    /// That of a row that several do.
    pub multi_block_sample_step: u32,
    /// A block with up to so many keys orders its items by a bitmap, which takes the place of its rings.
    pub bitmap_capacity: u32,
}

impl LongRowParams {
    /// The most keys of a bitmap: 32 warps add up 128 words each.
    pub const MAX_BITMAP_KEYS: u32 = 32 * 128 * 32;

    /// So many warps of a block read adjacent turns of a split row. The entries of their pages then share a
    /// line of the cache, which the last block would otherwise load for each item.
    pub const WARPS_PER_TEAM: u32 = 4;

    fn from_plan(plan: &ServingPlan) -> Self {
        let candidate_capacity = plan.candidate_capacity();
        let in_no_team = if plan.assignment == RowAssignment::Divided {
            plan.streaming_warps % Self::WARPS_PER_TEAM
        } else {
            0
        };
        // Each word of the bitmap gets a sum, which takes the place of half a candidate.
        let words =
            (plan.streaming_warps * ServingPlan::RING_BYTES / 4).min(2 * candidate_capacity) / 128 * 128;
        Self {
            streaming_warps: plan.streaming_warps - in_no_team,
            candidate_capacity,
            sample_step: plan.sample.step,
            multi_block_sample_step: plan.multi_block_sample.step,
            bitmap_capacity: (32 * words).min(Self::MAX_BITMAP_KEYS),
        }
    }
}

bitflags::bitflags! {
    /// What a call with [`FastPathParams`] has.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[repr(transparent)]
    pub struct FastPathFlags: u32 {
        /// Its keys are `f16`.
        const F16_KEYS = 1 << 0;
        /// It selects the smallest.
        const SMALLEST = 1 << 1;
        /// As in [`Flags`].
        const PREFER_LARGER_INDEX = Flags::PREFER_LARGER_INDEX.bits();
        /// It has a page table.
        const PAGE_TABLE = 1 << 3;
        /// It writes anything else than indices of 32 bits.
        const EXTRA_OUTPUTS = 1 << 4;
        /// Its rows have starts.
        const STARTS = 1 << 5;
        /// Their lengths are [ends](Flags::ENDS).
        const LENGTHS_ARE_ENDS = 1 << 6;
        /// Its page table has a row map.
        const ROW_MAP = 1 << 7;
        /// The keys that a block holds may lie in more pages than it has threads.
        const SMALL_PAGES = 1 << 8;
        /// The rows of a block depend on the lengths: its [`RowAssignment`] is not `ByBlockIndex`.
        const ASSIGNED_BY_LENGTH = 1 << 9;
        /// It has neither that, nor starts, nor a row map: where a row lies follows from the block's number. If it is
        /// [unaligned](Self::UNALIGNED), it has no [`table`](FastPathParams::table) either.
        const DIRECT_ADDRESSING = 1 << 10;
        /// It writes indices of 32 bits.
        const NARROW_INDICES = 1 << 11;
        /// It writes indices of 64 bits.
        const WIDE_INDICES = 1 << 12;
        /// Its indices get an offset or pass a page table.
        const MAPS_INDICES = 1 << 13;
        /// It has lengths of 32 bits in device memory.
        const NARROW_LENGTHS = 1 << 14;
        /// It has lengths of 64 bits.
        const WIDE_LENGTHS = 1 << 15;
        /// Its starts have 64 bits.
        const WIDE_STARTS = 1 << 16;
        /// Its row map has.
        const WIDE_ROW_MAP = 1 << 17;
        /// Its offsets, or the entries of its page table, have.
        const WIDE_ENTRIES = 1 << 18;
        /// A row may begin within a vector of 16 bytes, or the call has [`CUT_VECTORS`](Self::CUT_VECTORS).
        const UNALIGNED = 1 << 19;
        /// The first or the last vector of a row may leave the buffer, so their keys are loaded one by one.
        const PARTIAL_VECTORS = 1 << 20;
        /// It selects the largest, and −∞ is absent.
        const SKIPS_NEG_INFINITY = 1 << 21;
        /// Its items are sorted by key.
        const SORTED = 1 << 22;
        /// It writes keys.
        const WRITE_KEYS = 1 << 23;
        /// It writes raw indices.
        const WRITE_RAW_INDICES = 1 << 24;
        /// Its lengths have a sign. This is the place of that bit.
        const SIGNED_LENGTHS = 1 << 31;
    }
}

impl FastPathParams {
    /// The keys that a thread holds.
    pub const KEYS_PER_THREAD: u32 = 16;
    /// The buckets of the histogram of these.
    pub const BUCKETS: u32 = 1024;
    /// The most keys of the splitter. To rank more would take longer than another pass.
    pub const MAX_RANKED_KEYS: u32 = 256;

    /// Those of a call. It checks nothing: a plan starts on the general path unless the host has found that
    /// the call [has such rows](crate::plan::Problem::supports_fast_path).
    #[must_use]
    pub fn new(call: &KernelParams, plan: &ServingPlan) -> Self {
        let mut has = FastPathFlags::empty();
        has.set(FastPathFlags::ASSIGNED_BY_LENGTH, plan.assignment != RowAssignment::ByBlockIndex);
        if plan.start_mode == StartMode::GeneralPath {
            return Self { flags: has, ..Self::default() };
        }
        let arrays @ FastPathArrays { lengths, starts, row_map, entries } = FastPathArrays::from_call(call);
        let k = sanitize::output_row_len(call, call.k.immediate);
        let options = &call.options;
        let IndexMap { offset, pages } = options.index_map;
        let page_shift = pages.page_size.trailing_zeros().min(31);
        has |= key_flags(call) | output_flags(call) | arrays.flags();
        // Behind a head, a block's keys begin within a page.
        let least_page_shift = Self::KEYS_PER_THREAD.ilog2() + u32::from(may_start_unaligned(call));
        has.set(FastPathFlags::SMALL_PAGES, page_shift < least_page_shift);

        let is_direct = !has
            .intersects(FastPathFlags::ASSIGNED_BY_LENGTH | FastPathFlags::STARTS | FastPathFlags::ROW_MAP)
            && (entries.address == 0 || !has.contains(FastPathFlags::UNALIGNED));
        has.set(FastPathFlags::DIRECT_ADDRESSING, is_direct && k > 0);

        let filled = if call.flags.contains(Flags::FILL) { options.fill_len.max(k.into()) } else { 0 };
        let max_len = call.size.max as u32;
        let entries_of_row = match pages.page_size {
            0 => (offset.form == ScalarForm::DeferredSequence).into(),
            _ => pages.rows.pitch as u32,
        };
        Self {
            k,
            max_len,
            lengths: lengths.address,
            flags: has,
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
            table_pitch: entries_of_row << entries.word_shift,
            page_shift,
            offset_lo: entries.immediate as u32,
            fill_or_count_below: if options.item_counts == 0 {
                filled.min(u32::MAX.into()) as u32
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

    /// The same rows, which have no starts. The compiler then knows that.
    #[must_use]
    #[inline(always)]
    pub fn without_starts(self) -> Self {
        let has = self
            .flags
            .difference(FastPathFlags::STARTS | FastPathFlags::WIDE_STARTS | FastPathFlags::LENGTHS_ARE_ENDS);
        Self { flags: has, starts: 0, start_sign_mask: 0, ..self }
    }

    /// The lengths, or the ends.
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

    /// The starts.
    #[must_use]
    #[inline(always)]
    pub const fn starts(&self) -> ScalarArray {
        let word_shift = self.word_shift(FastPathFlags::WIDE_STARTS);
        ScalarArray { address: self.starts, immediate: 0, word_shift, sign_mask: self.start_sign_mask }
    }

    /// The row map of the page table.
    #[must_use]
    #[inline(always)]
    pub const fn row_map(&self) -> ScalarArray {
        let word_shift = self.word_shift(FastPathFlags::WIDE_ROW_MAP);
        ScalarArray { address: self.row_map, immediate: 0, word_shift, sign_mask: self.row_map_sign_mask }
    }

    /// The entries of the [`table`](Self::table).
    #[must_use]
    #[inline(always)]
    pub const fn table_entries(&self) -> ScalarArray {
        let immediate = (self.offset_hi as u64) << 32 | self.offset_lo as u64;
        let word_shift = self.word_shift(FastPathFlags::WIDE_ENTRIES);
        ScalarArray { address: self.table, immediate, word_shift, sign_mask: self.entry_sign_mask }
    }

    #[inline(always)]
    const fn word_shift(&self, wide: FastPathFlags) -> u32 {
        self.flags.contains(wide) as u32
    }

    /// Which of the lengths row `number` has, and by how many keys it is shorter than that.
    #[must_use]
    #[inline(always)]
    pub const fn length_index_and_deficit(&self, number: u32) -> (u32, u32) {
        let shared = (((number << 1) as u64 * self.next_n_reciprocal as u64) >> 32) as u32;
        (shared, (shared + 1) * self.next_n - 1 - number)
    }
}

/// The numbers of a call that may lie in device memory.
#[derive(Clone, Copy)]
struct FastPathArrays {
    lengths: ScalarArray,
    starts: ScalarArray,
    row_map: ScalarArray,
    /// Those of the page table, or else the offsets.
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

    fn flags(self) -> FastPathFlags {
        let Self { lengths, starts, row_map, entries } = self;
        let mut has = FastPathFlags::empty();
        has.set(FastPathFlags::NARROW_LENGTHS, lengths.address != 0 && !lengths.is_wide());
        has.set(FastPathFlags::WIDE_LENGTHS, lengths.is_wide());
        has.set(FastPathFlags::SIGNED_LENGTHS, lengths.sign_mask != 0);
        has.set(FastPathFlags::STARTS, starts.address != 0);
        has.set(FastPathFlags::WIDE_STARTS, starts.is_wide());
        has.set(FastPathFlags::ROW_MAP, row_map.address != 0);
        has.set(FastPathFlags::WIDE_ROW_MAP, row_map.is_wide());
        has.set(FastPathFlags::WIDE_ENTRIES, entries.is_wide());
        has
    }
}

/// Where the keys lie, and how they compare.
fn key_flags(call: &KernelParams) -> FastPathFlags {
    let mut has = FastPathFlags::empty();
    has.set(FastPathFlags::F16_KEYS, call.key_type == KeyType::F16);
    has.set(FastPathFlags::SMALLEST, !call.flags.contains(Flags::LARGEST));
    has.set(FastPathFlags::PREFER_LARGER_INDEX, call.flags.contains(Flags::PREFER_LARGER_INDEX));
    has.set(FastPathFlags::SKIPS_NEG_INFINITY, call.options.rewrite.skipped_key != 0);
    has.set(FastPathFlags::LENGTHS_ARE_ENDS, call.flags.contains(Flags::LENGTHS_ARE_ENDS));
    has.set(FastPathFlags::PARTIAL_VECTORS, may_have_partial_vectors(call));
    has.set(FastPathFlags::UNALIGNED, may_start_unaligned(call) || may_have_partial_vectors(call));
    has
}

/// What is written, and in which order.
fn output_flags(call: &KernelParams) -> FastPathFlags {
    let options = &call.options;
    let mut has = FastPathFlags::empty();
    has.set(
        FastPathFlags::NARROW_INDICES,
        matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32),
    );
    has.set(FastPathFlags::WIDE_INDICES, call.value_kind == ValueKind::IndexI64);
    has.set(FastPathFlags::MAPS_INDICES, !options.index_map.is_identity());
    has.set(FastPathFlags::PAGE_TABLE, options.index_map.pages.page_size != 0);
    has.set(FastPathFlags::WRITE_KEYS, call.flags.contains(Flags::WRITE_KEYS));
    has.set(FastPathFlags::WRITE_RAW_INDICES, options.raw_indices != 0);
    let others = FastPathFlags::WRITE_KEYS | FastPathFlags::WRITE_RAW_INDICES;
    has.set(
        FastPathFlags::EXTRA_OUTPUTS,
        has.intersects(others) || !has.contains(FastPathFlags::NARROW_INDICES),
    );
    has.set(FastPathFlags::SORTED, call.flags.contains(Flags::SORTED));
    has
}

fn has_starts(call: &KernelParams) -> bool {
    call.offsets.form != ScalarForm::Immediate
}

/// The element behind the last row, if that is full and has no start.
fn end_of_last_row(call: &KernelParams) -> u64 {
    let last_row = call.segment_stride.saturating_mul(call.num_segments.saturating_sub(1).into());
    last_row.saturating_add(call.size.max as u64)
}

fn keys_per_vector(call: &KernelParams) -> u64 {
    16 / u64::from(call.key_type.width().bytes())
}

/// Whether a row may begin within a vector.
fn may_start_unaligned(call: &KernelParams) -> bool {
    let is_pitch_whole = call.num_segments <= 1 || call.segment_stride.is_multiple_of(keys_per_vector(call));
    has_starts(call) || !is_pitch_whole || !call.keys_in.is_multiple_of(16)
}

/// Whether a row may have a key in a vector that lies only partly within the buffer.
fn may_have_partial_vectors(call: &KernelParams) -> bool {
    let reached = if has_starts(call) { call.keys_len } else { end_of_last_row(call) };
    !call.keys_in.is_multiple_of(16) || reached > call.keys_len - call.keys_len % keys_per_vector(call)
}
