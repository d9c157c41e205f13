//! A fast row, as all threads that work on it see it.
//!
//! It is read in [vectors](crate::primitives::vectors), and may have a head.

use super::super::extent::Extent;
use super::super::memory::{Note, NotedRow};
use super::super::rank::item_of;
use crate::arch::float::multiply_add;
use crate::arch::global::Global;
use crate::arch::opaque;
use crate::arch::parameter::Parameter;
use crate::primitives::numbers::Numbers;
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::Preference;
use crate::primitives::vectors::{bits_of, by_position, head_of, key_of_number, number_of};
use cluster_topk_abi::key_order::{KeyMasks, KeyType};
use cluster_topk_abi::params::{FastFlags, FastRows, Flags, ServingParams};
use core::marker::PhantomData;

/// The fast path makes each key an `f32` of which the largest is the best. This is the order of these.
pub(super) const ORDER: KeyMasks<u32> = KeyMasks::<u32>::narrowed(KeyType::F32.masks());

/// Such a key as the value of an item to [rank](super::super::rank), of which the least is the best.
#[inline(always)]
pub(super) fn value_of(key: f32) -> u32 {
    !ORDER.ordered(key.to_bits())
}

/// The key of such a value. A zero is +0.
#[inline(always)]
pub(super) fn key_of(value: u32) -> f32 {
    f32::from_bits(ORDER.bits(!value))
}

/// The ordered key that the general path has for such a key, which is no NaN.
#[inline(always)]
pub(in super::super) fn ordered_of_signed<K: Key>(key: f32, params: &ServingParams) -> u32 {
    let has = params.fast.has;
    let number = if has.contains(FastFlags::SMALLEST) { -key } else { key };
    params
        .order
        .ordered(bits_of(key_of_number::<K>(number, K::BYTES == 2 && has.contains(FastFlags::HALVES))))
}

#[derive(Clone, Copy)]
pub(super) struct Row<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    pub(super) rows: &'p FastRows,
    /// For what few calls have.
    pub(super) parameter: Parameter<ServingParams>,
    pub(super) number: u32,
    pub(super) start: u32,
    pub(super) head: u32,
    pub(super) len: u32,
    /// The lower half of its number in the row map of the page table, if there is one. The load may still be
    /// under way.
    pub(super) mapped: u32,
    key: PhantomData<K>,
}

impl<'p, K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'p, K, THREADS, IN_CLUSTER> {
    /// Row `number`, with the keys that may be loaded before its length is known.
    ///
    /// # Safety
    ///
    /// In a launch of the serving kernel. The parameter describes live device memory, and has these `rows`
    /// and that one.
    #[inline(always)]
    pub(super) unsafe fn up_to_early_len(
        rows: &'p FastRows,
        parameter: Parameter<ServingParams>,
        number: u32,
    ) -> Self {
        Self { rows, parameter, number, start: 0, head: 0, len: rows.early_len, mapped: 0, key: PhantomData }
    }

    /// The row that the block has [noted](Self::note), without its head. The assembler cannot tell that it is
    /// the same, so it keeps nothing of earlier steps in its registers.
    ///
    /// # Safety
    ///
    /// As above, and a barrier has followed the note.
    #[inline(always)]
    pub(super) unsafe fn noted(
        rows: &'p FastRows,
        parameter: Parameter<ServingParams>,
        note: &Note<NotedRow>,
    ) -> Self {
        let NotedRow([number, start, len, mapped]) = note.load();
        Self { rows, parameter, number, start, head: 0, len, mapped, key: PhantomData }
    }

    /// Notes it for later steps. One thread, once for a row.
    #[inline(always)]
    pub(super) fn note(&self, note: &mut Note<NotedRow>) {
        note.store(NotedRow([self.number, self.start, self.len, self.mapped]));
    }

    /// Starts the load of its number in the row map, which should come together with its length.
    #[inline(always)]
    pub(super) fn load_mapped(&mut self) {
        self.mapped = self.row_map().lower_half_if(self.number, self.has(FastFlags::ROW_MAP));
    }

    /// The row map, if the call has one.
    #[inline(always)]
    pub(super) fn row_map(&self) -> Numbers {
        // SAFETY: the host checked that a row map has a number for each row, and nothing is loaded without
        // one.
        unsafe { Numbers::in_memory(self.rows.row_map()) }
    }

    /// Returns false if the row then leaves the buffer or starts too far behind, and must not be read.
    #[inline(always)]
    pub(super) fn set_extent(&mut self, extent: Extent) -> bool {
        self.len = extent.len;
        if !self.has(FastFlags::UNALIGNED) {
            return true;
        }
        self.start = extent.start;
        self.align();
        (self.start != Extent::FAR) & (self.first_element() + u64::from(self.len) <= self.rows.keys_len)
    }

    /// Gives it the head with which its vectors are aligned.
    #[inline(always)]
    pub(super) fn align(&mut self) {
        self.head = head_of::<K>(self.address());
    }

    #[inline(always)]
    pub(super) fn has(&self, flag: FastFlags) -> bool {
        self.rows.has.contains(flag)
    }

    /// That of its first key in the buffer.
    #[inline(always)]
    fn first_element(&self) -> u64 {
        u64::from(self.number) * self.rows.pitch + u64::from(self.start)
    }

    /// That of its first key.
    #[inline(always)]
    pub(super) fn address(&self) -> u64 {
        self.rows.keys.wrapping_add(self.first_element().wrapping_mul(K::BYTES.into()))
    }

    /// The position behind its last key.
    #[inline(always)]
    pub(super) fn end(&self) -> u32 {
        self.head + self.len
    }

    /// Its keys by their indices.
    #[inline(always)]
    pub(super) fn keys_by_index(&self) -> Global<K> {
        // SAFETY: the host has checked that the row lies within the buffer, or `set_extent` has.
        unsafe { Global::new(self.address(), self.len.into()) }
    }

    /// The keys of its vectors, by their positions, once it is [aligned](Self::align).
    #[inline(always)]
    pub(super) fn keys(&self) -> Global<K> {
        // SAFETY: as above. So do its vectors, unless the call has `CUT_VECTORS`; then only the row's own
        // keys are loaded from the first and the last.
        unsafe { by_position(self.address(), u64::MAX) }
    }

    /// The same row, for which the compiler keeps no address of an earlier step in its registers.
    #[inline(always)]
    pub(super) fn afresh(&self) -> Self {
        Self { number: opaque(self.number), ..*self }
    }

    /// The same row with another copy of the parameter's `rows`. With one that is read anew, the compiler
    /// keeps nothing of an earlier step for the next, and computes nothing ahead of a branch.
    #[inline(always)]
    pub(super) fn with<'r>(&self, rows: &'r FastRows) -> Row<'r, K, THREADS, IN_CLUSTER> {
        let Self { parameter, number, start, head, len, mapped, key, .. } = *self;
        Row { rows, parameter, number, start, head, len, mapped, key }
    }

    /// The number of a key whose bits are the highest ones of a word.
    #[inline(always)]
    pub(super) fn number_of(&self, bits: u32) -> f32 {
        number_of(bits, self.has_halves())
    }

    #[inline(always)]
    pub(super) fn has_halves(&self) -> bool {
        K::BYTES == 2 && self.has(FastFlags::HALVES)
    }

    /// 1 or −1: the factor that makes the best key the largest.
    #[inline(always)]
    pub(super) fn sign(&self) -> f32 {
        if self.has(FastFlags::SMALLEST) { -1.0 } else { 1.0 }
    }

    /// The key with these highest bits as the paths have it. Both zeros become +0.
    #[inline(always)]
    pub(super) fn signed(&self, bits: u32) -> f32 {
        multiply_add(self.number_of(bits), self.sign(), 0.0)
    }

    /// Loads keys of the row as the paths have them, all at once.
    #[inline(always)]
    pub(super) fn load_signed<const N: usize>(&self, indices: [u32; N]) -> [f32; N] {
        let keys = self.keys_by_index();
        indices.map(|index| bits_of(keys.load(index.into()))).map(|bits| self.signed(bits))
    }

    /// The least magnitude of the keys that models use as masks or as forced choices: the greatest `f16`, or
    /// 1e9 even as a `bf16`. Such keys would stretch the range of the buckets.
    #[inline(always)]
    pub(super) fn huge(&self) -> f32 {
        if self.has_halves() { 65_504.0 } else { 9e8 }
    }

    #[inline(always)]
    pub(super) fn preference(&self) -> Preference {
        Preference::of(Flags::from_bits_retain(self.rows.has.bits()), self.len)
    }

    /// A key of the splitter as an item to [rank](super::super::rank).
    #[inline(always)]
    pub(super) fn item(&self, value: u32, index: u32) -> u64 {
        item_of(value, self.preference().of_index(index))
    }
}
