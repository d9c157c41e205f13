//! The order of the items of a call with `sorted=False` on the CPU.
//!
//! torch promises none. But its kernel always leaves the k-th key last, which programs use as a threshold,
//! and it sorts all items if a row has at least 64 keys for each. Ours does the same.

use super::cpu_engine::{MAX_SINGLE_THREAD_KEYS, parallel_for};
use super::stable_abi::TorchApi;
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use cluster_topk::Direction;
use cluster_topk::memory::{HostMemory, Output};

/// Whether torch sorts `k` items of `length` keys unasked.
pub(super) const fn is_sorted_by_torch(k: usize, length: usize) -> bool {
    k <= length / 64
}

/// Swaps the worst item of each row with its last. Rows lie along the middle of the `shape` of the results.
///
/// # Safety
///
/// The buffers have that shape, lie in the host's memory, and are as [`BorrowableMemory::borrow_output`] requires. The
/// indices have 64 bits.
pub(super) unsafe fn move_kth_to_end(
    torch: &TorchApi,
    [values, indices]: [Buffer; 2],
    [outer, k, inner]: [usize; 3],
    direction: Direction,
) {
    let block = k * inner;
    parallel_for(torch, outer, MAX_SINGLE_THREAD_KEYS.div_ceil(block), &|blocks| {
        let own = |all: Buffer| Buffer { len: blocks.len() * block, ..all.skip(blocks.start * block) };
        // SAFETY: the caller's promise; no other thread has these blocks.
        let indices = unsafe { HostMemory::borrow_output::<i64>(own(indices)) }.into_view_mut();
        with_type!(values.dtype, K => {
            // SAFETY: as above; the buffer has chosen the type.
            let values = unsafe { HostMemory::borrow_output::<K>(own(values)) }.into_view_mut();
            for (values, indices) in values.chunks_exact_mut(block).zip(indices.chunks_exact_mut(block)) {
                match direction {
                    Direction::Largest => move_worst_to_end(values, indices, inner, is_less),
                    Direction::Smallest => move_worst_to_end(values, indices, inner, |one, other| is_less(other, one)),
                }
            }
        });
    });
}

/// The same for `inner` rows whose items alternate.
fn move_worst_to_end<K: Copy>(
    values: &mut [K],
    indices: &mut [i64],
    inner: usize,
    is_worse: impl Fn(K, K) -> bool,
) {
    for row in 0..inner {
        let last = values.len() - inner + row;
        let (mut place, mut worst) = (last, values[last]);
        for other in (row..last).step_by(inner) {
            if is_worse(values[other], worst) {
                (place, worst) = (other, values[other]);
            }
        }
        values.swap(place, last);
        indices.swap(place, last);
    }
}

/// As torch compares: a NaN of either sign is larger than any number.
fn is_less<K: PartialOrd>(one: K, other: K) -> bool {
    one.partial_cmp(&other).map_or_else(|| one.partial_cmp(&one).is_some(), |order| order.is_lt())
}
