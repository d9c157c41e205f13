//! Writes the items of a sort, which are so many that the instructions for each count.

use crate::arch::global::Global;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::{Flags, ValueKind};

impl<K: Key> Segment<'_, K> {
    /// A function like [`write_ordered`](Self::write_ordered) of an offset, an ordered key and an index. It
    /// computes the addresses of the row only once.
    #[inline(always)]
    pub fn sorted_writer(&self) -> impl Fn(u32, K::Ordered, u32) {
        let (key_order, kind) = (KeyOrder::from_params(self.params), self.params.value_kind);
        let writes_keys = self.flags().contains(Flags::WRITE_KEYS);
        let (row, len) = (self.output_start(), self.selected_count().into());
        let keys = self.keys_out().slice(row, len);
        let narrow: Global<u32> = self.values_out().slice(row, len);
        let wide: Global<u64> = self.values_out().slice(row, len);
        let is_narrow = matches!(kind, ValueKind::IndexU32 | ValueKind::IndexI32);
        move |offset, ordered, index| {
            if writes_keys {
                keys.store(offset.into(), self.recover_key(index, ordered, key_order));
            }
            if is_narrow {
                narrow.store(offset.into(), index);
            } else if kind == ValueKind::IndexI64 {
                wide.store(offset.into(), index.into());
            } else if kind == ValueKind::Payload {
                self.copy_payload(row.wrapping_add(offset.into()), self.range.element(index));
            }
        }
    }
}
