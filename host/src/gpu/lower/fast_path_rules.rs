//! The rule for the rows that the fast path takes. It needs no address, since the planner must know before
//! any is.
//!
//! Nothing else checks it. The planner hears the verdict, and starts a launch on the fast path only if there
//! is no obstacle. The lowering follows that start, and `plan` prints the obstacle.

use super::compact::writes_keys_separately;
use super::{
    DeviceCall, DeviceScalarSource, DeviceShape, IntRegion, KthRegions, PayloadRegions, SegmentsForm,
};
use crate::key::Direction;
use crate::plan::Obstacle;
use cluster_topk_abi::key_order::KeyKind;
use cluster_topk_abi::params::ScalarArray;

const NEEDS_32_OR_64_BITS: &str = "integers of 32 or 64 bits";

impl DeviceCall {
    /// What keeps it from having [`FastPathParams`](cluster_topk_abi::params::FastPathParams).
    pub(in crate::gpu) fn obstacle_to_fast_path(&self, shape: &DeviceShape) -> Option<Obstacle> {
        let offset = self.index_offset.map_or(DeviceScalarSource::Immediate(0), |offset| offset.source);
        let is_one_word = matches!(offset, DeviceScalarSource::Deferred(one) if is_32_or_64_bit(one));
        let table = self.page_table;
        // With starts the kernel checks where each row ends.
        let reached_in_last_row = if self.indexer.starts.is_some() { 0 } else { shape.max_segment_size };

        self.common_obstacle(shape, reached_in_last_row).or(Obstacle::first_unmet([
            (
                self.eligible.skipped_key == 0 || self.direction == Direction::Largest,
                "`skip_negative_infinity`",
                "a call for the largest keys",
            ),
            (is_supported_scalar(offset) || is_one_word, "`index_offsets`", NEEDS_32_OR_64_BITS),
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

    /// What rules out the fast path of the serving kernel and the prefill kernel alike. The kernel reads so
    /// many keys of the last row without a check.
    pub(super) fn common_obstacle(&self, shape: &DeviceShape, reached_in_last_row: u64) -> Option<Obstacle> {
        let size =
            if let SegmentsForm::Rows { size, .. } = &self.segments { Some(size.source) } else { None };
        let eligible = &self.eligible;
        let last_row = shape.row_pitch.saturating_mul(shape.num_segments.saturating_sub(1));
        // A multiplication of 32 bits finds the length that a row shares with others.
        let shares_exactly =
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
                last_row.saturating_add(reached_in_last_row) <= shape.readable_elements,
                "the buffer of the keys",
                "room for a whole last row",
            ),
            (shares_exactly, "`next_n`", "a product with the number of rows of at most 2^31"),
        ])
    }

    /// Whether its page table, if there is one, has a row for each segment that is as long as the longest.
    fn page_table_covers_all_keys(&self, shape: &DeviceShape) -> bool {
        let Some(table) = self.page_table else { return true };
        let (entries, segments) = (table.entries.region.len, shape.num_segments as usize);
        let needed_rows = if self.indexer.page_row_map.is_none() { segments } else { 1 };
        let pitch = table.rows.pitch() as u64;
        // An empty table may lie at address 0, which tells the kernel that there is none.
        entries > 0
            && table.rows.row_count(entries, segments) >= needed_rows
            && pitch < 1 << 31
            && pitch.saturating_mul(table.page_size as u64) >= shape.max_segment_size
    }
}

/// Whether they have 32 or 64 bits.
const fn is_32_or_64_bit(integers: IntRegion) -> bool {
    ScalarArray::supports(integers.element_type)
}

/// Whether the host knows the number, or each row has its own, of 32 or 64 bits.
const fn is_supported_scalar(number: DeviceScalarSource) -> bool {
    match number {
        DeviceScalarSource::Immediate(_) => true,
        DeviceScalarSource::Sequence(each) => is_32_or_64_bit(each),
        DeviceScalarSource::Deferred(_) => false,
    }
}
