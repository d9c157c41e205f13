//! What the prefill kernel is told.
//!
//! A short row takes so few instructions that it shows if each warp finds out anew which types and forms the
//! call's numbers have. So the kernel takes lengths and starts only with 32 or 64 bits, and the
//! host recognises the usual maps of indices.

use super::{Flags, KernelParams, NumberArray, Options, ScalarForm, ScalarSource, WordOrder};
use crate::key_order::KeyType;
use crate::policy::PrefillMemory;
use crate::sanitize;

/// Parameters of the prefill kernel.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct PrefillParams {
    /// Where the rows lie.
    pub rows: PrefillRows,
    /// What becomes of their indices.
    pub map: PrefillMap,
    /// The shared memory of a block.
    pub memory: PrefillMemory,
    /// The order of the keys.
    pub order: WordOrder,
    /// −1 if the largest keys are selected, and otherwise 1. Of the products with it the least is the best.
    pub sign: f32,
    /// The least magnitude of the keys that models use as masks or as forced choices.
    pub huge: f32,
    /// The items up to which an output row is filled; 0 without a fill.
    pub filled: u64,
    /// The call. Its keys are adjacent floats, all of which may be selected.
    pub call: KernelParams,
}

impl PrefillParams {
    /// Those of a call. Unless the kernel `has_options`, other launches serve them. The planner offers
    /// the kernel only to calls that [have its rows](crate::plan::Demand::has_prefill_rows).
    #[must_use]
    pub fn of(mut call: KernelParams, memory: PrefillMemory, has_options: bool) -> Self {
        if !has_options {
            call.options = Options::NONE;
        }
        // Whatever the lengths on the device say, a row fits the shared memory.
        call.size.max = call.size.max.min(memory.longest.into());
        let rows = PrefillRows::of(&call);
        Self {
            rows,
            map: PrefillMap::of(&call),
            memory,
            order: WordOrder::of(&call),
            sign: if call.flags.contains(Flags::LARGEST) { -1.0 } else { 1.0 },
            // The greatest `f16`, or 1e9 even as a `bf16`.
            huge: if call.key_type == KeyType::F16 { 65_504.0 } else { 9e8 },
            filled: if call.flags.contains(Flags::FILL) {
                call.options.filled_len.max(rows.k.into())
            } else {
                0
            },
            call,
        }
    }
}

/// Strided rows with one `k`, whose lengths and starts have 32 or 64 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PrefillRows {
    /// The lengths, or the [ends](Flags::ENDS).
    pub lengths: NumberArray,
    /// The starts.
    pub starts: NumberArray,
    /// The items of an output row.
    pub k: u32,
    /// 2^31 / `next_n`, rounded up. A division would delay the load of the length.
    pub reciprocal: u32,
    /// Not 0 if the lengths or the starts have 64 bits.
    pub are_wide: u64,
}

impl PrefillRows {
    fn of(call: &KernelParams) -> Self {
        let (lengths, starts) = (NumberArray::of(&call.size), NumberArray::of(&call.offsets));
        Self {
            lengths,
            starts,
            are_wide: (lengths.is_wide() || starts.is_wide()).into(),
            k: sanitize::row_len(call, call.k.immediate),
            reciprocal: (1u32 << 31).div_ceil(call.next_n.max(1)),
        }
    }

    /// Which of the lengths row `number` has, and by how many keys it is shorter than that.
    #[must_use]
    #[inline(always)]
    pub const fn length_of(&self, number: u32, next_n: u32) -> (u32, u32) {
        let shared = (((number << 1) as u64 * self.reciprocal as u64) >> 32) as u32;
        (shared, (shared + 1) * next_n - 1 - number)
    }
}

/// Which map from indices to outputs a call has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum MapForm {
    /// Indices get an offset, which may be 0.
    Offset = 0,
    /// Indices pass a page table whose rows are as long as the segments.
    Pages = 1,
    /// Any other.
    Any = 2,
}

/// What the two simple forms of a map need. Their numbers have 32 or 64 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PrefillMap {
    /// The offsets, or the row map of the page table.
    pub of_rows: NumberArray,
    /// The entries of the page table.
    pub entries: NumberArray,
    /// The form.
    pub form: MapForm,
    /// (2^32 − 1) / the size of a page, rounded down.
    pub reciprocal: u32,
}

impl PrefillMap {
    fn of(call: &KernelParams) -> Self {
        let (offset, pages) = (&call.options.map.offset, &call.options.map.pages);
        let none = NumberArray::default();
        let any = Self { of_rows: none, entries: none, form: MapForm::Any, reciprocal: 0 };
        if pages.page_size == 0 {
            return of_each_row(offset).map_or(any, |of_rows| Self { of_rows, form: MapForm::Offset, ..any });
        }
        let is_simple = (offset.form, offset.immediate) == (ScalarForm::Immediate, 0)
            && NumberArray::takes(pages.scalar)
            && (1..=u32::MAX.into()).contains(&pages.rows.count)
            && pages.rows.pitch.saturating_mul(pages.page_size.into()) >= call.size.max as u64;
        match of_each_row(&pages.rows.map) {
            Some(of_rows) if is_simple => {
                let entries = NumberArray::at(pages.address, pages.scalar);
                Self { of_rows, entries, form: MapForm::Pages, reciprocal: u32::MAX / pages.page_size }
            }
            _ => any,
        }
    }
}

/// None unless the host knows the number, or each row has its own, of 32 or 64 bits.
fn of_each_row(numbers: &ScalarSource) -> Option<NumberArray> {
    let is_taken = match numbers.form {
        ScalarForm::Immediate => true,
        ScalarForm::DeferredSequence => NumberArray::takes(numbers.scalar),
        ScalarForm::Deferred => false,
    };
    is_taken.then(|| NumberArray::of(numbers))
}
