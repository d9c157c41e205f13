//! Writing the selected items of a segment to its output row: keys, and beside them payloads or indices.
//!
//! An item's *offset* is its place in the row, below min(k, length).

use crate::arch::global::Global;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Scalar, opaque};
use crate::primitives::options::has_options;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, ValueKind};

/// Items that a thread loads before it writes them.
const ITEMS_PER_BATCH: usize = 4;

/// Writes what rows are filled with to element `$to` of the outputs. A macro, since the compiler spends more
/// registers of the large kernels on a function.
macro_rules! fill_element {
    ($segment:ident, $to:ident) => {
        if $segment.params.flags.contains(Flags::WRITE_KEYS) {
            $segment.keys_out().store($to, <K as Scalar>::truncate($segment.params.fill_key));
        }
        match $segment.params.value_kind {
            ValueKind::None => {}
            ValueKind::Payload => $segment.fill_payload($to),
            ValueKind::IndexU32 | ValueKind::IndexI32 => {
                $segment.values_out::<u32>().store($to, $segment.params.fill_index as u32);
            }
            ValueKind::IndexI64 => {
                $segment.values_out::<u64>().store($to, $segment.params.fill_index as u64);
            }
        }
    };
}

impl<K: Key> Segment<'_, K> {
    /// Writes the item of key `index`, which is loaded again. Any thread, one for each offset.
    #[inline(always)]
    pub fn write_by_index(&self, offset: u32, index: u32) {
        self.write_with_optional_key(offset, index, || None);
    }

    /// Writes the item of key `index`. Its ordered key gives the key, unless that is a zero, whose sign it
    /// does not tell.
    #[inline(always)]
    pub fn write_ordered(&self, offset: u32, index: u32, ordered: K::Ordered, key_order: KeyOrder<K>) {
        self.write_with_optional_key(offset, index, || key_order.key(ordered));
    }

    /// Writes the item of key `index`, which is `key`.
    #[inline(always)]
    pub fn write_key(&self, offset: u32, index: u32, key: K) {
        self.write_with_optional_key(offset, index, || Some(key));
    }

    /// Writes the item of key `index`, which is loaded again if `known` does not give it.
    #[inline(always)]
    pub fn write_with_optional_key(&self, offset: u32, index: u32, known: impl FnOnce() -> Option<K>) {
        if has_options(self.params) {
            return self.index_list().store(offset, index);
        }
        let element = self.range.element(index);
        let to = self.output_start().wrapping_add(u64::from(offset));
        self.write_element(to, element, index, known);
    }

    /// Key `index` of an ordered key, which gives it unless it is a zero.
    #[inline(always)]
    pub fn recover_key(&self, index: u32, ordered: K::Ordered, key_order: KeyOrder<K>) -> K {
        match key_order.key(ordered) {
            Some(key) => key,
            None => self.keys.load(self.range.element(index)),
        }
    }

    /// Writes the items at the offsets `first`, `first + step`, … below `count`, whose keys are loaded again:
    /// `index(offset)` is the index of an item. Any thread, one for each offset.
    #[inline(always)]
    pub fn write_from_indices(&self, first: u32, step: u32, count: u32, index: impl Fn(u32) -> u32) {
        let row = if count > step { self.key_index_row() } else { None };
        let Some(row) = row else {
            strided(first, count, step).for_each(|offset| self.write_by_index(offset, index(offset)));
            return;
        };
        for first in strided(first, count, ITEMS_PER_BATCH as u32 * step) {
            // All indices are loaded before the first key, and all keys before the first is stored, so that
            // the loads are in flight together.
            let (mut items, mut keys) = ([0u32; ITEMS_PER_BATCH], [K::ZERO; ITEMS_PER_BATCH]);
            for (nth, item) in items.iter_mut().enumerate() {
                *item = index((first + nth as u32 * step).min(count - 1));
            }
            for (key, &item) in keys.iter_mut().zip(&items) {
                *key = self.keys.load(self.range.element(item));
            }
            for (nth, (&key, &item)) in keys.iter().zip(&items).enumerate() {
                let offset = first + nth as u32 * step;
                if offset < count {
                    row.write(offset, item, key);
                }
            }
        }
    }

    /// Writes those of a thread's `keys` whose offsets lie within the row. Their indices are [`WARP_SIZE`] apart,
    /// from `first` on. It asks for the kind of output once, and not for each item.
    #[inline(always)]
    pub fn write_tile<const N: usize>(&self, mut offsets: [u32; N], first: u32, keys: &[K; N]) {
        #[inline(always)]
        fn store<T: Scalar>(row: Global<T>, offsets: &[u32], value: impl Fn(usize) -> T) {
            for (nth, &offset) in offsets.iter().enumerate() {
                row.store_if(offset, offset < row.len() as u32, value(nth));
            }
        }
        let (row, len) = (self.output_start(), self.selected_count().into());
        let index = |nth: usize| first + nth as u32 * WARP_SIZE;
        if self.params.flags.contains(Flags::WRITE_KEYS) {
            store(self.keys_out().slice(row, len), &offsets, |nth| keys[nth]);
        }
        match self.params.value_kind {
            ValueKind::None => {}
            ValueKind::IndexU32 | ValueKind::IndexI32 => {
                store(self.values_out().slice(row, len), &offsets, index)
            }
            ValueKind::IndexI64 => {
                store(self.values_out().slice(row, len), &offsets, |nth| index(nth) as u64)
            }
            // The loop stays rolled, so it rotates the offsets: only constants can index registers.
            ValueKind::Payload => {
                for nth in 0..opaque(N as u32) as usize {
                    if offsets[0] < self.selected_count() && index(nth) < self.len() {
                        self.copy_payload(row + u64::from(offsets[0]), self.range.element(index(nth)));
                    }
                    offsets = core::array::from_fn(|at| offsets[(at + 1) % N]);
                }
            }
        }
    }

    /// Writes the item of key `index` to element `to` of the outputs.
    #[inline(always)]
    pub fn write_at_element(&self, to: u64, index: u32) {
        self.write_element(to, self.range.element(index), index, || None);
    }

    /// Like [`write_at_element`](Self::write_at_element), but loads the key only if it is not `known`.
    #[inline(always)]
    pub fn write_known_at_element(&self, to: u64, index: u32, known: Option<K>) {
        self.write_element(to, self.range.element(index), index, || known);
    }

    /// Writes the item of key `index`, which is element `element` of the key buffer, to element `to` of the
    /// outputs.
    #[inline(always)]
    fn write_element(&self, to: u64, element: u64, index: u32, known: impl FnOnce() -> Option<K>) {
        if self.params.flags.contains(Flags::WRITE_KEYS) {
            let key = match known() {
                Some(key) => key,
                None => self.keys.load(element),
            };
            self.keys_out().store(to, key);
        }
        match self.params.value_kind {
            ValueKind::None => {}
            ValueKind::Payload => self.copy_payload(to, element),
            ValueKind::IndexU32 | ValueKind::IndexI32 => self.values_out::<u32>().store(to, index),
            ValueKind::IndexI64 => self.values_out::<u64>().store(to, u64::from(index)),
        }
    }

    /// Fills the row from min(k, length) up to k, if the call asks for it: the part of thread `first` of
    /// `step` threads.
    #[inline(always)]
    pub fn fill_padding(&self, first: u32, step: u32) {
        if !self.params.flags.contains(Flags::FILL) || has_options(self.params) {
            return;
        }
        // 64 bits, since the last offset plus the step may exceed 32.
        let mut offset = u64::from(self.selected_count()) + u64::from(first);
        while offset < u64::from(self.output_len) {
            let to = self.output_start().wrapping_add(offset);
            fill_element!(self, to);
            offset += u64::from(step);
        }
    }

    /// Writes what rows are filled with to element `to` of the outputs.
    #[inline(always)]
    pub fn fill_element(&self, to: u64) {
        fill_element!(self, to);
    }

    /// The row in the outputs, if these are keys and indices of 32 bits: the common case, which takes no
    /// branch for each item.
    #[inline(always)]
    pub fn key_index_row(&self) -> Option<KeyIndexRow<K>> {
        let has_indices = matches!(self.params.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32);
        // Computed even if it is not returned: the assembler reserves the registers of an undefined value
        // from the start of the kernel.
        let (row, k) = (self.output_start(), self.selected_count().into());
        let row =
            KeyIndexRow { keys: self.keys_out().slice(row, k), indices: self.values_out().slice(row, k) };
        (has_indices && self.params.flags.contains(Flags::WRITE_KEYS) && !has_options(self.params))
            .then_some(row)
    }

    /// Writes the item of key `index` to its output offset, given its ordered key, and the
    /// [`key_index_row`](Self::key_index_row) if there is one.
    #[inline(always)]
    pub fn write_item(
        &self,
        row: Option<KeyIndexRow<K>>,
        (offset, index, ordered): (u32, u32, K::Ordered),
        key_order: KeyOrder<K>,
    ) {
        match row {
            Some(row) => row.write(offset, index, self.recover_key(index, ordered, key_order)),
            None => self.write_ordered(offset, index, ordered, key_order),
        }
    }

    #[inline(always)]
    pub(crate) fn keys_out(&self) -> Global<K> {
        // SAFETY: the host checked that every row of the output lies within the buffer, which lives while the
        // kernel runs.
        unsafe { Global::new(self.params.keys_out, u64::MAX) }
    }

    #[inline(always)]
    pub(crate) fn values_out<T: Scalar>(&self) -> Global<T> {
        // SAFETY: the host checked that every row of the output lies within the buffer, which lives while the
        // kernel runs, and that it is aligned to its elements.
        unsafe { Global::new(self.params.values_out, u64::MAX) }
    }

    /// The widest access, in bytes, that payloads and their addresses are multiples of: 1, 2, 4 or 8.
    #[inline(always)]
    fn payload_access_bytes(&self) -> u32 {
        // Opaque, so that the compiler does not compute this in advance and keep it in registers: few calls
        // have payloads.
        let (to, from) = (opaque(self.params.values_out as u32), opaque(self.params.values_in as u32));
        let bits = to | from | opaque(self.params.payload_bytes.into()) | 8;
        bits.isolate_lowest_one()
    }

    /// Copies the payload of an element. One loop for all widths keeps the code small, which is inlined
    /// wherever items are written.
    #[inline(always)]
    pub(super) fn copy_payload(&self, to: u64, element: u64) {
        #[inline(always)]
        fn copy<T: Scalar>(to: u64, from: u64) {
            // SAFETY: the host checked every row of the output against its buffer, which is aligned to the
            // unit, and payloads are whole units.
            let to = unsafe { Global::<T>::new(to, 1) };
            // SAFETY: the host checked the value buffer against the same elements as the key buffer; the rest
            // is as above.
            let from = unsafe { Global::<T>::new(from, 1) };
            to.store(0, from.load(0));
        }
        let (unit, bytes) = (self.payload_access_bytes(), u32::from(self.params.payload_bytes));
        let mut to = self.params.values_out.wrapping_add(to.wrapping_mul(bytes.into()));
        let mut from = self.params.values_in.wrapping_add(element.wrapping_mul(bytes.into()));
        let mut left = bytes;
        while left > 0 {
            match unit {
                8 => copy::<u64>(to, from),
                4 => copy::<u32>(to, from),
                2 => copy::<u16>(to, from),
                _ => copy::<u8>(to, from),
            }
            to = to.wrapping_add(unit.into());
            from = from.wrapping_add(unit.into());
            left -= unit.min(left);
        }
    }

    /// Writes the fill value as the payload of element `to` of the output.
    #[inline(always)]
    fn fill_payload(&self, to: u64) {
        let bytes = u64::from(self.params.payload_bytes);
        let out = self.values_out::<u8>();
        let mut byte = 0u64;
        while byte < bytes {
            let word = if byte < 8 { self.params.fill_value_lo } else { self.params.fill_value_hi };
            out.store(to.wrapping_mul(bytes) + byte, word.wrapping_shr(8 * (byte as u32 & 7)) as u8);
            byte += 1;
        }
    }
}

/// The selected part of an output row of keys and 32-bit indices. (It has no reference to the parameters: the
/// compiler copies these to local memory if it may be there or not.)
#[derive(Clone, Copy, Debug)]
pub struct KeyIndexRow<K> {
    keys: Global<K>,
    indices: Global<u32>,
}

impl<K: Key> KeyIndexRow<K> {
    /// Writes the item of key `index`, which is `key`. Any thread, one for each offset.
    #[inline(always)]
    pub fn write(&self, offset: u32, index: u32, key: K) {
        self.keys.store(offset.into(), key);
        self.indices.store(offset.into(), index);
    }
}
