//! A usual row, as all threads that work on it see it.
//!
//! It is read in aligned vectors of 16 bytes. Behind a start, the first of these has a *head* of keys that
//! are not the row's. A key's *position* counts these, too, and its index does not.

use super::super::extent::Extent;
use crate::arch::global::Global;
use crate::arch::opaque;
use crate::arch::parameter::Parameter;
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::Preference;
use crate::primitives::vectors::number_of;
use cluster_topk_abi::key_order::{KeyMasks, KeyType};
use cluster_topk_abi::params::{Flags, ServingParams, UsualFlags, UsualRows};
use core::marker::PhantomData;

/// The usual paths make each key an `f32` of which the largest is the best. This is the order of these.
pub(super) const ORDER: KeyMasks<u32> = KeyMasks::<u32>::narrowed(KeyType::F32.masks());

#[derive(Clone, Copy)]
pub(super) struct Row<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    pub(super) rows: &'p UsualRows,
    /// For what few calls have.
    pub(super) parameter: Parameter<ServingParams>,
    pub(super) number: u32,
    pub(super) start: u32,
    pub(super) head: u32,
    pub(super) len: u32,
    /// Its number in the row map of the page table, if there is one. The load may still be under way.
    pub(super) mapped: u32,
    key: PhantomData<K>,
}

impl<'p, K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'p, K, THREADS, IN_CLUSTER> {
    pub(super) const PER_VECTOR: u32 = K::PER_VEC16 as u32;

    /// Row `number`, with the keys that may be loaded before its length is known.
    ///
    /// # Safety
    ///
    /// In a launch of the serving kernel. The parameter describes live device memory, and has these `rows`
    /// and that one.
    #[inline(always)]
    pub(super) unsafe fn up_to_early_len(
        rows: &'p UsualRows,
        parameter: Parameter<ServingParams>,
        number: u32,
    ) -> Self {
        Self { rows, parameter, number, start: 0, head: 0, len: rows.early_len, mapped: 0, key: PhantomData }
    }

    /// Starts the load of its number in the row map, which should come together with its length.
    #[inline(always)]
    pub(super) fn load_mapped(&mut self) {
        // SAFETY: the host checked that a row map has a number for each row.
        let row_map = unsafe { Global::<u32>::new(self.rows.row_map, u64::MAX) };
        self.mapped = row_map.load_here_if(self.number, self.has(UsualFlags::ROW_MAP), 0);
    }

    /// Returns false if the row's vectors then leave the buffer, and must not be read.
    #[inline(always)]
    pub(super) fn set_extent(&mut self, extent: Extent) -> bool {
        self.len = extent.len;
        if !self.has(UsualFlags::STARTS) {
            return true;
        }
        self.start = extent.start;
        self.head = self.first_element() as u32 % Self::PER_VECTOR;
        self.first_element() + u64::from(self.len) <= self.rows.keys_in_vectors
    }

    #[inline(always)]
    pub(super) fn has(&self, flag: UsualFlags) -> bool {
        self.rows.has.contains(flag)
    }

    /// That of its first key in the buffer.
    #[inline(always)]
    pub(super) fn first_element(&self) -> u64 {
        u64::from(self.number) * self.rows.pitch + u64::from(self.start)
    }

    /// The position behind its last key.
    #[inline(always)]
    pub(super) fn end(&self) -> u32 {
        self.head + self.len
    }

    /// The keys of all rows.
    #[inline(always)]
    pub(super) fn buffer(&self) -> Global<K> {
        // SAFETY: the host has checked that the row's vectors lie within the buffer, or `set_extent` has.
        unsafe { Global::new(self.rows.keys, u64::MAX) }
    }

    /// The keys of its vectors, by their positions.
    #[inline(always)]
    pub(super) fn keys(&self) -> Global<K> {
        self.buffer().slice(self.first_element() - u64::from(self.head), u64::MAX)
    }

    /// The same row, for which the compiler keeps no address of an earlier step in its registers.
    #[inline(always)]
    pub(super) fn afresh(&self) -> Self {
        Self { number: opaque(self.number), ..*self }
    }

    /// The number of a key whose bits are the highest ones of a word.
    #[inline(always)]
    pub(super) fn number_of(&self, bits: u32) -> f32 {
        number_of(bits, K::BYTES == 2 && self.has(UsualFlags::HALVES))
    }

    /// The least magnitude of the keys that models use as masks or as forced choices: the greatest `f16`, or
    /// 1e9 even as a `bf16`. Such keys would stretch the range of the buckets.
    #[inline(always)]
    pub(super) fn huge(&self) -> f32 {
        if K::BYTES == 2 && self.has(UsualFlags::HALVES) { 65_504.0 } else { 9e8 }
    }

    #[inline(always)]
    pub(super) fn preference(&self) -> Preference {
        Preference::of(Flags::from_bits_retain(self.rows.has.bits()), self.len)
    }

    /// A key of the splitter as an item to [rank](super::super::rank).
    #[inline(always)]
    pub(super) fn item(&self, ordered: u32, index: u32) -> u64 {
        u64::from(ordered) << 32 | u64::from(self.preference().of_index(index))
    }
}
