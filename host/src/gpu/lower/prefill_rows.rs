//! Whether the prefill kernel can take the rows of a call. The planner must know before any address is.

use super::usual_rows::last_row;
use super::{DeviceCall, DeviceShape, KthRegions, NumberSource, PayloadRegions, SegmentsForm};

impl DeviceCall {
    /// Whether it has [`PrefillRows`](cluster_topk_abi::params::PrefillRows), and no option or output that
    /// the kernel lacks.
    pub(in crate::gpu) fn has_prefill_rows(&self, shape: &DeviceShape) -> bool {
        let has_its_outputs = !matches!(self.payload, PayloadRegions::Values { .. })
            && !self.contract.is_sorted()
            && self.kth == KthRegions::NONE;
        self.takes_any_float() && has_its_outputs && self.element_stride == 1 && self.has_rows_of_words(shape)
    }

    /// Whether they are strided rows with one `k`, whose lengths and starts have 32 bits if they lie in
    /// device memory.
    fn has_rows_of_words(&self, shape: &DeviceShape) -> bool {
        let SegmentsForm::Rows { size, .. } = &self.segments else { return false };
        let are_sizes_words = match size.source {
            NumberSource::Immediate(_) => true,
            NumberSource::Sequence(sizes) => sizes.scalar.bytes() == 4,
            NumberSource::Deferred(_) => false,
        };
        are_sizes_words
            && self.indexer.starts.is_none_or(|starts| starts.scalar.bytes() == 4)
            && matches!(self.k.source, NumberSource::Immediate(_))
            && last_row(shape) <= shape.readable_elements
            && shape.num_segments.saturating_mul(self.indexer.sizes.next_n as u64) <= 1 << 31
    }
}
