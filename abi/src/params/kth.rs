use super::{AxisStrides, CollectedKeys, KernelParams};

/// Parameters of the kernels `find_kth` and `count_kth`, which write the k-th key of each segment and the
/// numbers of better and of equal keys.
///
/// Keys that are selected whatever their value do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct KthParams {
    /// The call.
    pub call: KernelParams,
    /// How its segments lie, if along an axis.
    pub axis: AxisStrides,
    /// Where they were collected.
    pub collected: CollectedKeys,
    /// Device address of the selected items' places among the collected keys of their segment, a `u32` each,
    /// in any order.
    pub selected: u64,
    /// Items from a segment's row there to the next.
    pub selected_pitch: u64,
    /// Device address of a `u64` for each segment, where the first kernel leaves the ordered key of the k-th
    /// for the second.
    pub kth_ordered_keys: u64,
    /// Device address of a `u32` for each block of a first launch of `find_kth`, where it leaves the place
    /// of its worst item. A second launch finds the k-th among these. 0 in the last launch.
    pub block_worst_slots: u64,
    /// Blocks of `count_kth` for each segment, at least 1.
    pub count_blocks_per_segment: u32,
    /// Blocks of `find_kth` for each segment, at least 1; in the last launch 1.
    pub find_blocks_per_segment: u32,
}
