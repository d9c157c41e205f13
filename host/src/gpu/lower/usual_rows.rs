//! Whether the serving kernel's usual paths will take the rows of a call. The planner must know before any
//! address is.

use super::{DeviceCall, DeviceShape, Integers, KthRegions, NumberSource, PayloadRegions, SegmentsForm};
use crate::key::Direction;
use cluster_topk_abi::key_order::KeyKind;

impl DeviceCall {
    /// Whether it has [`UsualRows`](cluster_topk_abi::params::UsualRows).
    pub(in crate::gpu) fn has_usual_rows(&self, shape: &DeviceShape) -> bool {
        let SegmentsForm::Rows { size, .. } = &self.segments else { return false };
        let eligible = &self.eligible;
        let offset = self.index_offset.map_or(NumberSource::Immediate(0), |offset| offset.source);
        // With starts the kernel checks where each row ends.
        let reached_in_last_row = if self.indexer.starts.is_some() { 0 } else { shape.max_size };

        self.key_type.kind() == KeyKind::Float
            && !eligible.by_magnitude
            && eligible.mask.is_none()
            && eligible.first == 0
            && eligible.last == 0
            && (eligible.skipped == 0 || self.direction == Direction::Largest)
            && !matches!(self.payload, PayloadRegions::Values { .. })
            && self.kth == KthRegions::NONE
            && self.element_stride == 1
            && matches!(self.k.source, NumberSource::Immediate(_))
            && is_known_or_words(size.source)
            && self.indexer.starts.is_none_or(are_words)
            && last_row(shape).saturating_add(reached_in_last_row) <= shape.readable_elements
            && self.shares_lengths_exactly(shape)
            && (is_known_or_words(offset) || matches!(offset, NumberSource::Deferred(one) if are_words(one)))
            && (self.page_table.is_none() || offset == NumberSource::Immediate(0))
            && self.page_table.is_none_or(|table| table.page_size.is_power_of_two())
            && self.page_table.is_none_or(|table| are_words(table.entries))
            && self.indexer.page_rows.is_none_or(are_words)
            && self.has_a_page_for_every_key(shape)
    }

    /// Whether a multiplication of 32 bits finds the length that a row shares with others.
    pub(super) fn shares_lengths_exactly(&self, shape: &DeviceShape) -> bool {
        shape.num_segments.saturating_mul(self.indexer.sizes.next_n as u64) <= 1 << 31
    }

    /// Whether its page table, if there is one, has a row for each segment that is as long as the longest.
    fn has_a_page_for_every_key(&self, shape: &DeviceShape) -> bool {
        let Some(table) = self.page_table else { return true };
        let (entries, segments) = (table.entries.region.len, shape.num_segments as usize);
        let needed_rows = if self.indexer.page_rows.is_none() { segments } else { 1 };
        let pitch = table.rows.pitch(entries, segments) as u64;
        table.rows.count(entries, segments) >= needed_rows
            && pitch < 1 << 31
            && pitch.saturating_mul(table.page_size as u64) >= shape.max_size
    }
}

/// Whether they have 32 or 64 bits.
pub(super) const fn are_words(integers: Integers) -> bool {
    integers.scalar.bytes() >= 4
}

/// Whether the host knows the number, or each row has its own, of 32 or 64 bits.
pub(super) const fn is_known_or_words(number: NumberSource) -> bool {
    match number {
        NumberSource::Immediate(_) => true,
        NumberSource::Sequence(each) => are_words(each),
        NumberSource::Deferred(_) => false,
    }
}

/// The element at which the last row begins.
pub(super) const fn last_row(shape: &DeviceShape) -> u64 {
    shape.row_pitch.saturating_mul(shape.num_segments.saturating_sub(1))
}
