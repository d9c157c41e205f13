//! Parameters of the column kernel, in which each thread walks down one segment and keeps a sorted *list* of
//! its best items in registers.
//!
//! If there are too few segments to fill the GPU, each is split into *parts* for different blocks. A first
//! launch writes the best items of each part, the *partial items*, to the workspace, and a second launch
//! selects from those.

use super::{AxisStrides, ColumnOrder, Divisor, KernelParams};

/// Parameters of one launch of the column kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ColumnParams {
    /// The parameters of the whole call. Of its [options](super::Options), the kernel applies only the mask.
    pub call: KernelParams,
    /// The mapping from keys to ordered keys.
    pub order: ColumnOrder,
    /// Where the segments start, in elements, if the call selects along an axis.
    pub axis: SegmentStarts,
    /// A mask with one byte per key. If it is present, the kernel uses it instead of the call's bitmask.
    pub booleans: BooleanMask,
    /// Device address of the keys that [`ColumnPass::Parts`] writes and [`ColumnPass::Merge`] reads. Item `j`
    /// of part `p` of segment `s` is element `(p * items_per_part + j) * num_segments + s`.
    pub partial_keys: u64,
    /// Device address of a `u32` for each of the partial keys: its index plus [`Self::USED_SLOT`], or 0 in an
    /// unused slot.
    pub partial_indices: u64,
    /// How the threads of a block are assigned to segments.
    pub block: ColumnBlock,
    /// The number of blocks that it takes to cover one part of every segment.
    pub blocks_per_part: Divisor,
    /// What the launch does.
    pub pass: ColumnPass,
    /// The maximum number of keys that a block reads from one segment.
    pub keys_per_block: u32,
    /// The number of *slots* (positions for an item) that each part has in the workspace. It is the maximum
    /// number of items that a segment yields. A part with fewer items leaves some slots unused.
    pub items_per_part: u32,
    /// Padding, always zero.
    pub reserved: u32,
}

impl ColumnParams {
    /// The number of threads per block.
    pub const THREADS: u32 = 256;
    /// The maximum number of items per segment.
    pub const MAX_K: u32 = 16;
    /// The number of keys that a thread loads at a time.
    pub const KEYS_PER_BATCH: u32 = 8;
    /// The maximum of [`keys_per_block`](Self::keys_per_block) for 8-bit and 16-bit keys. Such a key shares a
    /// 32-bit register with its position, so the position has only 16 bits.
    pub const MAX_NARROW_KEYS: u32 = u16::MAX as u32;
    /// The bit that is set in a [partial index](Self::partial_indices) if its slot holds an item. The highest
    /// byte of a partial index is then nonzero exactly in the used slots, so the second launch can read these
    /// bytes as a [`BooleanMask`].
    pub const USED_SLOT: u32 = 1 << 31;

    /// Returns the dynamic shared memory of a block, in bytes, in which every thread can store its list.
    #[must_use]
    pub const fn shared_bytes(key_bytes: u32, list_len: u32) -> u32 {
        // A key of up to 16 bits is packed with its position. A wider key needs 4 more bytes for the
        // position.
        let item_bytes = if key_bytes <= 2 { 4 } else { key_bytes + 4 };
        Self::THREADS * list_len * item_bytes
    }
}

/// The role of a launch of the column kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum ColumnPass {
    /// Selects from whole segments, and writes the call's outputs.
    Whole,
    /// Selects from each part of a segment, and writes the items to the workspace in index order.
    Parts,
    /// Selects from the items of all parts, and writes the call's outputs.
    Merge,
}

/// The arrangement of a block's threads as an array of shape `[strips, slices, width]`. Any remaining threads
/// are idle.
///
/// A *strip* is `width` consecutive segments. The threads that share a segment are its *slices*, and slice
/// `s` takes the keys `s`, `s + slices`, and so on. If a strip consists of all adjacent columns of an array,
/// consecutive threads therefore read consecutive elements, however few columns there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ColumnBlock {
    /// The number of strips, at least 1.
    pub strips: u32,
    /// The number of threads per segment.
    pub slices: Divisor,
    /// The number of segments per strip.
    pub width: Divisor,
}

impl ColumnBlock {
    /// Returns the number of segments that a block works on.
    #[must_use]
    pub const fn segments(self) -> u32 {
        self.strips * self.width.get()
    }
}

/// Locates the first element of each segment, like [`AxisStrides`]. It divides by multiplying with a
/// precomputed reciprocal, because a real division would be a large part of the work of a thread that has
/// only a few keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct SegmentStarts {
    outer_stride: u64,
    inner_stride: u64,
    /// The number of segments that share an index in the dimensions before the axis.
    pub inner_size: Divisor,
    reserved: u32,
}

impl SegmentStarts {
    /// Converts `AxisStrides`, and precomputes the reciprocal of their inner size.
    #[must_use]
    pub const fn new(AxisStrides { outer_stride, inner_stride, inner_size, .. }: AxisStrides) -> Self {
        Self { outer_stride, inner_stride, inner_size: Divisor::new(inner_size), reserved: 0 }
    }

    /// Returns the offset of the first element of `segment`.
    #[must_use]
    #[inline(always)]
    pub const fn offset(self, segment: u32) -> u64 {
        let (outer, inner) = self.inner_size.div_rem(segment);
        (outer as u64)
            .wrapping_mul(self.outer_stride)
            .wrapping_add((inner as u64).wrapping_mul(self.inner_stride))
    }
}

/// A mask with one byte per key. A key may be selected only if its byte is nonzero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct BooleanMask {
    /// Device address of the bytes, or 0 if there is no such mask.
    pub address: u64,
    /// Where the bytes of each segment start.
    pub starts: SegmentStarts,
    /// The distance between the bytes of two consecutive keys, below 2^31.
    pub stride: u64,
}

impl BooleanMask {
    /// No mask.
    pub const NONE: Self = Self { address: 0, starts: SegmentStarts::new(AxisStrides::NONE), stride: 0 };
}
