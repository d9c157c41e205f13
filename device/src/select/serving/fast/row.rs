//! A row on the fast path, and the conversions between the [representations of a key](super).
//!
//! The row is read in aligned [vectors](crate::primitives::vectors) of 16 bytes, so the first vector may
//! start with a *head* of keys that do not belong to the row. A key's *position* counts the head, and its
//! *index* does not.

use super::super::extent::RowExtent;
use super::super::memory::{FastRowHeader, SharedCell};
use super::super::rank::pack_item;
use crate::arch::float::multiply_add;
use crate::arch::global::Global;
use crate::arch::opaque;
use crate::arch::parameter::Parameter;
use crate::primitives::ordered_key::Key;
use crate::primitives::scalars::ScalarReader;
use crate::primitives::ties::TiePreference;
use crate::primitives::vectors::{
    f32_to_key, head_len, key_bits_to_f32, keys_by_position, left_aligned_bits,
};
use cluster_topk_abi::key_order::{KeyMasks, KeyType};
use cluster_topk_abi::params::{FastPathFlags, FastPathParams, Flags, ServingParams};
use core::marker::PhantomData;

/// Maps the bits of an `f32` to a `u32` with the same order (`ordered`), and back (`bits`).
pub(super) const F32_ORDER: KeyMasks<u32> = KeyMasks::<u32>::narrowed(KeyType::F32.masks());

/// Converts a normalised key to the value by which its item is [ranked](super::super::rank). The best key has
/// the smallest value.
#[inline(always)]
pub(super) fn key_to_item_value(key: f32) -> u32 {
    !F32_ORDER.ordered(key.to_bits())
}

/// Converts an item value back to its normalised key. A zero comes back as +0.
#[inline(always)]
pub(super) fn item_value_to_key(value: u32) -> f32 {
    f32::from_bits(F32_ORDER.bits(!value))
}

/// Converts a [normalised key](super), which must not be a NaN, to the ordered key that the general path
/// uses.
#[inline(always)]
pub(in super::super) fn normalized_to_ordered<K: Key>(key: f32, params: &ServingParams) -> u32 {
    let flags = params.fast_path.flags;
    let original_key = if flags.contains(FastPathFlags::SMALLEST) { -key } else { key };
    params.order.ordered_key(left_aligned_bits(f32_to_key::<K>(
        original_key,
        K::BYTES == 2 && flags.contains(FastPathFlags::F16_KEYS),
    )))
}

/// A row on the fast path. All threads that work on the row hold the same values.
#[derive(Clone, Copy)]
pub(super) struct FastRow<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    pub(super) fast_params: &'p FastPathParams,
    /// The whole kernel parameter, for the settings that few calls use, and for reloading `fast_params`.
    pub(super) parameter: Parameter<ServingParams>,
    pub(super) row_index: u32,
    /// The number of keys to skip at the beginning of the input buffer's row.
    pub(super) start: u32,
    /// The number of keys in the first vector that precede the row's first key.
    pub(super) head_len: u32,
    pub(super) len: u32,
    /// The low 32 bits of this row's entry in the *row map*, an optional array that says which row of the
    /// page table each row of keys uses. The load may still be in flight.
    pub(super) row_map_entry: u32,
    key: PhantomData<K>,
}

impl<'p, K: Key, const THREADS: u32, const IN_CLUSTER: bool> FastRow<'p, K, THREADS, IN_CLUSTER> {
    /// Returns row `row_index` before its length has been loaded. `len` is set to the number of keys that may
    /// be loaded without waiting for the length: either the maximum length, or 0.
    ///
    /// # Safety
    ///
    /// The caller must be running the serving kernel. `parameter` must describe live device memory,
    /// `fast_params` must come from `parameter`, and the call must have a row `row_index`.
    #[inline(always)]
    pub(super) unsafe fn with_early_len(
        fast_params: &'p FastPathParams,
        parameter: Parameter<ServingParams>,
        row_index: u32,
    ) -> Self {
        Self {
            fast_params,
            parameter,
            row_index,
            start: 0,
            head_len: 0,
            len: fast_params.early_load_len,
            row_map_entry: 0,
            key: PhantomData,
        }
    }

    /// Reloads the row that [`store_header`](Self::store_header) has saved, with a `head_len` of 0. The
    /// assembler (ptxas) cannot tell that this is the same row, so it need not hold the row's values in
    /// registers between the steps.
    ///
    /// # Safety
    ///
    /// The conditions of [`with_early_len`](Self::with_early_len) apply to the saved row, and a barrier must
    /// have followed the call of `store_header`.
    #[inline(always)]
    pub(super) unsafe fn from_header(
        fast_params: &'p FastPathParams,
        parameter: Parameter<ServingParams>,
        header: &SharedCell<FastRowHeader>,
    ) -> Self {
        let FastRowHeader([row_index, start, len, row_map_entry]) = header.load();
        Self { fast_params, parameter, row_index, start, head_len: 0, len, row_map_entry, key: PhantomData }
    }

    /// Saves the row in shared memory for later steps. One thread calls this, once per row.
    #[inline(always)]
    pub(super) fn store_header(&self, header: &mut SharedCell<FastRowHeader>) {
        header.store(FastRowHeader([self.row_index, self.start, self.len, self.row_map_entry]));
    }

    /// Starts loading `row_map_entry`. Call this before waiting for the row's length, so that the loads
    /// overlap.
    #[inline(always)]
    pub(super) fn load_row_map_entry(&mut self) {
        self.row_map_entry =
            self.row_map().load_lower_half_if(self.row_index, self.has_flag(FastPathFlags::ROW_MAP));
    }

    /// Returns a reader for the page table's row map. Load from it only if the call has a row map.
    #[inline(always)]
    pub(super) fn row_map(&self) -> ScalarReader {
        // SAFETY: the host has checked that a row map has an entry for each row. If the call has no row map,
        // nothing is loaded through the reader.
        unsafe { ScalarReader::in_memory(self.fast_params.row_map()) }
    }

    /// Sets the row's start, length and head. Returns false if the row extends past the end of the buffer, or
    /// if its start is too large to represent. Such a row must not be read.
    #[inline(always)]
    pub(super) fn try_set_extent(&mut self, extent: RowExtent) -> bool {
        self.len = extent.len;
        // Without `UNALIGNED`, the row has neither a start nor a head, and the host has checked its extent.
        if !self.has_flag(FastPathFlags::UNALIGNED) {
            return true;
        }
        self.start = extent.start;
        self.align();
        (self.start != RowExtent::SATURATED_START)
            & (self.first_element() + u64::from(self.len) <= self.fast_params.keys_len)
    }

    /// Sets `head_len` so that the row's vectors are aligned to 16 bytes.
    #[inline(always)]
    pub(super) fn align(&mut self) {
        self.head_len = head_len::<K>(self.address());
    }

    #[inline(always)]
    pub(super) fn has_flag(&self, flag: FastPathFlags) -> bool {
        self.fast_params.flags.contains(flag)
    }

    /// Returns the offset of the row's first key in the buffer, in keys.
    #[inline(always)]
    fn first_element(&self) -> u64 {
        u64::from(self.row_index) * self.fast_params.pitch + u64::from(self.start)
    }

    /// Returns the device address of the row's first key.
    #[inline(always)]
    pub(super) fn address(&self) -> u64 {
        self.fast_params.keys.wrapping_add(self.first_element().wrapping_mul(K::BYTES.into()))
    }

    /// Returns the position just past the row's last key.
    #[inline(always)]
    pub(super) fn end_position(&self) -> u32 {
        self.head_len + self.len
    }

    /// Returns the row's keys as an array in which element 0 is the first key.
    #[inline(always)]
    pub(super) fn keys_by_index(&self) -> Global<K> {
        // SAFETY: either the host or `try_set_extent` has checked that the row is inside the buffer.
        unsafe { Global::new(self.address(), self.len.into()) }
    }

    /// Returns the row's keys as an array in which element 0 is the start of the first aligned vector. The
    /// row must have been [aligned](Self::align).
    #[inline(always)]
    pub(super) fn keys_by_position(&self) -> Global<K> {
        // SAFETY: either the host or `try_set_extent` has checked that the row is inside the buffer. Its
        // vectors are inside too, unless the call has `PARTIAL_VECTORS`. In that case, only the row's own
        // keys are loaded from the first and the last vector.
        unsafe { keys_by_position(self.address(), u64::MAX) }
    }

    /// Returns a copy with an opaque `row_index`, so that the compiler recomputes the row's addresses instead
    /// of keeping them in registers from an earlier step.
    #[inline(always)]
    pub(super) fn rematerialize(&self) -> Self {
        Self { row_index: opaque(self.row_index), ..*self }
    }

    /// Returns the row with another copy of its `fast_params`.
    ///
    /// Callers use this in two ways. A copy with some flags cleared lets the compiler drop the code for those
    /// flags. A copy that has just been read from the kernel parameter keeps the compiler from holding values
    /// of an earlier step in registers, and from hoisting computations out of a branch.
    #[inline(always)]
    pub(super) fn with_fast_params<'r>(
        &self,
        fast_params: &'r FastPathParams,
    ) -> FastRow<'r, K, THREADS, IN_CLUSTER> {
        let Self { parameter, row_index, start, head_len, len, row_map_entry, key, .. } = *self;
        FastRow { fast_params, parameter, row_index, start, head_len, len, row_map_entry, key }
    }

    /// Converts a key to `f32`. A 16-bit key must be in the upper half of `bits`.
    #[inline(always)]
    pub(super) fn bits_to_f32(&self, bits: u32) -> f32 {
        key_bits_to_f32(bits, self.is_f16())
    }

    #[inline(always)]
    pub(super) fn is_f16(&self) -> bool {
        K::BYTES == 2 && self.has_flag(FastPathFlags::F16_KEYS)
    }

    /// Returns the factor, 1 or −1, that makes the best key the largest.
    #[inline(always)]
    pub(super) fn sign(&self) -> f32 {
        if self.has_flag(FastPathFlags::SMALLEST) { -1.0 } else { 1.0 }
    }

    /// Returns the normalised key for `bits`, in which a 16-bit key must be in the upper half. Both zeros
    /// become +0.
    #[inline(always)]
    pub(super) fn normalize_key(&self, bits: u32) -> f32 {
        multiply_add(self.bits_to_f32(bits), self.sign(), 0.0)
    }

    /// Loads and normalises the keys at `indices`. All loads are in flight together.
    #[inline(always)]
    pub(super) fn load_normalized_keys<const N: usize>(&self, indices: [u32; N]) -> [f32; N] {
        let keys = self.keys_by_index();
        indices.map(|index| left_aligned_bits(keys.load(index.into()))).map(|bits| self.normalize_key(bits))
    }

    /// Returns the smallest magnitude at which a key counts as an outlier. Outliers are ignored when the
    /// range of the buckets is chosen, because they would stretch it.
    ///
    /// Models use such keys to mask an entry or to force its selection. They typically use the largest `f16`,
    /// or 1e9. The limit of 9e8 is a little lower, so that 1e9 still reaches it after rounding to `bf16`.
    #[inline(always)]
    pub(super) fn outlier_magnitude(&self) -> f32 {
        if self.is_f16() { 65_504.0 } else { 9e8 }
    }

    /// Returns the mapping between this row's indices and their
    /// [tie-break preferences](crate::primitives::ties).
    #[inline(always)]
    pub(super) fn preference(&self) -> TiePreference {
        // The tie-break flag has the same bit in `FastPathFlags` as in `Flags`.
        TiePreference::from_flags(Flags::from_bits_retain(self.fast_params.flags.bits()), self.len)
    }

    /// Packs a key in the splitter into an item for [ranking](super::super::rank): its item value, followed
    /// by its tie-break preference.
    #[inline(always)]
    pub(super) fn splitter_item(&self, value: u32, index: u32) -> u64 {
        pack_item(value, self.preference().for_index(index))
    }
}
