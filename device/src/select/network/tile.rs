//! A warp's *tile*, which is the rows that the warp sorts. This file loads the keys from global memory into
//! the tile's slots in shared memory, and writes the selected items from there to the outputs.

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

/// The number of the tile's slots that each lane loads and sorts. A slot holds one key.
pub(super) const SLOTS_PER_LANE: usize = NetworkPolicy::SLOTS_PER_LANE as usize;

/// Returns this lane's `i`-th slot in the *striped* arrangement, in which adjacent lanes have adjacent slots.
/// Loading uses this arrangement, because it coalesces the accesses.
#[inline(always)]
fn striped_slot(i: usize) -> u32 {
    WARP_SIZE * i as u32 + thread::lane()
}

/// The rows that one warp sorts, and their *slots* in shared memory. Each row takes a power-of-two number of
/// slots, and the number of a slot within its row is its *position*.
pub(super) struct NetworkTile<'p, K> {
    params: &'p KernelParams,
    /// The index of the tile's first row among all rows of the call.
    first_row: u32,
    /// The number of rows in the tile. It is 0 if the tile is past the last row of the call.
    pub(super) row_count: u32,
    /// The number of keys in each row.
    pub(super) row_len: u32,
    /// The smaller of k and the row length.
    pub(super) selected_per_row: u32,
    /// The number of bits in a position, which is the base-2 logarithm of the number of slots per row.
    pub(super) position_bits: u32,
    /// Whether each row is loaded in reverse, so that its last key has position 0 and larger indices win
    /// ties.
    pub(super) is_reversed: bool,
    /// The ordered key in each slot. Before the output is written, the lanes overwrite this array with their
    /// sorted [words](super::words).
    pub(super) words: Shared<u32>,
    /// The original key in each slot.
    keys: Shared<K>,
}

impl<'p, K: Key<Ordered = u32>> NetworkTile<'p, K> {
    /// Creates tile `tile_index` of the launch, without loading any keys.
    ///
    /// # Safety
    ///
    /// The conditions of [`run`](super::run) apply, and no other warp may use the same `tile_index`.
    #[inline(always)]
    pub(super) unsafe fn new(params: &'p KernelParams, tile_index: u32) -> Self {
        // The host knows the row length and k, and passes them by value.
        let row_len = params.size.immediate as u32;
        let selected_per_row = (params.k.immediate as u32).min(row_len);
        let position_bits = NetworkPolicy::row_slots_log2(row_len);
        let max_rows = NetworkPolicy::SLOTS_PER_WARP.wrapping_shr(position_bits);
        let first_row = tile_index * max_rows;
        let warp_offset = thread::warp_index() * NetworkPolicy::warp_bytes(K::BYTES);
        Self {
            params,
            first_row,
            row_count: max_rows.min(params.num_segments.saturating_sub(first_row)),
            row_len,
            selected_per_row,
            position_bits,
            // If all keys are selected, the tie-break preference has no effect.
            is_reversed: params.flags.contains(Flags::PREFER_LARGER_INDEX) && selected_per_row < row_len,
            words: Shared::carve(warp_offset, NetworkPolicy::TILE_WORDS),
            keys: Shared::carve(warp_offset + 4 * NetworkPolicy::TILE_WORDS, NetworkPolicy::SLOTS_PER_WARP),
        }
    }

    /// Returns the mask that extracts the position within the row from a slot number or from a word.
    #[inline(always)]
    pub(super) fn position_mask(&self) -> u32 {
        1u32.wrapping_shl(self.position_bits) - 1
    }

    /// Returns the number of slots that the tile's rows occupy. Only the last tile of a launch is partly
    /// filled.
    #[inline(always)]
    pub(super) fn used_slots(&self) -> u32 {
        self.row_count.wrapping_shl(self.position_bits)
    }

    /// Returns the index in its row of the key at `position`.
    #[inline(always)]
    fn key_index(&self, position: u32) -> u32 {
        if self.is_reversed { self.row_len.wrapping_sub(1).wrapping_sub(position) } else { position }
    }

    /// Returns the segment for `row`, which counts from the tile's first row.
    #[inline(always)]
    fn segment(&self, row: u32) -> Segment<'p, K> {
        // SAFETY: the caller of `new` guarantees that `params` is host-checked and describes live device
        // memory.
        unsafe { Segment::for_checked_call(self.params, (self.first_row + row).into()) }
    }

    /// Returns the distance in the key buffer from the key of slot 0 to the key of `slot`, in elements and
    /// modulo 2^64.
    #[inline(always)]
    fn element_offset(&self, slot: u32) -> u64 {
        let KernelParams { segment_stride, key_element_stride: stride, .. } = *self.params;
        let step = if self.is_reversed { stride.wrapping_neg() } else { stride };
        let (row, position) = (slot.wrapping_shr(self.position_bits), slot & self.position_mask());
        segment_stride.wrapping_mul(row.into()).wrapping_add(step.wrapping_mul(position.into()))
    }

    /// Loads the keys for this lane's [striped slots](striped_slot), and stores them and their ordered keys
    /// in shared memory.
    ///
    /// A slot past the end of its row gets the worst ordered key. Its position is greater than that of any
    /// real key, so it sorts after all of them.
    #[inline(always)]
    pub(super) fn load(&self) {
        let mut keys = self.load_lane_keys();
        for (i, &key) in keys.iter().enumerate() {
            self.keys.store(striped_slot(i), key);
        }
        if self.params.flags.contains(Flags::BY_MAGNITUDE) {
            let magnitude = self.magnitude();
            keys = keys.map(|key| magnitude.apply(key));
        }
        let mut ordered = KeyOrder::from_params(self.params).ordered_array(&keys);
        // A row has `position_mask() + 1` slots, so this tests whether the rows have unused slots.
        if self.row_len <= self.position_mask() {
            // Without `opaque`, the compiler would keep the predicates of the loads in registers until here.
            let position_mask = opaque(self.position_mask());
            for (i, ordered) in ordered.iter_mut().enumerate() {
                if striped_slot(i) & position_mask >= self.row_len {
                    *ordered = u32::MAX;
                }
            }
        }
        for (i, &ordered) in ordered.iter().enumerate() {
            // `word_of_slot` skips the padding that avoids bank conflicts.
            self.words.store(NetworkPolicy::word_of_slot(WARP_SIZE * i as u32) + thread::lane(), ordered);
        }
    }

    /// Loads the keys for this lane's [striped slots](striped_slot). A slot without a key gets zero.
    #[inline(always)]
    fn load_lane_keys(&self) -> [K; SLOTS_PER_LANE] {
        // The number of slots per row is a power of two, so `element_offset` is additive over the bits of a
        // slot's number. For example, the offset of slot 96 is the offset of slot 64 plus the offset of slot
        // 32. Each address is therefore an earlier address plus the offset of one bit.
        let first_segment = self.segment(0);
        let first_element =
            first_segment.range.element(self.key_index(0)).wrapping_add(self.element_offset(thread::lane()));
        let mut sources: [Global<K>; SLOTS_PER_LANE] =
            [first_segment.keys.slice(first_element, 1); SLOTS_PER_LANE];
        for i in 1..SLOTS_PER_LANE {
            let bit = 1 << i.trailing_zeros();
            sources[i] = sources[i - bit].slice(self.element_offset(WARP_SIZE * bit as u32), 1);
        }
        // If every slot has a key, no load needs a bounds check.
        if self.row_count * self.row_len == NetworkPolicy::SLOTS_PER_WARP {
            return core::array::from_fn(|i| sources[i].load(0));
        }
        core::array::from_fn(|i| {
            // A slot is loaded only if its position is below `end`. Otherwise it gets `K::ZERO`.
            let end = if striped_slot(i) < self.used_slots() { self.row_len } else { 0 };
            sources[i].load_once_if_below(0, striped_slot(i) & self.position_mask(), end, K::ZERO)
        })
    }

    /// Returns the [`Magnitude`] map, which replaces a key with its absolute value. The key type must be
    /// signed. Whether the keys are floats is inferred from the key masks, because matching on the key type
    /// would compile to a lookup table in memory.
    #[inline(always)]
    fn magnitude(&self) -> Magnitude {
        let are_floats = self.params.key_masks.negative_zero != 0;
        let float_magnitude = Magnitude::of(if K::BYTES == 4 { KeyType::F32 } else { KeyType::F16 });
        if are_floats { float_magnitude } else { Magnitude::of(KeyType::I32) }
    }

    /// Writes the selected items, whose sorted words are in the first slots of each row. XORing a word with
    /// `position_flip` restores the position of its key, which
    /// [`rekey_for_output_order`](super::words::LaneWords::rekey_for_output_order) may have inverted.
    #[inline(always)]
    pub(super) fn write(&self, position_flip: u32) {
        let writes_keys = self.params.flags.contains(Flags::WRITE_KEYS);
        // The most common kinds of output get their own loops, which do not branch on the kind.
        match self.params.value_kind {
            ValueKind::IndexI64 if writes_keys => {
                self.for_each_item(position_flip, |segment, offset, index, key| {
                    let element = segment.output_start().wrapping_add(offset.into());
                    segment.keys_out().store(element, key);
                    segment.values_out::<u64>().store(element, index.into());
                })
            }
            ValueKind::IndexU32 | ValueKind::IndexI32 if writes_keys => {
                self.for_each_item(position_flip, |segment, offset, index, key| {
                    let element = segment.output_start().wrapping_add(offset.into());
                    segment.keys_out().store(element, key);
                    segment.values_out::<u32>().store(element, index);
                });
            }
            _ => self.for_each_item(position_flip, |segment, offset, index, key| {
                segment.write_key(offset, index, key);
            }),
        }
    }

    /// Calls `write(segment, output_offset, index, key)` for this lane's portion of the tile's selected
    /// items.
    #[inline(always)]
    fn for_each_item(&self, position_flip: u32, write: impl Fn(Segment<'p, K>, u32, u32, K)) {
        // `item` numbers the selected items of all the tile's rows, so its row is `item / selected_per_row`.
        // Divide by multiplying with a fixed-point reciprocal. This is exact for a dividend below 2^9 and a
        // divisor of up to 2^8.
        const FRACTION_BITS: u32 = 20;
        let reciprocal = (1 << FRACTION_BITS) / self.selected_per_row.max(1) + 1;
        for item in strided(thread::lane(), self.row_count * self.selected_per_row, WARP_SIZE) {
            let row = (item * reciprocal) >> FRACTION_BITS;
            let (row_start, offset) =
                (row.wrapping_shl(self.position_bits), item - row * self.selected_per_row);
            let word = self.words.load(NetworkPolicy::word_of_slot(row_start + offset));
            let position = (word ^ position_flip) & self.position_mask();
            write(self.segment(row), offset, self.key_index(position), self.keys.load(row_start + position));
        }
    }

    /// Fills each output row after its selected items, if the call asks for padding.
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
