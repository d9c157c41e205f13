//! Decides whether the serving kernel's fast path supports a call. The rules use no addresses, because a call
//! is planned before its buffers are acquired.
//!
//! These conditions are checked only here, and the fast path relies on them to stay within its buffers. The
//! planner chooses the fast path only if there is no [`Obstacle`], and `plan` reports the obstacle otherwise.
//!
//! Each rule is a tuple of a condition that must hold, the argument that it concerns, and what that argument
//! would have to be.

use super::compact::writes_keys_separately;
use super::{
    DeviceCall, DeviceScalarSource, DeviceSegmentLayout, DeviceShape, IntRegion, KthRegions, PayloadRegions,
};
use crate::key::Direction;
use crate::plan::Obstacle;
use cluster_topk_abi::key_order::KeyKind;
use cluster_topk_abi::params::ScalarArray;

const NEEDS_32_OR_64_BITS: &str = "integers of 32 or 64 bits";

impl DeviceCall {
    /// Returns the first of this call's arguments that the fast path does not support, if any. The planner
    /// checks the key width and the size of `k` separately.
    pub(in crate::gpu) fn obstacle_to_fast_path(&self, shape: &DeviceShape) -> Option<Obstacle> {
        let offset = self.index_offset.map_or(DeviceScalarSource::Immediate(0), |offset| offset.source);
        // Unlike a length, the offset may also be a single value in device memory that all rows share.
        let is_supported_shared_offset =
            matches!(offset, DeviceScalarSource::Deferred(value) if is_32_or_64_bit(value));
        let table = self.page_table;
        // If the rows have starts, the kernel itself checks that each row ends within the buffer. Otherwise
        // it may read a row of the maximum length without any check.
        let unchecked_keys = if self.indexer.starts.is_some() { 0 } else { shape.max_segment_size };

        self.common_obstacle(shape, unchecked_keys).or(Obstacle::first_unmet([
            (
                self.eligible.skipped_key == 0 || self.direction == Direction::Largest,
                "`skip_negative_infinity`",
                "a call for the largest keys",
            ),
            (
                is_supported_scalar(offset) || is_supported_shared_offset,
                "`index_offsets`",
                NEEDS_32_OR_64_BITS,
            ),
            (
                table.is_none() || offset == DeviceScalarSource::Immediate(0),
                "`index_offsets`",
                "either offsets or a page table",
            ),
            (table.is_none_or(|table| table.page_size.is_power_of_two()), "the page size", "a power of two"),
            (table.is_none_or(|table| is_32_or_64_bit(table.entries)), "the page table", NEEDS_32_OR_64_BITS),
            (
                self.indexer.page_row_map.is_none_or(is_32_or_64_bit),
                "the row map of the page table",
                NEEDS_32_OR_64_BITS,
            ),
            (
                self.page_table_covers_all_keys(shape),
                "the page table",
                "a page for every key of the longest row",
            ),
        ]))
    }

    /// Checks the rules that the serving kernel's fast path and the prefill kernel share, and returns the
    /// first obstacle.
    ///
    /// `unchecked_keys` is the number of keys of the last row that the kernel may read without a bounds
    /// check.
    pub(super) fn common_obstacle(&self, shape: &DeviceShape, unchecked_keys: u64) -> Option<Obstacle> {
        let size = if let DeviceSegmentLayout::Rows { size, .. } = &self.segments {
            Some(size.source)
        } else {
            None
        };
        let eligible = &self.eligible;
        let last_row_offset = shape.row_pitch.saturating_mul(shape.num_segments.saturating_sub(1));
        // Every `next_n` consecutive rows derive their lengths from one size. The kernel divides the row
        // index by `next_n` with a 32-bit multiplication, which is exact only up to this limit.
        let is_division_exact =
            shape.num_segments.saturating_mul(self.indexer.size_rule.next_n as u64) <= 1 << 31;

        Obstacle::first_unmet([
            (shape.axis.inner_size <= 1, "the axis", "the last one"),
            (
                !writes_keys_separately(self, shape),
                "the pitch of the keys' output",
                "one pitch for all outputs",
            ),
            (self.key_type.kind() == KeyKind::Float, "the type of the keys", "floats of 16 or 32 bits"),
            (size.is_some(), "the offsets of the rows", "evenly spaced rows, which may have lengths"),
            (!eligible.by_magnitude, "`by_magnitude`", "the order of the keys themselves"),
            (eligible.mask.is_none(), "`mask`", "a call without a mask"),
            (eligible.always_first == 0, "`always_first`", "a call without it"),
            (eligible.always_last == 0, "`always_last`", "a call without it"),
            (
                !matches!(self.payload, PayloadRegions::Values { .. }),
                "the values of pairs",
                "indices instead",
            ),
            (self.kth == KthRegions::NONE, "the k-th keys or their counts", "a call without these results"),
            (self.element_stride == 1, "the stride of the keys", "adjacent keys in each row"),
            (!matches!(self.k.source, DeviceScalarSource::Sequence(_)), "`ks`", "the same `k` for all rows"),
            (
                !matches!(self.k.source, DeviceScalarSource::Deferred(_)),
                "`k`",
                "a number that the host knows",
            ),
            (
                size.is_none_or(is_supported_scalar),
                "`lengths` or `ends`",
                "an integer of 32 or 64 bits for each row",
            ),
            (self.indexer.starts.is_none_or(is_32_or_64_bit), "`starts`", NEEDS_32_OR_64_BITS),
            (
                last_row_offset.saturating_add(unchecked_keys) <= shape.readable_elements,
                "the buffer of the keys",
                "room for a whole last row",
            ),
            (is_division_exact, "`next_n`", "a product with the number of rows of at most 2^31"),
        ])
    }

    /// Returns whether the page table has all the rows that the segments need, each with enough pages for the
    /// longest segment. Returns `true` if there is no page table.
    fn page_table_covers_all_keys(&self, shape: &DeviceShape) -> bool {
        let Some(table) = self.page_table else { return true };
        let (entries, segments) = (table.entries.region.len, shape.num_segments as usize);
        // Without a row map, each segment needs a row. With one, the kernel reads an existing row whatever
        // the map contains, so one row is enough.
        let needed_rows = if self.indexer.page_row_map.is_none() { segments } else { 1 };
        let pitch = table.rows.pitch() as u64;
        // An empty table may have the address 0, which the kernel would take to mean that there is no table.
        // The pitch is limited because the kernel holds it in 32 bits.
        entries > 0
            && table.rows.row_count(entries, segments) >= needed_rows
            && pitch < 1 << 31
            && pitch.saturating_mul(table.page_size as u64) >= shape.max_segment_size
    }
}

const fn is_32_or_64_bit(integers: IntRegion) -> bool {
    ScalarArray::supports(integers.element_type)
}

/// Returns whether the argument is either an immediate, or one 32-bit or 64-bit integer per row.
const fn is_supported_scalar(source: DeviceScalarSource) -> bool {
    match source {
        DeviceScalarSource::Immediate(_) => true,
        DeviceScalarSource::Sequence(values) => is_32_or_64_bit(values),
        DeviceScalarSource::Deferred(_) => false,
    }
}
