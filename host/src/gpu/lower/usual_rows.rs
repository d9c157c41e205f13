//! Whether the serving kernel's usual path will take the rows of a call. The planner must know before any
//! address is.

use super::params::is_padded;
use super::{DeviceCall, DeviceShape, KthRegions, NumberSource, PayloadRegions, SegmentsForm};
use cluster_topk_abi::key_order::KeyKind;
use cluster_topk_abi::params::ValueKind;

impl DeviceCall {
    /// Whether it has [`UsualRows`](cluster_topk_abi::params::UsualRows), if its keys begin at a multiple of
    /// 16 bytes.
    pub(in crate::gpu) fn has_usual_rows(&self, shape: &DeviceShape) -> bool {
        let takes_any_float = self.key_type.kind() == KeyKind::Float
            && self.eligible.keeps_indices()
            && !self.eligible.by_magnitude;
        let writes_narrow_indices = matches!(
            self.payload,
            PayloadRegions::Index { kind: ValueKind::IndexU32 | ValueKind::IndexI32, .. }
        );
        takes_any_float
            && writes_narrow_indices
            && !self.contract.is_sorted()
            && self.kth == KthRegions::NONE
            && self.has_rows_of_vectors(shape)
            && self.has_simple_pages(shape)
    }

    /// Whether every row, up to its bound, consists of whole vectors of 16 bytes that lie within the buffer.
    fn has_rows_of_vectors(&self, shape: &DeviceShape) -> bool {
        let are_rows =
            matches!(self.segments, SegmentsForm::Rows { .. }) && (self.is_known() || is_padded(self, shape));
        let per_vector = 16 / u64::from(self.key_type.width().bytes());
        let last_row = shape.row_pitch.saturating_mul(shape.num_segments.saturating_sub(1));
        are_rows
            && self.element_stride == 1
            && (shape.num_segments <= 1 || shape.row_pitch.is_multiple_of(per_vector))
            && last_row.saturating_add(shape.max_size.next_multiple_of(per_vector)) <= shape.readable_elements
    }

    /// Whether there is no page table, or one of 32 bits alone that has a whole row for each segment.
    fn has_simple_pages(&self, shape: &DeviceShape) -> bool {
        let Some(table) = self.page_table else { return true };
        let has_offset = self.index_offset.is_some_and(|offset| offset.source != NumberSource::Immediate(0));
        let entries =
            shape.num_segments.saturating_mul(shape.max_size.div_ceil(table.page_size.max(1) as u64));
        table.page_size.is_power_of_two()
            && table.entries.scalar.bytes() == 4
            && !has_offset
            && self.indexer.page_rows.is_none()
            && table.entries.region.len as u64 >= entries
    }
}
