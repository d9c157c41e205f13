//! Writes the output of the sort kernels. These kernels write so many items that every instruction per item
//! matters.

use crate::arch::global::Global;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::{Flags, ValueKind};

impl<K: Key> Segment<'_, K> {
    /// Returns a function `write(offset, ordered_key, index)` that writes one item to the output row. It has
    /// the same effect as [`write_ordered`](Self::write_ordered) in a kernel without options, but computes
    /// the row's addresses only once.
    #[inline(always)]
    pub fn sorted_writer(&self) -> impl Fn(u32, K::Ordered, u32) {
        let (key_order, value_kind) = (KeyOrder::from_params(self.params), self.params.value_kind);
        let writes_keys = self.flags().contains(Flags::WRITE_KEYS);
        let (row_start, len) = (self.output_start(), self.selected_count().into());
        let keys = self.keys_out().slice(row_start, len);
        let indices_u32: Global<u32> = self.values_out().slice(row_start, len);
        let indices_u64: Global<u64> = self.values_out().slice(row_start, len);
        let has_32_bit_indices = matches!(value_kind, ValueKind::IndexU32 | ValueKind::IndexI32);
        move |offset, ordered, index| {
            if writes_keys {
                keys.store(offset.into(), self.recover_key(index, ordered, key_order));
            }
            if has_32_bit_indices {
                indices_u32.store(offset.into(), index);
            } else if value_kind == ValueKind::IndexI64 {
                indices_u64.store(offset.into(), index.into());
            } else if value_kind == ValueKind::Payload {
                self.copy_payload(row_start.wrapping_add(offset.into()), self.range.element(index));
            }
        }
    }
}
