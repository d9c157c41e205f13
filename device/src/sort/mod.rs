//! Kernels that sort more items than a selecting kernel sorts fast, by the [interpolation
//! sort](crate::primitives::interpolation_sort).
//!
//! | kernel | sorts |
//! | --- | --- |
//! | [`segment`] | a large share of a segment that one block holds. It selects the items, too |
//! | [`block`] | the items that another kernel has selected, if one block holds them |
//! | [`grid`] | more such items |

pub mod block;
pub mod grid;
pub mod segment;
mod selected;

use crate::arch::Scalar;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::policy::SortMemory;

/// The items that a thread of these kernels holds.
pub const fn items<K: Key>() -> usize {
    SortMemory::items_per_thread(<K::Ordered as Scalar>::BYTES) as usize
}

/// The same for a grid whose blocks have small shares.
pub const FEW_ITEMS: usize = SortMemory::FEW_ITEMS as usize;
