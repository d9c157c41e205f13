//! All that the host can compute for the fast path of the serving kernel.

use super::{
    Assignment, Flags, IndexMap, KernelParams, NumberArray, ScalarForm, ServingPlan, Start, ValueKind,
};
use crate::key_order::KeyType;
use crate::sanitize;

/// Rows of adjacent floats at any alignment, with one `k` and without a mask. Their items come in any order,
/// ascending, or sorted by key. The indices may get an offset or pass a page table. Indices and all numbers
/// in device memory have 32 or 64 bits.
///
/// It repeats some of the call's parameters, so that the paths read two or three lines of the constant cache
/// instead of eight. The first 112 bytes, which fill two, are all that a [direct](FastFlags::DIRECT) launch
/// needs for a short row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct FastRows {
    /// The items of a row. 0 if the call has no such rows; only [`FastFlags::ASSIGNED`] counts then.
    pub k: u32,
    /// The most keys of a row.
    pub bound: u32,
    /// Device address of the lengths; 0 if all rows are full.
    pub lengths: u64,
    /// The yes-or-no part.
    pub has: FastFlags,
    /// The keys of a row that are loaded together with its length: the bound, or none.
    pub early_len: u32,
    /// As in [`KernelParams`].
    pub next_n: u32,
    /// 2^31 / `next_n`, rounded up. A division would delay the load of the length.
    pub reciprocal: u32,
    /// Device address of the keys.
    pub keys: u64,
    /// Keys from a row to the next.
    pub pitch: u64,
    /// Device address of the page table. Without one a row counts as one page, whose entry is its offset:
    /// this is then the address of the offsets, or 0 if the host knows them.
    pub table: u64,
    /// Device address of the indices, or 0.
    pub out: u64,
    /// Items from a row to the next.
    pub out_pitch: u64,
    /// Device address of the raw indices, which have the same pitch, or 0.
    pub raw_out: u64,
    /// Likewise of the selected keys.
    pub keys_out: u64,
    /// Words of the table from a row to the next.
    pub table_pitch: u32,
    /// A page has two to this power of keys.
    pub page_shift: u32,
    /// The lower half of the offset that the host knows.
    pub offset: u32,
    /// A row of fewer items is filled, or their number is written.
    pub finished_below: u32,
    /// Where the list begins in shared memory.
    pub list: u32,
    /// Where the slots begin.
    pub slots: u32,
    /// Device address of the starts, or 0.
    pub starts: u64,
    /// The keys of the buffer. A row with a start may reach beyond them.
    pub keys_len: u64,
    /// The sign bit if the starts have one.
    pub negative_start: u32,
    /// For the rows that the registers do not hold.
    pub long: LongRows,
    /// Device address of the page table's row map, or 0.
    pub row_map: u64,
    /// The sign bit if its numbers have one.
    pub negative_row: u32,
    /// The last row of the table.
    pub last_row: u32,
    /// The upper half of the offset that the host knows.
    pub upper_offset: u32,
    /// The sign bit if the entries of the table have one.
    pub negative_entry: u32,
}

/// What the fast path for long rows needs of the [`ServingPlan`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct LongRows {
    /// The warps that stream. Without any the rows are left to the general path.
    pub readers: u32,
    /// The candidates that a block has room for while it streams. The rings lie behind them.
    pub room: u32,
    /// The step of the sample of a row that one block streams.
    pub step: u32,
    /// That of a row that several do.
    pub shared_step: u32,
    /// A block with up to so many keys orders its items by a bitmap, which takes the place of its rings.
    pub bitmap_keys: u32,
}

impl LongRows {
    /// The most keys of a bitmap: 32 warps add up 128 words each.
    pub const MAX_BITMAP_KEYS: u32 = 32 * 128 * 32;

    /// So many warps of a block read adjacent turns of a split row. The entries of their pages then share a
    /// line of the cache, which the last block would otherwise load for each item.
    pub const TEAM: u32 = 4;

    fn of(plan: &ServingPlan) -> Self {
        let room = plan.candidates();
        let in_no_team = if plan.assignment == Assignment::Divided { plan.readers % Self::TEAM } else { 0 };
        // Each word of the bitmap gets a sum, which takes the place of half a candidate.
        let words = (plan.readers * ServingPlan::RING_BYTES / 4).min(2 * room) / 128 * 128;
        Self {
            readers: plan.readers - in_no_team,
            room,
            step: plan.sample.step,
            shared_step: plan.shared_sample.step,
            bitmap_keys: (32 * words).min(Self::MAX_BITMAP_KEYS),
        }
    }
}

bitflags::bitflags! {
    /// What a call with [`FastRows`] has.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[repr(transparent)]
    pub struct FastFlags: u32 {
        /// Its keys are `f16`.
        const HALVES = 1 << 0;
        /// It selects the smallest.
        const SMALLEST = 1 << 1;
        /// As in [`Flags`].
        const PREFER_LARGER_INDEX = Flags::PREFER_LARGER_INDEX.bits();
        /// It has a page table.
        const PAGES = 1 << 3;
        /// It writes anything else than indices of 32 bits.
        const MORE_OUTPUTS = 1 << 4;
        /// Its rows have starts.
        const STARTS = 1 << 5;
        /// Their lengths are [ends](Flags::ENDS).
        const ENDS = 1 << 6;
        /// Its page table has a row map.
        const ROW_MAP = 1 << 7;
        /// The keys that a block holds may lie in more pages than it has threads.
        const SMALL_PAGES = 1 << 8;
        /// The rows of a block depend on the lengths: its [`Assignment`] is not `Own`.
        const ASSIGNED = 1 << 9;
        /// It has neither that, nor starts, nor a row map: where a row lies follows from the block's number. If it is
        /// [unaligned](Self::UNALIGNED), it has no [`table`](FastRows::table) either.
        const DIRECT = 1 << 10;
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
        const CUT_VECTORS = 1 << 20;
        /// It selects the largest, and −∞ is absent.
        const SKIPS_WORST = 1 << 21;
        /// Its items are sorted by key.
        const SORTED = 1 << 22;
        /// It writes keys.
        const KEYS = 1 << 23;
        /// It writes raw indices.
        const RAW_INDICES = 1 << 24;
        /// Its lengths have a sign. This is the place of that bit.
        const SIGNED_LENGTHS = 1 << 31;
    }
}

impl FastRows {
    /// The keys that a thread holds.
    pub const KEYS_OF_THREAD: u32 = 16;
    /// The buckets of the histogram of these.
    pub const BUCKETS: u32 = 1024;
    /// The most keys of the splitter. To rank more would take longer than another pass.
    pub const RANKED: u32 = 256;

    /// Those of a call. It checks nothing: a plan starts on the general path unless the host has found that
    /// the call [has such rows](crate::plan::Demand::has_fast_rows).
    #[must_use]
    pub fn of(call: &KernelParams, plan: &ServingPlan) -> Self {
        let mut has = FastFlags::empty();
        has.set(FastFlags::ASSIGNED, plan.assignment != Assignment::Own);
        if plan.start == Start::General {
            return Self { has, ..Self::default() };
        }
        let arrays @ Arrays { lengths, starts, row_map, entries } = Arrays::of(call);
        let k = sanitize::row_len(call, call.k.immediate);
        let options = &call.options;
        let IndexMap { offset, pages } = options.map;
        let page_shift = pages.page_size.trailing_zeros().min(31);
        has |= flags_of_keys(call) | flags_of_outputs(call) | arrays.flags();
        // Behind a head, a block's keys begin within a page.
        let least_page_shift = Self::KEYS_OF_THREAD.ilog2() + u32::from(may_have_heads(call));
        has.set(FastFlags::SMALL_PAGES, page_shift < least_page_shift);

        let is_direct = !has.intersects(FastFlags::ASSIGNED | FastFlags::STARTS | FastFlags::ROW_MAP)
            && (entries.address == 0 || !has.contains(FastFlags::UNALIGNED));
        has.set(FastFlags::DIRECT, is_direct && k > 0);

        let filled = if call.flags.contains(Flags::FILL) { options.filled_len.max(k.into()) } else { 0 };
        let bound = call.size.max as u32;
        let entries_of_row = match pages.page_size {
            0 => (offset.form == ScalarForm::DeferredSequence).into(),
            _ => pages.rows.pitch as u32,
        };
        Self {
            k,
            bound,
            lengths: lengths.address,
            has,
            early_len: if plan.start == Start::Early && is_direct { bound } else { 0 },
            next_n: call.next_n,
            reciprocal: (1u32 << 31).div_ceil(call.next_n.max(1)),
            keys: call.keys_in,
            pitch: call.segment_stride,
            table: entries.address,
            out: call.values_out,
            out_pitch: call.output_pitch,
            raw_out: options.raw_indices,
            keys_out: call.keys_out,
            table_pitch: entries_of_row << entries.word_shift,
            page_shift,
            offset: entries.known as u32,
            finished_below: if options.item_counts == 0 {
                filled.min(u32::MAX.into()) as u32
            } else {
                u32::MAX
            },
            list: plan.memory.list,
            slots: plan.memory.slots,
            starts: starts.address,
            keys_len: call.keys_len,
            negative_start: starts.sign,
            long: LongRows::of(plan),
            row_map: row_map.address,
            negative_row: row_map.sign,
            last_row: pages.rows.count.saturating_sub(1).min(u32::MAX.into()) as u32,
            upper_offset: (entries.known >> 32) as u32,
            negative_entry: entries.sign,
        }
    }

    /// The same rows, which have no starts. The compiler then knows that.
    #[must_use]
    #[inline(always)]
    pub fn without_starts(self) -> Self {
        let has = self.has.difference(FastFlags::STARTS | FastFlags::WIDE_STARTS | FastFlags::ENDS);
        Self { has, starts: 0, negative_start: 0, ..self }
    }

    /// The lengths, or the ends.
    #[must_use]
    #[inline(always)]
    pub const fn lengths(&self) -> NumberArray {
        let sign = self.has.intersection(FastFlags::SIGNED_LENGTHS).bits();
        let known = if self.lengths == 0 { self.bound as u64 } else { 0 };
        NumberArray {
            address: self.lengths,
            known,
            word_shift: self.word_shift(FastFlags::WIDE_LENGTHS),
            sign,
        }
    }

    /// The starts.
    #[must_use]
    #[inline(always)]
    pub const fn starts(&self) -> NumberArray {
        let word_shift = self.word_shift(FastFlags::WIDE_STARTS);
        NumberArray { address: self.starts, known: 0, word_shift, sign: self.negative_start }
    }

    /// The row map of the page table.
    #[must_use]
    #[inline(always)]
    pub const fn row_map(&self) -> NumberArray {
        let word_shift = self.word_shift(FastFlags::WIDE_ROW_MAP);
        NumberArray { address: self.row_map, known: 0, word_shift, sign: self.negative_row }
    }

    /// The entries of the [`table`](Self::table).
    #[must_use]
    #[inline(always)]
    pub const fn entries(&self) -> NumberArray {
        let known = (self.upper_offset as u64) << 32 | self.offset as u64;
        let word_shift = self.word_shift(FastFlags::WIDE_ENTRIES);
        NumberArray { address: self.table, known, word_shift, sign: self.negative_entry }
    }

    #[inline(always)]
    const fn word_shift(&self, wide: FastFlags) -> u32 {
        self.has.contains(wide) as u32
    }

    /// Which of the lengths row `number` has, and by how many keys it is shorter than that.
    #[must_use]
    #[inline(always)]
    pub const fn length_of(&self, number: u32) -> (u32, u32) {
        let shared = (((number << 1) as u64 * self.reciprocal as u64) >> 32) as u32;
        (shared, (shared + 1) * self.next_n - 1 - number)
    }
}

/// The numbers of a call that may lie in device memory.
#[derive(Clone, Copy)]
struct Arrays {
    lengths: NumberArray,
    starts: NumberArray,
    row_map: NumberArray,
    /// Those of the page table, or else the offsets.
    entries: NumberArray,
}

impl Arrays {
    fn of(call: &KernelParams) -> Self {
        let IndexMap { offset, pages } = &call.options.map;
        Self {
            lengths: NumberArray::of(&call.size),
            starts: NumberArray::of(&call.offsets),
            row_map: NumberArray::of(&pages.rows.map),
            entries: match pages.page_size {
                0 => NumberArray::of(offset),
                _ => NumberArray::at(pages.address, pages.scalar),
            },
        }
    }

    fn flags(self) -> FastFlags {
        let Self { lengths, starts, row_map, entries } = self;
        let mut has = FastFlags::empty();
        has.set(FastFlags::NARROW_LENGTHS, lengths.address != 0 && !lengths.is_wide());
        has.set(FastFlags::WIDE_LENGTHS, lengths.is_wide());
        has.set(FastFlags::SIGNED_LENGTHS, lengths.sign != 0);
        has.set(FastFlags::STARTS, starts.address != 0);
        has.set(FastFlags::WIDE_STARTS, starts.is_wide());
        has.set(FastFlags::ROW_MAP, row_map.address != 0);
        has.set(FastFlags::WIDE_ROW_MAP, row_map.is_wide());
        has.set(FastFlags::WIDE_ENTRIES, entries.is_wide());
        has
    }
}

/// Where the keys lie, and how they compare.
fn flags_of_keys(call: &KernelParams) -> FastFlags {
    let mut has = FastFlags::empty();
    has.set(FastFlags::HALVES, call.key_type == KeyType::F16);
    has.set(FastFlags::SMALLEST, !call.flags.contains(Flags::LARGEST));
    has.set(FastFlags::PREFER_LARGER_INDEX, call.flags.contains(Flags::PREFER_LARGER_INDEX));
    has.set(FastFlags::SKIPS_WORST, call.options.rewrite.skipped != 0);
    has.set(FastFlags::ENDS, call.flags.contains(Flags::ENDS));
    has.set(FastFlags::CUT_VECTORS, may_cut_vectors(call));
    has.set(FastFlags::UNALIGNED, may_have_heads(call) || may_cut_vectors(call));
    has
}

/// What is written, and in which order.
fn flags_of_outputs(call: &KernelParams) -> FastFlags {
    let options = &call.options;
    let mut has = FastFlags::empty();
    has.set(FastFlags::NARROW_INDICES, matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32));
    has.set(FastFlags::WIDE_INDICES, call.value_kind == ValueKind::IndexI64);
    has.set(FastFlags::MAPS_INDICES, !options.map.is_none());
    has.set(FastFlags::PAGES, options.map.pages.page_size != 0);
    has.set(FastFlags::KEYS, call.flags.contains(Flags::WRITE_KEYS));
    has.set(FastFlags::RAW_INDICES, options.raw_indices != 0);
    let others = FastFlags::KEYS | FastFlags::RAW_INDICES;
    has.set(FastFlags::MORE_OUTPUTS, has.intersects(others) || !has.contains(FastFlags::NARROW_INDICES));
    has.set(FastFlags::SORTED, call.flags.contains(Flags::SORTED));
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

fn keys_of_vector(call: &KernelParams) -> u64 {
    16 / u64::from(call.key_type.width().bytes())
}

/// Whether a row may begin within a vector.
fn may_have_heads(call: &KernelParams) -> bool {
    let is_pitch_whole = call.num_segments <= 1 || call.segment_stride.is_multiple_of(keys_of_vector(call));
    has_starts(call) || !is_pitch_whole || !call.keys_in.is_multiple_of(16)
}

/// Whether a row may have a key in a vector that lies only partly within the buffer.
fn may_cut_vectors(call: &KernelParams) -> bool {
    let reached = if has_starts(call) { call.keys_len } else { end_of_last_row(call) };
    !call.keys_in.is_multiple_of(16) || reached > call.keys_len - call.keys_len % keys_of_vector(call)
}
