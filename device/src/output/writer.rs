//! Writes the selected items of a segment to its output row. The output for an item is its key, its index or
//! payload, or both.
//!
//! An item's *offset* is its position in the output row, which is less than min(k, length). Any thread may
//! write an item, but each offset must be written by only one thread. In a kernel with options, the methods
//! of `Segment` that write one item at an `offset` only store the index in a [list](super::list), from which
//! the row is written later.
//!
//! If the segment is shorter than k, the call may ask for the rest of the row to be padded with its *fill
//! key* and *fill value*.

use crate::arch::global::Global;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Scalar, opaque};
use crate::primitives::options::has_options;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, ValueKind};

/// The number of items that a thread loads before it writes any of them.
const ITEMS_PER_BATCH: usize = 4;

/// Writes the fill key and the fill value to element `$out_element` of the outputs. This is a macro because
/// the large kernels need more registers if it is a function.
macro_rules! fill_element {
    ($segment:ident, $out_element:ident) => {
        if $segment.params.flags.contains(Flags::WRITE_KEYS) {
            $segment.keys_out().store($out_element, <K as Scalar>::truncate($segment.params.fill_key));
        }
        match $segment.params.value_kind {
            ValueKind::None => {}
            ValueKind::Payload => $segment.fill_payload($out_element),
            ValueKind::IndexU32 | ValueKind::IndexI32 => {
                $segment.values_out::<u32>().store($out_element, $segment.params.fill_index as u32);
            }
            ValueKind::IndexI64 => {
                $segment.values_out::<u64>().store($out_element, $segment.params.fill_index as u64);
            }
        }
    };
}

impl<K: Key> Segment<'_, K> {
    /// Writes the item with index `index` at `offset` in the output row, reloading its key from the input.
    #[inline(always)]
    pub fn write_by_index(&self, offset: u32, index: u32) {
        self.write_with_optional_key(offset, index, || None);
    }

    /// Writes the item with index `index` at `offset` in the output row. The key is rebuilt from its [ordered
    /// key](crate::primitives::ordered_key) where possible. It is reloaded from the input if
    /// [`KeyOrder::key`] cannot rebuild it, as for a float zero, whose ordered key has lost the sign.
    #[inline(always)]
    pub fn write_ordered(&self, offset: u32, index: u32, ordered: K::Ordered, key_order: KeyOrder<K>) {
        self.write_with_optional_key(offset, index, || key_order.key(ordered));
    }

    /// Writes the item with index `index` and key `key` at `offset` in the output row.
    #[inline(always)]
    pub fn write_key(&self, offset: u32, index: u32, key: K) {
        self.write_with_optional_key(offset, index, || Some(key));
    }

    /// Writes the item with index `index` at `offset` in the output row. If `known_key` returns `None`, the
    /// key is reloaded from the input.
    ///
    /// A kernel with options only stores the index in its [list](super::list), and writes the row later.
    #[inline(always)]
    pub fn write_with_optional_key(&self, offset: u32, index: u32, known_key: impl FnOnce() -> Option<K>) {
        if has_options(self.params) {
            return self.index_list().store(offset, index);
        }
        let in_element = self.range.element(index);
        let out_element = self.output_start().wrapping_add(u64::from(offset));
        self.write_element(out_element, in_element, index, known_key);
    }

    /// Returns the key at `index`, given its ordered key. The key is reloaded from the input only if
    /// [`KeyOrder::key`] cannot rebuild it, as for a zero.
    #[inline(always)]
    pub fn recover_key(&self, index: u32, ordered: K::Ordered, key_order: KeyOrder<K>) -> K {
        match key_order.key(ordered) {
            Some(key) => key,
            None => self.keys.load(self.range.element(index)),
        }
    }

    /// Writes the items at the offsets `first`, `first + step`, … below `count`, reloading their keys from
    /// the input. The caller is thread `first` of the `step` threads that share this work. `index_of(offset)`
    /// returns the index of the item at an offset.
    #[inline(always)]
    pub fn write_from_indices(&self, first: u32, step: u32, count: u32, index_of: impl Fn(u32) -> u32) {
        // Batching the items pays only if a thread has more than one.
        let row = if count > step { self.key_index_row() } else { None };
        let Some(row) = row else {
            strided(first, count, step).for_each(|offset| self.write_by_index(offset, index_of(offset)));
            return;
        };
        for batch_start in strided(first, count, ITEMS_PER_BATCH as u32 * step) {
            // Load all indices, then all keys, and only then store, so that the loads are in flight together.
            let (mut indices, mut keys) = ([0u32; ITEMS_PER_BATCH], [K::ZERO; ITEMS_PER_BATCH]);
            for (i, index) in indices.iter_mut().enumerate() {
                *index = index_of((batch_start + i as u32 * step).min(count - 1));
            }
            for (key, &index) in keys.iter_mut().zip(&indices) {
                *key = self.keys.load(self.range.element(index));
            }
            for (i, (&key, &index)) in keys.iter().zip(&indices).enumerate() {
                let offset = batch_start + i as u32 * step;
                if offset < count {
                    row.write(offset, index, key);
                }
            }
        }
    }

    /// Writes each of this thread's `keys` at the corresponding entry of `offsets`, and skips the keys whose
    /// offset is not below min(k, length). `keys[i]` has the index `first + i × WARP_SIZE`. This method
    /// branches on the kind of output once, instead of once per item. It always writes directly to the
    /// output, so a kernel that collects its items in a [list](super::list) cannot use it.
    #[inline(always)]
    pub fn write_tile<const N: usize>(&self, mut offsets: [u32; N], first: u32, keys: &[K; N]) {
        #[inline(always)]
        fn store<T: Scalar>(row: Global<T>, offsets: &[u32], value: impl Fn(usize) -> T) {
            for (i, &offset) in offsets.iter().enumerate() {
                row.store_if(offset, offset < row.len() as u32, value(i));
            }
        }
        let (row_start, len) = (self.output_start(), self.selected_count().into());
        let index = |i: usize| first + i as u32 * WARP_SIZE;
        if self.params.flags.contains(Flags::WRITE_KEYS) {
            store(self.keys_out().slice(row_start, len), &offsets, |i| keys[i]);
        }
        match self.params.value_kind {
            ValueKind::None => {}
            ValueKind::IndexU32 | ValueKind::IndexI32 => {
                store(self.values_out().slice(row_start, len), &offsets, index)
            }
            ValueKind::IndexI64 => {
                store(self.values_out().slice(row_start, len), &offsets, |i| index(i) as u64)
            }
            // `opaque` keeps this loop from being unrolled. An array in registers can be indexed only by
            // constants, so each iteration reads `offsets[0]` and then rotates the array.
            ValueKind::Payload => {
                for i in 0..opaque(N as u32) as usize {
                    if offsets[0] < self.selected_count() && index(i) < self.len() {
                        self.copy_payload(row_start + u64::from(offsets[0]), self.range.element(index(i)));
                    }
                    offsets = core::array::from_fn(|j| offsets[(j + 1) % N]);
                }
            }
        }
    }

    /// Writes the item with index `index` to element `out_element` of the output buffers, reloading its key
    /// from the input.
    #[inline(always)]
    pub fn write_at_element(&self, out_element: u64, index: u32) {
        self.write_element(out_element, self.range.element(index), index, || None);
    }

    /// Like [`write_at_element`](Self::write_at_element), but loads the key only if `known_key` is `None`.
    #[inline(always)]
    pub fn write_known_at_element(&self, out_element: u64, index: u32, known_key: Option<K>) {
        self.write_element(out_element, self.range.element(index), index, || known_key);
    }

    /// Writes the item with index `index`, whose key is element `in_element` of the input buffer, to element
    /// `out_element` of the output buffers. The key is loaded only if `known_key` returns `None`.
    #[inline(always)]
    fn write_element(
        &self,
        out_element: u64,
        in_element: u64,
        index: u32,
        known_key: impl FnOnce() -> Option<K>,
    ) {
        if self.params.flags.contains(Flags::WRITE_KEYS) {
            let key = match known_key() {
                Some(key) => key,
                None => self.keys.load(in_element),
            };
            self.keys_out().store(out_element, key);
        }
        match self.params.value_kind {
            ValueKind::None => {}
            ValueKind::Payload => self.copy_payload(out_element, in_element),
            ValueKind::IndexU32 | ValueKind::IndexI32 => self.values_out::<u32>().store(out_element, index),
            ValueKind::IndexI64 => self.values_out::<u64>().store(out_element, u64::from(index)),
        }
    }

    /// Pads the output row from offset min(k, length) up to k, if the call asks for padding. The caller is
    /// thread `first` of the `step` threads that share this work. In a kernel with options it does nothing,
    /// because [`finish_row`](Self::finish_row) writes the padding.
    #[inline(always)]
    pub fn fill_padding(&self, first: u32, step: u32) {
        if !self.params.flags.contains(Flags::FILL) || has_options(self.params) {
            return;
        }
        // The offset has 64 bits, because the last offset plus `step` may overflow 32 bits.
        let mut offset = u64::from(self.selected_count()) + u64::from(first);
        while offset < u64::from(self.output_len) {
            let out_element = self.output_start().wrapping_add(offset);
            fill_element!(self, out_element);
            offset += u64::from(step);
        }
    }

    /// Writes the fill key and the fill value to element `out_element` of the output buffers.
    #[inline(always)]
    pub fn fill_element(&self, out_element: u64) {
        fill_element!(self, out_element);
    }

    /// Returns a writer for the output row's keys and indices, which needs no branch per item. Returns `None`
    /// except in the common case that the call writes keys and 32-bit indices, and the kernel has no options.
    #[inline(always)]
    pub fn key_index_row(&self) -> Option<KeyIndexRow<K>> {
        let has_indices = matches!(self.params.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32);
        // Build the writer even if `None` is returned. Otherwise its value would be undefined on that path,
        // and the assembler reserves the registers of an undefined value from the start of the kernel.
        let (row_start, k) = (self.output_start(), self.selected_count().into());
        let row = KeyIndexRow {
            keys: self.keys_out().slice(row_start, k),
            indices: self.values_out().slice(row_start, k),
        };
        (has_indices && self.params.flags.contains(Flags::WRITE_KEYS) && !has_options(self.params))
            .then_some(row)
    }

    /// Writes the item with index `index` and ordered key `ordered` at `offset` in the output row. `row` is
    /// the result of [`key_index_row`](Self::key_index_row), which the caller computes once for all items.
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

    /// Returns the whole output buffer for keys.
    #[inline(always)]
    pub(crate) fn keys_out(&self) -> Global<K> {
        // SAFETY: the host has checked that every output row is within the buffer, which stays alive while
        // the kernel runs.
        unsafe { Global::new(self.params.keys_out, u64::MAX) }
    }

    /// Returns the whole output buffer for values (indices or payloads), as elements of type `T`.
    #[inline(always)]
    pub(crate) fn values_out<T: Scalar>(&self) -> Global<T> {
        // SAFETY: the host has checked that the buffer is aligned to its elements and contains every output
        // row. The buffer stays alive while the kernel runs.
        unsafe { Global::new(self.params.values_out, u64::MAX) }
    }

    /// Returns the widest access (1, 2, 4 or 8 bytes) that divides the payload size and the addresses of both
    /// payload buffers.
    #[inline(always)]
    fn payload_access_bytes(&self) -> u32 {
        // Few calls have payloads, so `opaque` keeps the compiler from computing this in advance and holding
        // it in a register.
        let (destination, source) =
            (opaque(self.params.values_out as u32), opaque(self.params.values_in as u32));
        // The lowest set bit of the OR is the largest power of two that divides all of its terms. The term 8
        // limits the result to 8.
        let bits = destination | source | opaque(self.params.payload_bytes.into()) | 8;
        bits.isolate_lowest_one()
    }

    /// Copies the payload of input element `in_element` to output element `out_element`. This method is
    /// inlined wherever items are written, so it uses one loop for all access widths to keep the code small.
    #[inline(always)]
    pub(super) fn copy_payload(&self, out_element: u64, in_element: u64) {
        #[inline(always)]
        fn copy<T: Scalar>(destination: u64, source: u64) {
            // SAFETY: the host has checked that every output row is within its buffer. The buffer's address
            // and the payload size are multiples of the size of `T`.
            let destination = unsafe { Global::<T>::new(destination, 1) };
            // SAFETY: the host has checked that the input payloads cover the same elements as the keys. The
            // buffer's address and the payload size are multiples of the size of `T`.
            let source = unsafe { Global::<T>::new(source, 1) };
            destination.store(0, source.load(0));
        }
        let (access_bytes, bytes) = (self.payload_access_bytes(), u32::from(self.params.payload_bytes));
        let mut destination = self.params.values_out.wrapping_add(out_element.wrapping_mul(bytes.into()));
        let mut source = self.params.values_in.wrapping_add(in_element.wrapping_mul(bytes.into()));
        let mut remaining = bytes;
        while remaining > 0 {
            match access_bytes {
                8 => copy::<u64>(destination, source),
                4 => copy::<u32>(destination, source),
                2 => copy::<u16>(destination, source),
                _ => copy::<u8>(destination, source),
            }
            destination = destination.wrapping_add(access_bytes.into());
            source = source.wrapping_add(access_bytes.into());
            remaining -= access_bytes.min(remaining);
        }
    }

    /// Writes the fill value as the payload of output element `out_element`. The call gives the fill value as
    /// two little-endian words of 8 bytes.
    #[inline(always)]
    fn fill_payload(&self, out_element: u64) {
        let bytes = u64::from(self.params.payload_bytes);
        let out = self.values_out::<u8>();
        let mut byte = 0u64;
        while byte < bytes {
            let word = if byte < 8 { self.params.fill_value_lo } else { self.params.fill_value_hi };
            out.store(out_element.wrapping_mul(bytes) + byte, word.wrapping_shr(8 * (byte as u32 & 7)) as u8);
            byte += 1;
        }
    }
}

/// The first min(k, length) slots of an output row that consists of keys and 32-bit indices.
///
/// It deliberately holds no reference to the kernel's parameters. If such a reference were inside an
/// `Option`, the compiler would copy the parameters to local memory.
#[derive(Clone, Copy, Debug)]
pub struct KeyIndexRow<K> {
    keys: Global<K>,
    indices: Global<u32>,
}

impl<K: Key> KeyIndexRow<K> {
    /// Writes `key` and `index` at `offset` in the output row.
    #[inline(always)]
    pub fn write(&self, offset: u32, index: u32, key: K) {
        self.keys.store(offset.into(), key);
        self.indices.store(offset.into(), index);
    }
}
