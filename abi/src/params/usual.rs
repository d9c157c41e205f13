//! Which calls the usual path of the serving kernel takes, and all that the host can compute for it.

use super::{
    Assignment, Eligibility, Flags, IndexMap, KernelParams, ScalarForm, ServingPlan, Start, ValueKind,
};
use crate::key_order::{KeyKind, KeyType};

/// Rows of adjacent floats that begin at multiples of 16 bytes, all of which may be selected, with one `k`
/// and indices of 32 bits, in any order or ascending. The indices may get an offset or pass a page table.
///
/// It repeats some of the call's parameters, so that the path reads two lines of the constant cache instead
/// of eight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct UsualRows {
    /// The items of a row. 0 if the call has no such rows; nothing else here counts then.
    pub k: u32,
    /// The most keys of a row.
    pub bound: u32,
    /// Device address of the keys.
    pub keys: u64,
    /// Keys from a row to the next.
    pub pitch: u64,
    /// Device address of the lengths; 0 if all rows are full.
    pub lengths: u64,
    /// Device address of the page table, or 0.
    pub table: u64,
    /// Its entries from a row to the next.
    pub table_pitch: u64,
    /// Device address of the indices.
    pub out: u64,
    /// Indices from a row to the next.
    pub out_pitch: u64,
    /// The keys of a row that are loaded together with its length: the bound, or none.
    pub early_len: u32,
    /// The sign bit if the lengths have one.
    pub negative: u32,
    /// As in [`KernelParams`].
    pub next_n: u32,
    /// 2^31 / `next_n`, rounded up. A division would delay the load of the length.
    pub reciprocal: u32,
    /// A page has two to this power of keys. Without a page table a row counts as one page.
    pub page_shift: u32,
    /// The bits of an `f32`: the least magnitude of the keys that models use as masks.
    pub huge: u32,
    /// A row of fewer items is filled, or their number is written.
    pub finished_below: u32,
    /// Where the list and the slots begin in shared memory.
    pub memory: [u32; 2],
    /// The yes-or-no part.
    pub has: UsualFlags,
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
        /// Its indices get an offset.
        const OFFSET = 1 << 3;
        /// It writes keys or raw indices, too.
        const MORE_OUTPUTS = 1 << 4;
    }
}

impl UsualRows {
    /// The keys that a thread holds.
    pub const KEYS_OF_THREAD: u32 = 16;
    /// The buckets of the histogram.
    pub const BUCKETS: u32 = 1024;
    /// The most keys of the splitter. To rank more would take longer than the general path.
    pub const RANKED: u32 = 256;

    /// Those of a call.
    #[must_use]
    pub fn of(call: &KernelParams, plan: &ServingPlan) -> Self {
        let (options, k) = (&call.options, call.k.immediate as u64);
        let is_planned = plan.start != Start::General && plan.assignment == Assignment::Own;
        let takes_any = call.key_type.kind() == KeyKind::Float
            && !call.flags.contains(Flags::BY_MAGNITUDE)
            && options.eligible == Eligibility::ALL
            && options.rewrite.skipped == 0;
        let writes_indices = matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32)
            && !call.flags.contains(Flags::SORTED)
            && options.kth_keys | options.better_counts == 0;
        let divides_exactly = u64::from(call.num_segments) * u64::from(call.next_n) <= 1 << 31;
        if !(is_planned
            && takes_any
            && writes_indices
            && divides_exactly
            && are_vectors(call)
            && is_simple(call))
        {
            return Self::default();
        }
        let filled = if call.flags.contains(Flags::FILL) { options.filled_len.max(k) } else { 0 };
        let (map, mut has) = (options.map, UsualFlags::empty());
        has.set(UsualFlags::HALVES, call.key_type == KeyType::F16);
        has.set(UsualFlags::SMALLEST, !call.flags.contains(Flags::LARGEST));
        has.set(UsualFlags::PREFER_LARGER_INDEX, call.flags.contains(Flags::PREFER_LARGER_INDEX));
        has.set(UsualFlags::OFFSET, !map.is_none() && map.pages.page_size == 0);
        has.set(UsualFlags::MORE_OUTPUTS, call.flags.contains(Flags::WRITE_KEYS) || options.raw_indices != 0);
        Self {
            k: k as u32,
            bound: call.size.max as u32,
            keys: call.keys_in,
            pitch: call.segment_stride,
            lengths: call.size.address,
            table: map.pages.address,
            table_pitch: map.pages.rows.pitch,
            out: call.values_out,
            out_pitch: call.output_pitch,
            early_len: if plan.start == Start::Early { call.size.max as u32 } else { 0 },
            negative: u32::from(call.size.scalar.is_signed()) << 31,
            next_n: call.next_n,
            reciprocal: (1u32 << 31).div_ceil(call.next_n.max(1)),
            page_shift: map.pages.page_size.trailing_zeros().min(31),
            memory: [plan.memory.list, plan.memory.slots],
            has,
            // The greatest `f16`; −1e9, also as a `bf16`.
            huge: if call.key_type == KeyType::F16 { 65_504f32 } else { 9e8 }.to_bits(),
            finished_below: if options.item_counts == 0 {
                filled.min(u32::MAX.into()) as u32
            } else {
                u32::MAX
            },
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

/// Whether every row, up to its bound, consists of aligned vectors that lie within the buffer.
fn are_vectors(call: &KernelParams) -> bool {
    let (of_vector, others) =
        (16 / u64::from(call.key_type.width().bytes()), call.num_segments.saturating_sub(1));
    let last = call.segment_stride.saturating_mul(others.into());
    call.flags.intersects(Flags::CHECKED.union(Flags::PADDED))
        && call.key_element_stride == 1
        && call.keys_in.is_multiple_of(16)
        && (others == 0 || call.segment_stride.is_multiple_of(of_vector))
        && last.saturating_add((call.size.max as u64).next_multiple_of(of_vector)) <= call.keys_len
}

/// Whether there is no page table, or one of 32 bits alone that has a whole row for each segment.
fn is_simple(call: &KernelParams) -> bool {
    let IndexMap { offset, pages } = call.options.map;
    pages.page_size == 0
        || pages.page_size.is_power_of_two()
            && pages.address != 0
            && pages.scalar.bytes() == 4
            && (offset.form, offset.immediate) == (ScalarForm::Immediate, 0)
            && pages.rows.map.form == ScalarForm::Immediate
            && pages.rows.count >= call.num_segments.into()
            && pages.rows.pitch.saturating_mul(pages.page_size.into()) >= call.size.max as u64
}
