//! A fast row, as all threads that work on it see it.
//!
//! It is read in [vectors](crate::primitives::vectors), and may have a head.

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

/// The fast path makes each key an `f32` of which the largest is the best. This is the order of these.
pub(super) const F32_ORDER: KeyMasks<u32> = KeyMasks::<u32>::narrowed(KeyType::F32.masks());

/// Such a key as the value of an item to [rank](super::super::rank), of which the least is the best.
#[inline(always)]
pub(super) fn key_to_item_value(key: f32) -> u32 {
    !F32_ORDER.ordered(key.to_bits())
}

/// The key of such a value. A zero is +0.
#[inline(always)]
pub(super) fn item_value_to_key(value: u32) -> f32 {
    f32::from_bits(F32_ORDER.bits(!value))
}

/// The ordered key that the general path has for such a key, which is no NaN.
#[inline(always)]
pub(in super::super) fn normalized_to_ordered<K: Key>(key: f32, params: &ServingParams) -> u32 {
    let has = params.fast_path.flags;
    let number = if has.contains(FastPathFlags::SMALLEST) { -key } else { key };
    params.order.ordered_key(left_aligned_bits(f32_to_key::<K>(
        number,
        K::BYTES == 2 && has.contains(FastPathFlags::F16_KEYS),
    )))
}

#[derive(Clone, Copy)]
pub(super) struct FastRow<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    pub(super) fast_params: &'p FastPathParams,
    /// For what few calls have.
    pub(super) parameter: Parameter<ServingParams>,
    pub(super) row_index: u32,
    pub(super) start: u32,
    pub(super) head_len: u32,
    pub(super) len: u32,
    /// The lower half of its number in the row map of the page table, if there is one. The load may still be
    /// under way.
    pub(super) row_map_entry: u32,
    key: PhantomData<K>,
}

impl<'p, K: Key, const THREADS: u32, const IN_CLUSTER: bool> FastRow<'p, K, THREADS, IN_CLUSTER> {
    /// Row `number`, with the keys that may be loaded before its length is known.
    ///
    /// # Safety
    ///
    /// In a launch of the serving kernel. The parameter describes live device memory, and has these `rows`
    /// and that one.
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

    /// The row that the block has [noted](Self::note), without its head. The assembler cannot tell that it is
    /// the same, so it keeps nothing of earlier steps in its registers.
    ///
    /// # Safety
    ///
    /// As above, and a barrier has followed the note.
    #[inline(always)]
    pub(super) unsafe fn from_header(
        fast_params: &'p FastPathParams,
        parameter: Parameter<ServingParams>,
        note: &SharedCell<FastRowHeader>,
    ) -> Self {
        let FastRowHeader([row_index, start, len, row_map_entry]) = note.load();
        Self { fast_params, parameter, row_index, start, head_len: 0, len, row_map_entry, key: PhantomData }
    }

    /// Notes it for later steps. One thread, once for a row.
    #[inline(always)]
    pub(super) fn store_header(&self, note: &mut SharedCell<FastRowHeader>) {
        note.store(FastRowHeader([self.row_index, self.start, self.len, self.row_map_entry]));
    }

    /// Starts the load of its number in the row map, which should come together with its length.
    #[inline(always)]
    pub(super) fn load_row_map_entry(&mut self) {
        self.row_map_entry =
            self.row_map().load_lower_half_if(self.row_index, self.has_flag(FastPathFlags::ROW_MAP));
    }

    /// The row map, if the call has one.
    #[inline(always)]
    pub(super) fn row_map(&self) -> ScalarReader {
        // SAFETY: the host checked that a row map has a number for each row, and nothing is loaded without
        // one.
        unsafe { ScalarReader::in_memory(self.fast_params.row_map()) }
    }

    /// Returns false if the row then leaves the buffer or starts too far behind, and must not be read.
    #[inline(always)]
    pub(super) fn try_set_extent(&mut self, extent: RowExtent) -> bool {
        self.len = extent.len;
        if !self.has_flag(FastPathFlags::UNALIGNED) {
            return true;
        }
        self.start = extent.start;
        self.align();
        (self.start != RowExtent::SATURATED_START)
            & (self.first_element() + u64::from(self.len) <= self.fast_params.keys_len)
    }

    /// Gives it the head with which its vectors are aligned.
    #[inline(always)]
    pub(super) fn align(&mut self) {
        self.head_len = head_len::<K>(self.address());
    }

    #[inline(always)]
    pub(super) fn has_flag(&self, flag: FastPathFlags) -> bool {
        self.fast_params.flags.contains(flag)
    }

    /// That of its first key in the buffer.
    #[inline(always)]
    fn first_element(&self) -> u64 {
        u64::from(self.row_index) * self.fast_params.pitch + u64::from(self.start)
    }

    /// That of its first key.
    #[inline(always)]
    pub(super) fn address(&self) -> u64 {
        self.fast_params.keys.wrapping_add(self.first_element().wrapping_mul(K::BYTES.into()))
    }

    /// The position behind its last key.
    #[inline(always)]
    pub(super) fn end_position(&self) -> u32 {
        self.head_len + self.len
    }

    /// Its keys by their indices.
    #[inline(always)]
    pub(super) fn keys_by_index(&self) -> Global<K> {
        // SAFETY: the host has checked that the row lies within the buffer, or `try_set_extent` has.
        unsafe { Global::new(self.address(), self.len.into()) }
    }

    /// The keys of its vectors, by their positions, once it is [aligned](Self::align).
    #[inline(always)]
    pub(super) fn keys_by_position(&self) -> Global<K> {
        // SAFETY: as above. So do its vectors, unless the call has `CUT_VECTORS`; then only the row's own
        // keys are loaded from the first and the last.
        unsafe { keys_by_position(self.address(), u64::MAX) }
    }

    /// The same row, for which the compiler keeps no address of an earlier step in its registers.
    #[inline(always)]
    pub(super) fn rematerialize(&self) -> Self {
        Self { row_index: opaque(self.row_index), ..*self }
    }

    /// The same row with another copy of the parameter's `rows`. With one that is read anew, the compiler
    /// keeps nothing of an earlier step for the next, and computes nothing ahead of a branch.
    #[inline(always)]
    pub(super) fn with_fast_params<'r>(
        &self,
        fast_params: &'r FastPathParams,
    ) -> FastRow<'r, K, THREADS, IN_CLUSTER> {
        let Self { parameter, row_index, start, head_len, len, row_map_entry, key, .. } = *self;
        FastRow { fast_params, parameter, row_index, start, head_len, len, row_map_entry, key }
    }

    /// The number of a key whose bits are the highest ones of a word.
    #[inline(always)]
    pub(super) fn bits_to_f32(&self, bits: u32) -> f32 {
        key_bits_to_f32(bits, self.is_f16())
    }

    #[inline(always)]
    pub(super) fn is_f16(&self) -> bool {
        K::BYTES == 2 && self.has_flag(FastPathFlags::F16_KEYS)
    }

    /// 1 or −1: the factor that makes the best key the largest.
    #[inline(always)]
    pub(super) fn sign(&self) -> f32 {
        if self.has_flag(FastPathFlags::SMALLEST) { -1.0 } else { 1.0 }
    }

    /// The key with these highest bits as the paths have it. Both zeros become +0.
    #[inline(always)]
    pub(super) fn normalize_key(&self, bits: u32) -> f32 {
        multiply_add(self.bits_to_f32(bits), self.sign(), 0.0)
    }

    /// Loads keys of the row as the paths have them, all at once.
    #[inline(always)]
    pub(super) fn load_normalized_keys<const N: usize>(&self, indices: [u32; N]) -> [f32; N] {
        let keys = self.keys_by_index();
        indices.map(|index| left_aligned_bits(keys.load(index.into()))).map(|bits| self.normalize_key(bits))
    }

    /// The least magnitude of the keys that models use as masks or as forced choices: the greatest `f16`, or
    /// 1e9 even as a `bf16`. Such keys would stretch the range of the buckets.
    #[inline(always)]
    pub(super) fn outlier_magnitude(&self) -> f32 {
        if self.is_f16() { 65_504.0 } else { 9e8 }
    }

    #[inline(always)]
    pub(super) fn preference(&self) -> TiePreference {
        TiePreference::from_flags(Flags::from_bits_retain(self.fast_params.flags.bits()), self.len)
    }

    /// A key of the splitter as an item to [rank](super::super::rank).
    #[inline(always)]
    pub(super) fn splitter_item(&self, value: u32, index: u32) -> u64 {
        pack_item(value, self.preference().for_index(index))
    }
}
