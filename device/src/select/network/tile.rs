//! The rows of a warp: from global memory to its slots in shared memory, and from there to the outputs.

use crate::arch::global::Global;
use crate::arch::opaque;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::key_order::{KeyType, Magnitude};
use cluster_topk_abi::params::{Flags, KernelParams, ValueKind};
use cluster_topk_abi::policy::NetworkPolicy;

/// The slots of a lane.
pub(super) const SLOTS_PER_LANE: usize = NetworkPolicy::SLOTS_PER_LANE as usize;

/// Slot `nth` of this lane while keys are loaded: the lanes take turns.
#[inline(always)]
fn striped_slot(nth: usize) -> u32 {
    WARP_SIZE * nth as u32 + thread::lane()
}

/// The rows of a warp.
pub(super) struct NetworkTile<'p, K> {
    params: &'p KernelParams,
    first_row: u32,
    /// None if the tile lies behind the last row.
    pub(super) row_count: u32,
    /// The keys of each row.
    pub(super) row_len: u32,
    /// How many of them are selected.
    pub(super) selected_per_row: u32,
    /// The logarithm of a row's slots: the bits of a position.
    pub(super) position_bits: u32,
    /// Whether a row's last key has position 0.
    pub(super) is_reversed: bool,
    /// The ordered key of each slot, and after the sort its word.
    pub(super) words: Shared<u32>,
    /// The key of each slot.
    keys: Shared<K>,
}

impl<'p, K: Key<Ordered = u32>> NetworkTile<'p, K> {
    /// Tile `number`.
    ///
    /// # Safety
    ///
    /// That of [`run`](super::run). Only this warp has that tile.
    #[inline(always)]
    pub(super) unsafe fn new(params: &'p KernelParams, number: u32) -> Self {
        let row_len = params.size.immediate as u32;
        let selected_per_row = (params.k.immediate as u32).min(row_len);
        let position_bits = NetworkPolicy::row_slots_log2(row_len);
        let most_rows = NetworkPolicy::SLOTS_PER_WARP.wrapping_shr(position_bits);
        let first_row = number * most_rows;
        let front = thread::warp_index() * NetworkPolicy::warp_bytes(K::BYTES);
        Self {
            params,
            first_row,
            row_count: most_rows.min(params.num_segments.saturating_sub(first_row)),
            row_len,
            selected_per_row,
            position_bits,
            // If all keys are selected, no tie is preferred.
            is_reversed: params.flags.contains(Flags::PREFER_LARGER_INDEX) && selected_per_row < row_len,
            words: Shared::carve(front, NetworkPolicy::TILE_WORDS),
            keys: Shared::carve(front + 4 * NetworkPolicy::TILE_WORDS, NetworkPolicy::SLOTS_PER_WARP),
        }
    }

    /// The bits of a slot's number that are its position.
    #[inline(always)]
    pub(super) fn position_mask(&self) -> u32 {
        1u32.wrapping_shl(self.position_bits) - 1
    }

    /// The slots of its rows. Only the last tile of a launch has fewer than all.
    #[inline(always)]
    pub(super) fn used_slots(&self) -> u32 {
        self.row_count.wrapping_shl(self.position_bits)
    }

    /// The index of the key at a position.
    #[inline(always)]
    fn key_index(&self, position: u32) -> u32 {
        if self.is_reversed { self.row_len.wrapping_sub(1).wrapping_sub(position) } else { position }
    }

    #[inline(always)]
    fn segment(&self, row: u32) -> Segment<'p, K> {
        // SAFETY: the promise made with the tile.
        unsafe { Segment::for_checked_call(self.params, (self.first_row + row).into()) }
    }

    /// The elements of the key buffer from slot 0 to `slot`, modulo 2^64.
    #[inline(always)]
    fn element_offset(&self, slot: u32) -> u64 {
        let KernelParams { segment_stride, key_element_stride: stride, .. } = *self.params;
        let step = if self.is_reversed { stride.wrapping_neg() } else { stride };
        let (row, position) = (slot.wrapping_shr(self.position_bits), slot & self.position_mask());
        segment_stride.wrapping_mul(row.into()).wrapping_add(step.wrapping_mul(position.into()))
    }

    /// Stores the keys and the ordered keys of the slots `lane`, `lane + 32`, and so on. A slot behind a
    /// row's keys gets the worst ordered key. Its position is greater than theirs, so it ranks behind all.
    #[inline(always)]
    pub(super) fn load(&self) {
        let mut keys = self.load_lane_keys();
        for (nth, &key) in keys.iter().enumerate() {
            self.keys.store(striped_slot(nth), key);
        }
        if self.params.flags.contains(Flags::BY_MAGNITUDE) {
            let magnitude = self.magnitude();
            keys = keys.map(|key| magnitude.apply(key));
        }
        let mut ordered = KeyOrder::from_params(self.params).ordered_array(&keys);
        if self.row_len <= self.position_mask() {
            // Opaque, or the compiler would keep the conditions of the loads until here.
            let position_mask = opaque(self.position_mask());
            for (nth, ordered) in ordered.iter_mut().enumerate() {
                if striped_slot(nth) & position_mask >= self.row_len {
                    *ordered = u32::MAX;
                }
            }
        }
        for (nth, &ordered) in ordered.iter().enumerate() {
            self.words.store(NetworkPolicy::word_of_slot(WARP_SIZE * nth as u32) + thread::lane(), ordered);
        }
    }

    /// The keys of this lane's [slots](striped_slot), or zero for a slot that has none.
    #[inline(always)]
    fn load_lane_keys(&self) -> [K; SLOTS_PER_LANE] {
        // Each bit of a slot's number adds its own distance, so an address takes one addition.
        let first_row = self.segment(0);
        let first =
            first_row.range.element(self.key_index(0)).wrapping_add(self.element_offset(thread::lane()));
        let mut sources: [Global<K>; SLOTS_PER_LANE] = [first_row.keys.slice(first, 1); SLOTS_PER_LANE];
        for nth in 1..SLOTS_PER_LANE {
            let bit = 1 << nth.trailing_zeros();
            sources[nth] = sources[nth - bit].slice(self.element_offset(WARP_SIZE * bit as u32), 1);
        }
        if self.row_count * self.row_len == NetworkPolicy::SLOTS_PER_WARP {
            return core::array::from_fn(|nth| sources[nth].load(0));
        }
        core::array::from_fn(|nth| {
            let end = if striped_slot(nth) < self.used_slots() { self.row_len } else { 0 };
            sources[nth].load_once_if_below(0, striped_slot(nth) & self.position_mask(), end, K::ZERO)
        })
    }

    /// That of the keys, which have signs. Asking their type would take a table in memory.
    #[inline(always)]
    fn magnitude(&self) -> Magnitude {
        let are_floats = self.params.key_masks.negative_zero != 0;
        let of_floats = Magnitude::of(if K::BYTES == 4 { KeyType::F32 } else { KeyType::F16 });
        if are_floats { of_floats } else { Magnitude::of(KeyType::I32) }
    }

    /// Writes the items, whose words are at the front of each row's slots. Their positions are flipped by
    /// `position_flip`.
    #[inline(always)]
    pub(super) fn write(&self, position_flip: u32) {
        let has_keys = self.params.flags.contains(Flags::WRITE_KEYS);
        // The commonest outputs get loops without a branch.
        match self.params.value_kind {
            ValueKind::IndexI64 if has_keys => {
                self.for_each_item(position_flip, |segment, offset, index, key| {
                    let to = segment.output_start().wrapping_add(offset.into());
                    segment.keys_out().store(to, key);
                    segment.values_out::<u64>().store(to, index.into());
                })
            }
            ValueKind::IndexU32 | ValueKind::IndexI32 if has_keys => {
                self.for_each_item(position_flip, |segment, offset, index, key| {
                    let to = segment.output_start().wrapping_add(offset.into());
                    segment.keys_out().store(to, key);
                    segment.values_out::<u32>().store(to, index);
                });
            }
            _ => self.for_each_item(position_flip, |segment, offset, index, key| {
                segment.write_key(offset, index, key);
            }),
        }
    }

    /// Calls `write` with the segment, the offset, the index and the key of each of this lane's items.
    #[inline(always)]
    fn for_each_item(&self, position_flip: u32, write: impl Fn(Segment<'p, K>, u32, u32, K)) {
        // Exact for a dividend below 2^9 and a divisor up to 2^8.
        const FRACTION_BITS: u32 = 20;
        let reciprocal = (1 << FRACTION_BITS) / self.selected_per_row.max(1) + 1;
        for item in strided(thread::lane(), self.row_count * self.selected_per_row, WARP_SIZE) {
            let row = (item * reciprocal) >> FRACTION_BITS;
            let (front, offset) = (row.wrapping_shl(self.position_bits), item - row * self.selected_per_row);
            let word = self.words.load(NetworkPolicy::word_of_slot(front + offset));
            let position = (word ^ position_flip) & self.position_mask();
            write(self.segment(row), offset, self.key_index(position), self.keys.load(front + position));
        }
    }

    /// Fills the output rows behind their items, if the call asks for that.
    #[inline(always)]
    pub(super) fn fill_padding(&self) {
        if !self.params.flags.contains(Flags::FILL) || self.segment(0).output_len() == self.selected_per_row {
            return;
        }
        const LANES_PER_ROW: u32 = 8;
        for row in strided(thread::lane() / LANES_PER_ROW, self.row_count, WARP_SIZE / LANES_PER_ROW) {
            self.segment(row).fill_padding(thread::lane() % LANES_PER_ROW, LANES_PER_ROW);
        }
    }
}
