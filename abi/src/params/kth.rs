//! Parameters of the kernels that report the k-th key of each segment.

use super::{AxisStrides, CollectedKeys, KernelParams};

/// Parameters of two kernels that run after a selection. `find_kth` writes the k-th key of each segment, and
/// `count_kth` then counts the keys that are better than it and the keys that tie with it.
///
/// Both kernels ignore [forced keys](super::Eligibility).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct KthParams {
    /// The parameters of the whole call.
    pub call: KernelParams,
    /// The strides of the segments, if they run along an axis.
    pub axis: AxisStrides,
    /// The eligible keys that an earlier launch has collected, from which the items were selected.
    pub collected: CollectedKeys,
    /// Device address of one row of `u32` per segment. A row holds the positions of the selected items among
    /// the segment's collected keys, in any order.
    pub selected: u64,
    /// Distance between consecutive rows of [`selected`](Self::selected), in elements.
    pub selected_pitch: u64,
    /// Device address of one `u64` per segment, through which `find_kth` passes the k-th key to `count_kth`.
    /// The key is stored as an *ordered key*: an unsigned integer that is smaller for a better key.
    pub kth_ordered_keys: u64,
    /// Device address of one `u32` per block, if this is the first of two launches of `find_kth`, and
    /// otherwise 0. Each block of the first launch stores the position of its worst item there, and the
    /// second launch finds the k-th key among those items.
    pub block_worst_positions: u64,
    /// Number of `count_kth` blocks per segment; at least 1.
    pub count_blocks_per_segment: u32,
    /// Number of `find_kth` blocks per segment. It is 1, except in the first of two launches.
    pub find_blocks_per_segment: u32,
}
