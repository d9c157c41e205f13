//! Kernels that sort the output when there are too many items for a selection kernel to sort quickly. All of
//! them use the [interpolation sort](crate::primitives::interpolation_sort).
//!
//! | kernel | what it sorts |
//! | --- | --- |
//! | [`segment`] | a large fraction of a segment that fits in one block. It also selects the items |
//! | [`block`] | the items that another kernel has selected, with one block per segment |
//! | [`grid`] | the items that another kernel has selected, with several blocks per segment. It is used if the items do not fit in one block, or if many SMs would be idle |

pub mod block;
pub mod grid;
pub mod segment;
mod selected;

use crate::arch::Scalar;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::policy::InterpolationSortLayout;

/// Returns the number of items that each thread of a sort kernel holds in registers, for keys of type `K`.
/// The grid sort's second kernel uses [`SMALL_ITEMS_PER_THREAD`] instead.
pub const fn items_per_thread<K: Key>() -> usize {
    InterpolationSortLayout::items_per_thread(<K::Ordered as Scalar>::BYTES) as usize
}

/// The number of items per thread in the second kernel of the [`grid`] sort, which handles the calls in which
/// each block gets few items.
pub const SMALL_ITEMS_PER_THREAD: usize = InterpolationSortLayout::SMALL_KERNEL_ITEMS_PER_THREAD as usize;
