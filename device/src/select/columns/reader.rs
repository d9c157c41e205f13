//! Reads a thread's keys in batches, and turns them into items.

use super::item::{ColumnItem, ColumnKey};
use super::role::{ThreadRole, Walk};
use crate::arch::global::Global;
use crate::arch::parameter::Parameter;
use crate::arch::{Scalar, opaque};
use crate::primitives::options::table_row;
use cluster_topk_abi::params::{ColumnParams, ColumnPass};
use core::array::from_fn;
use core::marker::PhantomData;

/// The number of keys that a thread loads at a time.
pub(super) const BATCH: usize = ColumnParams::KEYS_PER_BATCH as usize;

/// Reads the keys of one thread, and the mask that says which of them may be selected.
pub(super) struct ColumnReader<K> {
    parameter: Parameter<ColumnParams>,
    walk: Walk,
    /// The thread's index among the `slices` threads that share the segment. It reads the positions `slice`,
    /// `slice + slices`, and so on.
    slice: u32,
    /// The keys, indexed by their position in `walk`.
    keys: StridedArray<K>,
    /// The device address of the mask, or 0 if there is none. For a mask of one-byte booleans, it is the
    /// address of the boolean for position 0. For a bitmask, it is the start of the segment's row of bits.
    mask_address: u64,
}

impl<K: ColumnKey> ColumnReader<K> {
    /// Creates the reader for the calling thread.
    ///
    /// # Safety
    ///
    /// The conditions of [`run`](super::run) apply.
    #[inline(always)]
    pub(super) unsafe fn new(parameter: Parameter<ColumnParams>) -> Self {
        let params = &parameter.get();
        let role = ThreadRole::new(params);
        let segment = role.segment::<K>(params);
        let walk = role.walk(params, segment.len());
        // The address of the segment's first key, and the distance between its keys in elements. The launch
        // that merges the parts reads the workspace, in which the segments are interleaved.
        let (start, stride) = if params.pass == ColumnPass::Merge {
            (params.partial_keys + segment.id * u64::from(K::BYTES), params.call.num_segments)
        } else {
            (segment.address(), params.call.key_element_stride as u32)
        };
        let booleans = params.booleans;
        let mask_address = if booleans.address != 0 {
            booleans.address + booleans.starts.offset(role.segment) + u64::from(walk.first) * booleans.stride
        } else if segment.mask.is_present {
            // `table_row(..).0` is the offset of the segment's row, in words of 4 bytes.
            params.call.options.eligibility.mask
                + 4 * table_row(&params.call.options.eligibility.rows, segment.id).0
        } else {
            0
        };
        let stride_bytes = stride * K::BYTES;
        let first_key = start.wrapping_add(u64::from(walk.first) * u64::from(stride_bytes));
        let keys = StridedArray::new(first_key, stride_bytes as i32 * walk.direction);
        Self { parameter, walk, slice: role.slice, keys, mask_address }
    }

    /// Calls `consume` with each batch of the thread's items. A masked key, or a position past the end, gives
    /// [`ColumnItem::NONE`].
    #[inline(always)]
    pub(super) fn for_each_batch(&self, mut consume: impl FnMut([K::Item; BATCH])) {
        let ColumnParams { order, block, .. } = self.parameter.get();
        let (slices, len) = (block.slices.get(), self.walk.len);
        let mut first = self.slice;
        // Without a mask, full batches need no checks. The second loop handles all other batches.
        if self.mask_address == 0 {
            while first + (BATCH as u32 - 1) * slices < len {
                let positions: [u32; BATCH] = from_fn(|i| first + i as u32 * slices);
                let keys = positions.map(|position| self.keys.load(position));
                consume(from_fn(|i| keys[i].to_item(&order, positions[i])));
                first += BATCH as u32 * slices;
            }
        }
        while first < len {
            let position = |i: usize| first + i as u32 * slices;
            // A position past the end repeats the last one, so that the loads need no branches.
            let clamped = |i: usize| position(i).min(len - 1);
            let keys: [K; BATCH] = from_fn(|i| self.keys.load(clamped(i)));
            let allowed = self.load_mask(clamped);
            // Without `opaque`, the positions would be kept in registers while the loads are in flight.
            let first_again = opaque(first);
            consume(from_fn(|i| {
                let position = first_again + i as u32 * slices;
                keys[i].to_item(&order, position).or_none((allowed & 1 << i != 0) & (position < len))
            }));
            first += BATCH as u32 * slices;
        }
    }

    /// Returns a bit for each key of a batch, which is set if the mask allows the key. `position(i)` is the
    /// position of the batch's key `i`, and must be within the walk.
    #[inline(always)]
    fn load_mask(&self, position: impl Fn(usize) -> u32) -> u32 {
        let to_bits =
            |is_allowed: [bool; BATCH]| (0..BATCH).fold(0, |bits, i| bits | u32::from(is_allowed[i]) << i);
        let booleans = self.parameter.get().booleans;
        if booleans.address != 0 {
            // SAFETY: the host has checked that the call's mask has a byte for every key. In the launch that
            // merges the parts, the mask is the highest byte of each index in the workspace, which is nonzero
            // in the used slots.
            let bytes = unsafe {
                StridedArray::<u8>::new(self.mask_address, booleans.stride as i32 * self.walk.direction)
            };
            to_bits(from_fn(|i| bytes.load(position(i)) != 0))
        } else if self.mask_address != 0 {
            // SAFETY: `ThreadRole::segment` has shortened the segment to the keys that its row of the bitmask
            // covers.
            let words = unsafe { StridedArray::<u32>::new(self.mask_address, 4) };
            let index = |i: usize| self.walk.index(position(i));
            to_bits(from_fn(|i| words.load(index(i) / 32) >> (index(i) % 32) & 1 != 0))
        } else {
            u32::MAX
        }
    }
}

/// An array in global memory whose stride may be negative. Computing an element's address takes one
/// multiply-add.
#[derive(Clone, Copy)]
struct StridedArray<T> {
    address: u64,
    stride_bytes: i32,
    marker: PhantomData<T>,
}

impl<T: Scalar> StridedArray<T> {
    /// # Safety
    ///
    /// Every element that is loaded must be in live device memory, and have an index below 2^31.
    #[inline(always)]
    unsafe fn new(address: u64, stride_bytes: i32) -> Self {
        Self { address, stride_bytes, marker: PhantomData }
    }

    /// Loads through the L1 cache, because another load of this thread or its neighbours often needs the same
    /// sector.
    #[inline(always)]
    fn load(self, index: u32) -> T {
        let offset = i64::from(index as i32) * i64::from(self.stride_bytes);
        // SAFETY: the creator of the array guarantees that the element is live.
        unsafe { Global::new(self.address.wrapping_add_signed(offset), 1) }.load(0)
    }
}
