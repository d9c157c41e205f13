//! What the prefill kernel is told.
//!
//! A short row takes so few instructions that it shows if each warp finds out anew which types and forms the
//! call's numbers have. So the kernel takes lengths and starts only with 32 or 64 bits, and the
//! host recognises the usual maps of indices.

use super::{Flags, KernelParams, Options, ScalarArray, ScalarForm, ScalarSource, WordKeyOrder};
use crate::key_order::KeyType;
use crate::policy::PrefillMemory;
use crate::sanitize;

/// Parameters of the prefill kernel.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct PrefillParams {
    /// Where the rows lie.
    pub rows: PrefillRowParams,
    /// What becomes of their indices.
    pub map: PrefillIndexMap,
    /// The shared memory of a block.
    pub memory: PrefillMemory,
    /// The order of the keys.
    pub order: WordKeyOrder,
    /// −1 if the largest keys are selected, and otherwise 1. Of the products with it the least is the best.
    pub sign: f32,
    /// The least magnitude of the keys that models use as masks or as forced choices.
    pub huge_magnitude: f32,
    /// The items up to which an output row is filled; 0 without a fill.
    pub fill_len: u64,
    /// The call. Its keys are adjacent floats, all of which may be selected.
    pub call: KernelParams,
}

impl PrefillParams {
    /// Those of a call. Unless the kernel `has_options`, other launches serve them. The planner offers
    /// the kernel only to calls that [have its rows](crate::plan::Problem::supports_prefill).
    #[must_use]
    pub fn new(mut call: KernelParams, memory: PrefillMemory, has_options: bool) -> Self {
        if !has_options {
            call.options = Options::NONE;
        }
        // Whatever the lengths on the device say, a row fits the shared memory.
        call.size.max = call.size.max.min(memory.max_len.into());
        let rows = PrefillRowParams::from_call(&call);
        Self {
            rows,
            map: PrefillIndexMap::from_call(&call),
            memory,
            order: WordKeyOrder::from_call(&call),
            sign: if call.flags.contains(Flags::LARGEST) { -1.0 } else { 1.0 },
            // The greatest `f16`, or 1e9 even as a `bf16`.
            huge_magnitude: if call.key_type == KeyType::F16 { 65_504.0 } else { 9e8 },
            fill_len: if call.flags.contains(Flags::FILL) {
                call.options.fill_len.max(rows.k.into())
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
pub struct PrefillRowParams {
    /// The lengths, or the [ends](Flags::ENDS).
    pub lengths: ScalarArray,
    /// The starts.
    pub starts: ScalarArray,
    /// The items of an output row.
    pub k: u32,
    /// 2^31 / `next_n`, rounded up. A division would delay the load of the length.
    pub next_n_reciprocal: u32,
    /// Not 0 if the lengths or the starts have 64 bits.
    pub has_wide_scalars: u64,
}

impl PrefillRowParams {
    fn from_call(call: &KernelParams) -> Self {
        let (lengths, starts) =
            (ScalarArray::from_source(&call.size), ScalarArray::from_source(&call.offsets));
        Self {
            lengths,
            starts,
            has_wide_scalars: (lengths.is_wide() || starts.is_wide()).into(),
            k: sanitize::output_row_len(call, call.k.immediate),
            next_n_reciprocal: (1u32 << 31).div_ceil(call.next_n.max(1)),
        }
    }

    /// Which of the lengths row `number` has, and by how many keys it is shorter than that.
    #[must_use]
    #[inline(always)]
    pub const fn length_index_and_deficit(&self, number: u32, next_n: u32) -> (u32, u32) {
        let shared = (((number << 1) as u64 * self.next_n_reciprocal as u64) >> 32) as u32;
        (shared, (shared + 1) * next_n - 1 - number)
    }
}

/// Which map from indices to outputs a call has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum IndexMapForm {
    /// Indices get an offset, which may be 0.
    Offset = 0,
    /// Indices pass a page table whose rows are as long as the segments.
    PageTable = 1,
    /// Any other.
    General = 2,
}

/// What the two simple forms of a map need. Their numbers have 32 or 64 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PrefillIndexMap {
    /// The offsets, or the row map of the page table.
    pub row_values: ScalarArray,
    /// The entries of the page table.
    pub entries: ScalarArray,
    /// The form.
    pub form: IndexMapForm,
    /// (2^32 − 1) / the size of a page, rounded down.
    pub page_size_reciprocal: u32,
}

impl PrefillIndexMap {
    fn from_call(call: &KernelParams) -> Self {
        let (offset, pages) = (&call.options.index_map.offset, &call.options.index_map.pages);
        let none = ScalarArray::default();
        let any =
            Self { row_values: none, entries: none, form: IndexMapForm::General, page_size_reciprocal: 0 };
        if pages.page_size == 0 {
            return per_row_array(offset).map_or(any, |row_values| Self {
                row_values,
                form: IndexMapForm::Offset,
                ..any
            });
        }
        let is_simple = (offset.form, offset.immediate) == (ScalarForm::Immediate, 0)
            && ScalarArray::supports(pages.entry_type)
            && (1..=u32::MAX.into()).contains(&pages.rows.count)
            && pages.rows.pitch.saturating_mul(pages.page_size.into()) >= call.size.max as u64;
        match per_row_array(&pages.rows.row_map) {
            Some(row_values) if is_simple => {
                let entries = ScalarArray::from_address(pages.address, pages.entry_type);
                Self {
                    row_values,
                    entries,
                    form: IndexMapForm::PageTable,
                    page_size_reciprocal: u32::MAX / pages.page_size,
                }
            }
            _ => any,
        }
    }
}

/// None unless the host knows the number, or each row has its own, of 32 or 64 bits.
fn per_row_array(numbers: &ScalarSource) -> Option<ScalarArray> {
    let is_taken = match numbers.form {
        ScalarForm::Immediate => true,
        ScalarForm::DeferredSequence => ScalarArray::supports(numbers.element_type),
        ScalarForm::Deferred => false,
    };
    is_taken.then(|| ScalarArray::from_source(numbers))
}
