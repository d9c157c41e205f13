//! Kernels that sort the output when there are too many items for a selection kernel to sort quickly. All of
//! them use the [interpolation sort](crate::primitives::interpolation_sort).
//!
//! | kernel | what it sorts |
//! | --- | --- |
//! | [`segment`] | a large fraction of a segment that fits in one block. It also selects the items |
//! | [`block`] | the items that another kernel has selected, with one block per segment |
//! | [`grid`] | the same with several blocks, if the items do not fit in one block or many SMs would be idle |

pub mod block;
pub mod grid;
pub mod segment;
mod selected;

use crate::arch::Scalar;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::policy::InterpolationSortLayout;

/// The items that a thread of these kernels holds.
pub const fn items_per_thread<K: Key>() -> usize {
    InterpolationSortLayout::items_per_thread(<K::Ordered as Scalar>::BYTES) as usize
}

/// The same for a grid whose blocks have small shares.
pub const SMALL_ITEMS_PER_THREAD: usize = InterpolationSortLayout::SMALL_KERNEL_ITEMS_PER_THREAD as usize;
