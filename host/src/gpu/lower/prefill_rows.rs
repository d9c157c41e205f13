//! Whether the prefill kernel can take the rows of a call. The planner must know before any address is.

use super::usual_rows::{are_words, is_known_or_words, last_row};
use super::{DeviceCall, DeviceShape, KthRegions, NumberSource, PayloadRegions, SegmentsForm};
use cluster_topk_abi::key_order::KeyKind;

impl DeviceCall {
    /// Whether it has [`PrefillRows`](cluster_topk_abi::params::PrefillRows), and no option or output that
    /// the kernel lacks.
    pub(in crate::gpu) fn has_prefill_rows(&self, shape: &DeviceShape) -> bool {
        let SegmentsForm::Rows { size, .. } = &self.segments else { return false };
        let eligible = &self.eligible;

        self.key_type.kind() == KeyKind::Float
            && !eligible.by_magnitude
            && eligible.mask.is_none()
            && eligible.first == 0
            && eligible.last == 0
            && eligible.skipped == 0
            && !matches!(self.payload, PayloadRegions::Values { .. })
            && !self.contract.is_sorted()
            && self.kth == KthRegions::NONE
            && self.element_stride == 1
            && matches!(self.k.source, NumberSource::Immediate(_))
            && is_known_or_words(size.source)
            && self.indexer.starts.is_none_or(are_words)
            && last_row(shape) <= shape.readable_elements
            && self.shares_lengths_exactly(shape)
    }
}
