//! Whether the serving kernel's usual paths will take the rows of a call. The planner must know before any
//! address is.

use super::params::is_padded;
use super::{DeviceCall, DeviceShape, KthRegions, Number, NumberSource, PayloadRegions, SegmentsForm};
use cluster_topk_abi::key_order::KeyKind;
use cluster_topk_abi::params::ValueKind;

impl DeviceCall {
    /// Whether it has [`UsualRows`](cluster_topk_abi::params::UsualRows), if its keys begin at a multiple of
    /// 16 bytes.
    pub(in crate::gpu) fn has_usual_rows(&self, shape: &DeviceShape) -> bool {
        let writes_narrow_indices = matches!(
            self.payload,
            PayloadRegions::Index { kind: ValueKind::IndexU32 | ValueKind::IndexI32, .. }
        );
        self.takes_any_float()
            && writes_narrow_indices
            && !self.contract.is_sorted()
            && self.kth == KthRegions::NONE
            && self.element_stride == 1
            && (self.has_rows_of_vectors(shape) || self.has_simple_starts(shape))
            && self.has_simple_map(shape)
    }

    /// Whether its keys are floats that compare by their values, and all may be selected.
    pub(super) fn takes_any_float(&self) -> bool {
        self.key_type.kind() == KeyKind::Float && self.eligible.keeps_indices() && !self.eligible.by_magnitude
    }

    /// Whether every row, up to its bound, consists of whole vectors of 16 bytes that lie within the buffer.
    fn has_rows_of_vectors(&self, shape: &DeviceShape) -> bool {
        let are_rows =
            matches!(self.segments, SegmentsForm::Rows { .. }) && (self.is_known() || is_padded(self, shape));
        let per_vector = 16 / u64::from(self.key_type.width().bytes());
        let end = last_row(shape).saturating_add(shape.max_size.next_multiple_of(per_vector));
        are_rows
            && (shape.num_segments <= 1 || shape.row_pitch.is_multiple_of(per_vector))
            && end <= shape.readable_elements
    }

    /// Whether the rows have starts and lengths of 32 bits, and one `k`.
    fn has_simple_starts(&self, shape: &DeviceShape) -> bool {
        let SegmentsForm::Rows { size: Number { source: NumberSource::Sequence(sizes), .. }, .. } =
            self.segments
        else {
            return false;
        };
        self.indexer.starts.is_some_and(|starts| starts.scalar.bytes() == 4)
            && sizes.scalar.bytes() == 4
            && matches!(self.k.source, NumberSource::Immediate(_))
            && last_row(shape) <= shape.readable_elements
    }

    /// Whether there is an offset of at least 32 bits, or a page table of 32 bits whose rows are as long as
    /// the segments, or neither.
    fn has_simple_map(&self, shape: &DeviceShape) -> bool {
        let offset = self.index_offset.map_or(NumberSource::Immediate(0), |offset| offset.source);
        let Some(table) = self.page_table else {
            return match offset {
                NumberSource::Immediate(_) => true,
                NumberSource::Deferred(offsets) | NumberSource::Sequence(offsets) => {
                    offsets.scalar.bytes() >= 4
                }
            };
        };
        let entries = table.entries.region.len;
        let segments = shape.num_segments as usize;
        let rows = table.rows.count(entries, segments);
        let has_rows = match self.indexer.page_rows {
            None => rows >= segments,
            Some(row_map) => rows > 0 && row_map.scalar.bytes() == 4,
        };
        let pitch = table.rows.pitch(entries, segments) as u64;
        table.page_size.is_power_of_two()
            && table.entries.scalar.bytes() == 4
            && offset == NumberSource::Immediate(0)
            && has_rows
            && pitch <= u32::MAX.into()
            && pitch.saturating_mul(table.page_size as u64) >= shape.max_size
    }
}

/// The element at which the last row begins.
pub(super) const fn last_row(shape: &DeviceShape) -> u64 {
    shape.row_pitch.saturating_mul(shape.num_segments.saturating_sub(1))
}
