//! Parameters of the prefill kernel.
//!
//! Selecting from a short row takes few instructions, so it would add noticeable time if every warp had to
//! decode a general [`ScalarSource`] for each per-row argument. The kernel therefore accepts only 32-bit and
//! 64-bit lengths and starts, and the host recognises the common index maps in advance.

use super::{Flags, KernelParams, Options, ScalarArray, ScalarForm, ScalarSource, WordKeyOrder};
use crate::key_order::KeyType;
use crate::policy::PrefillMemory;
use crate::sanitize;

/// Parameters of the prefill kernel.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct PrefillParams {
    /// The lengths and starts of the rows, and `k`.
    pub rows: PrefillRowParams,
    /// How the selected indices are translated before they are written.
    pub map: PrefillIndexMap,
    /// The layout of a block's shared memory.
    pub memory: PrefillMemory,
    /// The mapping from keys to unsigned integers in which the best key is the smallest.
    pub order: WordKeyOrder,
    /// −1 if the call selects the largest keys, otherwise 1. After the keys are multiplied by this factor,
    /// the best key is the smallest.
    pub sign: f32,
    /// Models use very large values to exclude a position, or to force its selection. The kernel ignores keys
    /// of at least this magnitude when it estimates the range of its histogram.
    pub huge_magnitude: f32,
    /// The length to which output rows are padded; 0 if they are not padded.
    pub fill_len: u64,
    /// The parameters of the whole call. The keys are contiguous floats, and the call has no mask and no
    /// [forced keys](super::Eligibility).
    pub call: KernelParams,
}

impl PrefillParams {
    /// Returns the parameters for `call`. `applies_options` says whether this kernel applies the call's
    /// options. If it does not, they are left to other launches.
    ///
    /// The planner chooses this kernel only for [calls that it
    /// supports](crate::plan::Problem::supports_prefill).
    #[must_use]
    pub fn new(mut call: KernelParams, memory: PrefillMemory, applies_options: bool) -> Self {
        if !applies_options {
            call.options = Options::NONE;
        }
        // The kernel clamps each length to this bound, so a row always fits in shared memory, even if its
        // length in device memory is too large.
        call.size.max = call.size.max.min(memory.max_len.into());
        let rows = PrefillRowParams::from_call(&call);
        Self {
            rows,
            map: PrefillIndexMap::from_call(&call),
            memory,
            order: WordKeyOrder::from_call(&call),
            sign: if call.flags.contains(Flags::LARGEST) { -1.0 } else { 1.0 },
            // 65,504 is the largest `f16`. With other types, models often mask with ±1e9. The threshold is a
            // little lower, so that 1e9 still reaches it after rounding to `bf16`.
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

/// The rows of a prefill call. They are strided and share one `k`, and their lengths and starts are 32-bit or
/// 64-bit integers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PrefillRowParams {
    /// The length of each row, or its end position if [`Flags::LENGTHS_ARE_ENDS`] is set.
    pub lengths: ScalarArray,
    /// The offset of each segment's first key within its row.
    pub starts: ScalarArray,
    /// Maximum number of items per output row; a row with fewer keys yields fewer.
    pub k: u32,
    /// 2^31 / [`next_n`](KernelParams::next_n) (the number of rows that share one length), rounded up. The
    /// kernel multiplies by this reciprocal, because a division would delay the load of the row's length.
    pub next_n_reciprocal: u32,
    /// Nonzero if the lengths or the starts have 64 bits.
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

    /// Returns which element of `lengths` applies to `row`, and the row's *deficit*: the number of keys by
    /// which the row is shorter than that length. See [`KernelParams::next_n`].
    #[must_use]
    #[inline(always)]
    pub const fn length_index_and_deficit(&self, row: u32, next_n: u32) -> (u32, u32) {
        // This is `row / next_n`, computed as `row * next_n_reciprocal / 2^31`. Doubling `row` makes the
        // quotient the high word of the product.
        let length_index = (((row << 1) as u64 * self.next_n_reciprocal as u64) >> 32) as u32;
        (length_index, (length_index + 1) * next_n - 1 - row)
    }
}

/// The kind of [`IndexMap`](super::IndexMap) that a prefill call has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum IndexMapForm {
    /// An offset, which may be 0, is added to the indices. There is no page table.
    Offset = 0,
    /// The indices are translated by a page table that has an entry for every page of the longest segment.
    /// There is no offset. The table has 1 to 2^32 − 1 rows, because the kernel computes the index of the
    /// last row in 32 bits.
    PageTable = 1,
    /// Any other index map. The kernel reads it from the call's options.
    General = 2,
}

/// The arrays that the prefill kernel needs for [`IndexMapForm::Offset`] and [`IndexMapForm::PageTable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PrefillIndexMap {
    /// One value per row: the offset to add, or the row of the page table to use. With a page table, an
    /// immediate means that row `r` uses row `r` of the table.
    pub row_values: ScalarArray,
    /// The entries of the page table.
    pub entries: ScalarArray,
    /// The kind of index map, which determines the fields that are used.
    pub form: IndexMapForm,
    /// (2^32 − 1) divided by the [page size](super::PageTable::page_size), rounded down. The kernel finds an
    /// index's page by multiplying with it.
    pub page_size_reciprocal: u32,
}

impl PrefillIndexMap {
    fn from_call(call: &KernelParams) -> Self {
        let (offset, pages) = (&call.options.index_map.offset, &call.options.index_map.pages);
        let empty = ScalarArray::default();
        let general_map =
            Self { row_values: empty, entries: empty, form: IndexMapForm::General, page_size_reciprocal: 0 };
        // A page size of 0 means that there is no page table.
        if pages.page_size == 0 {
            return per_row_array(offset).map_or(general_map, |row_values| Self {
                row_values,
                form: IndexMapForm::Offset,
                ..general_map
            });
        }
        let fits_page_table_form = (offset.form, offset.immediate) == (ScalarForm::Immediate, 0)
            && ScalarArray::supports(pages.entry_type)
            && (1..=u32::MAX.into()).contains(&pages.rows.count)
            && pages.rows.pitch.saturating_mul(pages.page_size.into()) >= call.size.max as u64;
        match per_row_array(&pages.rows.row_map) {
            Some(row_values) if fits_page_table_form => {
                let entries = ScalarArray::from_address(pages.address, pages.entry_type);
                Self {
                    row_values,
                    entries,
                    form: IndexMapForm::PageTable,
                    page_size_reciprocal: u32::MAX / pages.page_size,
                }
            }
            _ => general_map,
        }
    }
}

/// Converts `source` if it is an immediate, or an array with one 32-bit or 64-bit value per row. Otherwise
/// returns `None`.
fn per_row_array(source: &ScalarSource) -> Option<ScalarArray> {
    let is_supported = match source.form {
        ScalarForm::Immediate => true,
        // An array in device memory, with one value per row.
        ScalarForm::DeferredSequence => ScalarArray::supports(source.element_type),
        // One value in device memory for all rows.
        ScalarForm::Deferred => false,
    };
    is_supported.then(|| ScalarArray::from_source(source))
}
