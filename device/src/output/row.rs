//! Writes a whole output row for a call with options, including its forced keys, translated indices, padding
//! and counts.
//!
//! The [*forced keys*](cluster_topk_abi::params::Eligibility) are the first and last few keys of a segment,
//! which an option puts in the result whatever their values. The *selected* items are chosen from the keys
//! between them, which form the segment's *window*.

use super::index_map::SegmentIndexMap;
use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, ValueKind};

/// The position of one output row, which is the same in the output buffers of keys and of values.
#[derive(Clone, Copy, Debug)]
pub struct OutputRowLayout {
    /// The offset of the row's first item, in elements.
    pub start: u64,
    /// The distance between consecutive items of the row, in elements.
    pub stride: u64,
}

/// The range of a segment's selected items that one set of threads writes. The range does not include the
/// forced keys. The forced keys that precede the selected items are written together with the part whose
/// `first` is 0. In index order, some forced keys follow the selected items, and these are written only if a
/// single part has all items.
#[derive(Clone, Copy, Debug)]
pub struct OutputPart {
    /// The position of the part's first item among the selected items.
    pub first: u32,
    /// The number of items in the part.
    pub len: u32,
    /// The number of selected items in all parts together.
    pub total: u32,
}

impl OutputPart {
    /// Returns the part that consists of all `count` selected items.
    #[inline(always)]
    pub const fn whole(count: u32) -> Self {
        Self { first: 0, len: count, total: count }
    }
}

impl<K: Key> Segment<'_, K> {
    /// Writes this thread's items of `part` to the output row. `self` must be the whole segment, not its
    /// window.
    ///
    /// The caller is thread `thread_index` of the `threads` threads that write the part, and it handles `N`
    /// items per iteration. `index_of(i)` returns the index of the part's `i`-th item, counted from the start
    /// of the segment.
    ///
    /// All forced keys precede the selected items in the row. The exception is output in index order, where
    /// the forced keys from the end of the segment come last.
    #[inline(always)]
    pub fn write_row<const N: usize>(
        &self,
        row: OutputRowLayout,
        thread_index: u32,
        threads: u32,
        part: OutputPart,
        index_of: impl Fn(u32) -> u32,
    ) {
        let (params, options) = (self.params, &self.params.options);
        // The numbers of forced keys at the start and at the end of the segment, limited to the length of the
        // output row.
        let (forced_first, forced_last) = options.eligibility.forced_counts(self.len());
        let forced_first = forced_first.min(self.output_len);
        let forced_last = forced_last.min(self.output_len - forced_first);
        let (item_count, element_of) = (forced_first + forced_last + part.total, |slot: u64| {
            row.start.wrapping_add(slot.wrapping_mul(row.stride))
        });
        // The number of forced keys that precede the selected items in the row.
        let forced_before =
            if params.flags.contains(Flags::BY_INDEX) { forced_first } else { forced_first + forced_last };
        // The threads write the slots `start_slot..end_slot` of the row, which include the forced keys that
        // belong to `part`.
        let start_slot = if part.first == 0 { 0 } else { forced_before + part.first };
        let end_slot =
            if part.len == part.total { item_count } else { forced_before + part.first + part.len };
        let index_for_slot = |slot: u32| match slot.wrapping_sub(forced_before + part.first) {
            // A selected item. The clamp keeps all accesses in bounds, even if `index_of` returns garbage.
            i if i < part.len => index_of(i).min(self.len().wrapping_sub(1)),
            // A forced key at the beginning of the segment.
            _ if slot < forced_first => slot,
            // A forced key at the end of the segment. These keys end at slot `forced_before`, or at
            // `item_count` in index order, and are as far from the end of the segment as from that slot.
            _ => self.len() - (if slot < forced_before { forced_before } else { item_count } - slot),
        };
        if start_slot + thread_index < end_slot {
            let index_map = SegmentIndexMap::new(&options.index_map, self.id);
            for first_slot in strided(start_slot + thread_index, end_slot, threads.saturating_mul(N as u32)) {
                // Slots past the end are clamped to the last item. This avoids a branch, so all loads are in
                // flight together.
                let slots: [u32; N] = core::array::from_fn(|i| first_slot + i as u32 * threads);
                let indices = slots.map(|slot| index_for_slot(slot.min(end_slot - 1)));
                let for_each_item = |store: &dyn Fn(u64, usize)| {
                    (0..N)
                        .filter(|&i| slots[i] < end_slot)
                        .for_each(|i| store(element_of(slots[i].into()), i))
                };
                let writes_keys = params.flags.contains(Flags::WRITE_KEYS);
                let keys = if writes_keys {
                    indices.map(|index| self.keys.load(self.range.element(index)))
                } else {
                    [K::ZERO; N]
                };
                let translated_indices = index_map.map_indices(indices);
                if writes_keys {
                    for_each_item(&|element, i| self.keys_out().store(element, keys[i]));
                }
                // The call may ask for the untranslated indices as an extra output.
                if options.raw_indices != 0 {
                    for_each_item(&|element, i| {
                        self.set_index(options.raw_indices, element, indices[i].into())
                    });
                }
                if !matches!(params.value_kind, ValueKind::None | ValueKind::Payload) {
                    for_each_item(&|element, i| {
                        self.set_index(params.values_out, element, translated_indices[i])
                    });
                }
            }
            if params.value_kind == ValueKind::Payload {
                strided(start_slot + thread_index, end_slot, threads).for_each(|slot| {
                    self.copy_payload(element_of(slot.into()), self.range.element(index_for_slot(slot)))
                });
            }
        }
    }

    /// Pads the output row after its items, and writes the segment's item count, each only if the call asks
    /// for it. `selected_count` is the number of items without the forced keys. The caller is thread
    /// `thread_index` of the `threads` threads that write the row.
    #[inline(always)]
    pub fn finish_row(&self, row: OutputRowLayout, thread_index: u32, threads: u32, selected_count: u32) {
        let (params, options) = (self.params, &self.params.options);
        let (forced_first, forced_last) = options.eligibility.forced_counts(self.len());
        let item_count = (forced_first + forced_last).min(self.output_len) + selected_count;
        let element_of = |slot: u64| row.start.wrapping_add(slot.wrapping_mul(row.stride));
        if params.flags.contains(Flags::FILL) {
            let mut slot = u64::from(item_count) + u64::from(thread_index);
            while slot < options.fill_len.max(self.output_len.into()) {
                self.fill_element(element_of(slot));
                if options.raw_indices != 0 {
                    self.set_index(options.raw_indices, element_of(slot), params.fill_index);
                }
                slot += u64::from(threads);
            }
        }
        if thread_index == 0 {
            self.set_count(options.item_counts, item_count);
        }
    }

    /// Stores `index` in element `element` of the index output at `address`. The index is truncated to 32
    /// bits unless the call has 64-bit indices.
    #[inline(always)]
    pub fn set_index(&self, address: u64, element: u64, index: i64) {
        if self.params.value_kind == ValueKind::IndexI64 {
            // SAFETY: the host has checked that every output row is within the buffer.
            unsafe { Global::<u64>::new(address, u64::MAX) }.store(element, index as u64);
        } else {
            // SAFETY: the host has checked that every output row is within the buffer.
            unsafe { Global::<u32>::new(address, u64::MAX) }.store(element, index as u32);
        }
    }

    /// Stores `count` as this segment's entry in the array of counts at `address`. It does nothing if
    /// `address` is 0.
    #[inline(always)]
    pub fn set_count(&self, address: u64, count: u32) {
        if address != 0 {
            // SAFETY: the host has checked that the output has one count per segment.
            unsafe { Global::new(address, self.num_segments().into()) }.store(self.id, count);
        }
    }

    /// Writes the key at `index` as this segment's k-th key, if the call asks for the k-th key.
    #[inline(always)]
    pub fn set_kth_key(&self, index: u32) {
        if self.params.options.kth_keys != 0 {
            let key = self.keys.load(self.range.element(index.min(self.len().wrapping_sub(1))));
            // SAFETY: the host has checked that the output has one key per segment.
            unsafe { Global::new(self.params.options.kth_keys, self.num_segments().into()) }
                .store(self.id, key);
        }
    }
}
