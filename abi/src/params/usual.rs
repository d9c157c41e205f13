//! Which calls the usual paths of the serving kernel take, and all that the host can compute for them.

use super::{
    Assignment, Eligibility, Flags, IndexMap, KernelParams, ScalarForm, ScalarSource, SegmentForm,
    ServingPlan, Start, ValueKind,
};
use crate::key_order::{KeyKind, KeyType};
use crate::sanitize;

/// Rows of adjacent floats, all of which may be selected, with one `k` and indices of 32 bits, in any order
/// or ascending. They begin at multiples of 16 bytes, or have starts. The indices may get an offset or pass a
/// page table.
///
/// It repeats some of the call's parameters, so that the paths read two or three lines of the constant cache
/// instead of eight. The first 112 bytes, which fill two, are all that a [direct](UsualFlags::DIRECT) launch
/// needs for a short row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct UsualRows {
    /// The items of a row. 0 if the call has no such rows; only [`UsualFlags::ASSIGNED`] counts then.
    pub k: u32,
    /// The most keys of a row.
    pub bound: u32,
    /// Device address of the lengths; 0 if all rows are full.
    pub lengths: u64,
    /// The yes-or-no part.
    pub has: UsualFlags,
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
    /// Device address of the indices.
    pub out: u64,
    /// Indices from a row to the next.
    pub out_pitch: u64,
    /// Device address of the raw indices, which have the same pitch, or 0.
    pub raw_out: u64,
    /// Likewise of the selected keys.
    pub keys_out: u64,
    /// Words of the table from a row to the next. Of an offset of 64 bits only the lower half counts.
    pub table_pitch: u32,
    /// A page has two to this power of keys.
    pub page_shift: u32,
    /// The offset that the host knows.
    pub offset: u32,
    /// A row of fewer items is filled, or their number is written.
    pub finished_below: u32,
    /// Where the list begins in shared memory.
    pub list: u32,
    /// Where the slots begin.
    pub slots: u32,
    /// Device address of the starts, or 0.
    pub starts: u64,
    /// The keys of the buffer's whole vectors. A row with a start may reach beyond them.
    pub keys_in_vectors: u64,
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
}

/// What the usual path for long rows needs of the [`ServingPlan`].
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
    /// What a call with [`UsualRows`] has.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[repr(transparent)]
    pub struct UsualFlags: u32 {
        /// Its keys are `f16`.
        const HALVES = 1 << 0;
        /// It selects the smallest.
        const SMALLEST = 1 << 1;
        /// As in [`Flags`].
        const PREFER_LARGER_INDEX = Flags::PREFER_LARGER_INDEX.bits();
        /// It has a page table.
        const PAGES = 1 << 3;
        /// It writes keys or raw indices, too.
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
        /// It has neither that, nor starts, nor a row map: where a row lies follows from the block's number.
        const DIRECT = 1 << 10;
        /// Its lengths have a sign. This is the place of that bit.
        const SIGNED_LENGTHS = 1 << 31;
    }
}

impl UsualRows {
    /// The keys that a thread holds.
    pub const KEYS_OF_THREAD: u32 = 16;
    /// The buckets of the histogram of these.
    pub const BUCKETS: u32 = 1024;
    /// The most keys of the splitter. To rank more would take longer than another pass.
    pub const RANKED: u32 = 256;

    /// Those of a call.
    #[must_use]
    pub fn of(call: &KernelParams, plan: &ServingPlan) -> Self {
        let mut has = UsualFlags::empty();
        has.set(UsualFlags::ASSIGNED, plan.assignment != Assignment::Own);
        if plan.start == Start::General || !is_usual(call) {
            return Self { has, ..Self::default() };
        }
        let k = sanitize::row_len(call, call.k.immediate);
        let options = &call.options;
        let IndexMap { offset, pages } = options.map;
        let has_starts = call.offsets.form != ScalarForm::Immediate;
        let page_shift = pages.page_size.trailing_zeros().min(31);
        has.set(UsualFlags::HALVES, call.key_type == KeyType::F16);
        has.set(UsualFlags::SMALLEST, !call.flags.contains(Flags::LARGEST));
        has.set(UsualFlags::PREFER_LARGER_INDEX, call.flags.contains(Flags::PREFER_LARGER_INDEX));
        has.set(UsualFlags::PAGES, pages.page_size != 0);
        has.set(UsualFlags::MORE_OUTPUTS, call.flags.contains(Flags::WRITE_KEYS) || options.raw_indices != 0);
        has.set(UsualFlags::SIGNED_LENGTHS, call.size.scalar.is_signed());
        has.set(UsualFlags::STARTS, has_starts);
        has.set(UsualFlags::ENDS, call.flags.contains(Flags::ENDS));
        has.set(UsualFlags::ROW_MAP, pages.rows.map.form != ScalarForm::Immediate);
        // Behind a start, a block's keys begin within a page.
        has.set(UsualFlags::SMALL_PAGES, page_shift < Self::KEYS_OF_THREAD.ilog2() + u32::from(has_starts));

        let is_direct = !has.intersects(UsualFlags::ASSIGNED | UsualFlags::STARTS | UsualFlags::ROW_MAP);
        has.set(UsualFlags::DIRECT, is_direct && k > 0);

        let filled = if call.flags.contains(Flags::FILL) { options.filled_len.max(k.into()) } else { 0 };
        let bound = call.size.max as u32;
        let (table, table_pitch) = match (pages.page_size, offset.form) {
            (0, ScalarForm::DeferredSequence) => (offset.address, offset.scalar.bytes() / 4),
            (0, _) => (offset.address, 0),
            _ => (pages.address, pages.rows.pitch as u32),
        };
        Self {
            k,
            bound,
            lengths: call.size.address,
            has,
            early_len: if plan.start == Start::Early && is_direct { bound } else { 0 },
            next_n: call.next_n,
            reciprocal: (1u32 << 31).div_ceil(call.next_n.max(1)),
            keys: call.keys_in,
            pitch: call.segment_stride,
            table,
            out: call.values_out,
            out_pitch: call.output_pitch,
            raw_out: options.raw_indices,
            keys_out: if call.flags.contains(Flags::WRITE_KEYS) { call.keys_out } else { 0 },
            table_pitch,
            page_shift,
            offset: offset.immediate as u32,
            finished_below: if options.item_counts == 0 {
                filled.min(u32::MAX.into()) as u32
            } else {
                u32::MAX
            },
            list: plan.memory.list,
            slots: plan.memory.slots,
            starts: call.offsets.address,
            keys_in_vectors: call.keys_len - call.keys_len % keys_of_vector(call),
            negative_start: sign_bit(&call.offsets),
            long: LongRows::of(plan),
            row_map: pages.rows.map.address,
            negative_row: sign_bit(&pages.rows.map),
            last_row: pages.rows.count.saturating_sub(1).min(u32::MAX.into()) as u32,
        }
    }

    /// Which of the lengths row `number` has, and by how many keys it is shorter than that.
    #[must_use]
    #[inline(always)]
    pub const fn length_of(&self, number: u32) -> (u32, u32) {
        let shared = (((number << 1) as u64 * self.reciprocal as u64) >> 32) as u32;
        (shared, (shared + 1) * self.next_n - 1 - number)
    }
}

fn is_usual(call: &KernelParams) -> bool {
    let options = &call.options;
    let takes_any = call.key_type.kind() == KeyKind::Float
        && !call.flags.contains(Flags::BY_MAGNITUDE)
        && options.eligible == Eligibility::ALL
        && options.rewrite.skipped == 0;
    let writes_indices = matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32)
        && !call.flags.contains(Flags::SORTED)
        && options.kth_keys | options.better_counts == 0;
    let divides_exactly = u64::from(call.num_segments) * u64::from(call.next_n) <= 1 << 31;
    let are_adjacent = call.key_element_stride == 1 && call.keys_in.is_multiple_of(16);
    takes_any
        && writes_indices
        && divides_exactly
        && are_adjacent
        && (are_vectors(call) || has_simple_starts(call))
        && has_simple_map(call)
}

fn sign_bit(numbers: &ScalarSource) -> u32 {
    u32::from(numbers.scalar.is_signed()) << 31
}

fn keys_of_vector(call: &KernelParams) -> u64 {
    16 / u64::from(call.key_type.width().bytes())
}

/// Whether every row, up to its bound, consists of aligned vectors that lie within the buffer.
fn are_vectors(call: &KernelParams) -> bool {
    let of_vector = keys_of_vector(call);
    let others = call.num_segments.saturating_sub(1);
    let last = call.segment_stride.saturating_mul(others.into());
    call.flags.intersects(Flags::CHECKED.union(Flags::PADDED))
        && (others == 0 || call.segment_stride.is_multiple_of(of_vector))
        && last.saturating_add((call.size.max as u64).next_multiple_of(of_vector)) <= call.keys_len
}

/// Whether the rows have starts and lengths of 32 bits, and one `k`. The kernel finds their vectors itself.
fn has_simple_starts(call: &KernelParams) -> bool {
    let are_words =
        |numbers: &ScalarSource| numbers.form == ScalarForm::DeferredSequence && numbers.scalar.bytes() == 4;
    let last = call.segment_stride.saturating_mul(call.num_segments.saturating_sub(1).into());
    call.segment_form == SegmentForm::Strided
        && are_words(&call.offsets)
        && are_words(&call.size)
        && call.k.form == ScalarForm::Immediate
        && last <= call.keys_len
}

/// Whether there is an offset of at least 32 bits, or a page table of 32 bits whose rows are as long as the
/// segments, or neither.
fn has_simple_map(call: &KernelParams) -> bool {
    let IndexMap { offset, pages } = call.options.map;
    if pages.page_size == 0 {
        return offset.form == ScalarForm::Immediate || offset.scalar.bytes() >= 4;
    }
    let row_map = pages.rows.map;
    let has_rows = if row_map.form == ScalarForm::Immediate {
        pages.rows.count >= call.num_segments.into()
    } else {
        pages.rows.count > 0 && row_map.scalar.bytes() == 4
    };
    pages.page_size.is_power_of_two()
        && pages.address != 0
        && pages.scalar.bytes() == 4
        && (offset.form, offset.immediate) == (ScalarForm::Immediate, 0)
        && has_rows
        && pages.rows.pitch <= u32::MAX.into()
        && pages.rows.pitch.saturating_mul(pages.page_size.into()) >= call.size.max as u64
}
