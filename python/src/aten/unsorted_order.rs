//! Matches the order that torch's CPU kernel gives with `sorted=False`.
//!
//! torch guarantees no order in that case. However, its kernel always puts the k-th key last, and programs
//! use that key as a threshold. It also sorts all items if the row length is at least 64 × `k`. On the CPU,
//! our kernel does both too.

use super::cpu_engine::{MAX_SINGLE_THREAD_KEYS, parallel_for};
use super::stable_abi::TorchApi;
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use cluster_topk::Direction;
use cluster_topk::memory::{HostMemory, Output};

/// Returns whether torch sorts the `k` items of a row of `length` keys even with `sorted=False`.
pub(super) const fn is_sorted_by_torch(k: usize, length: usize) -> bool {
    k <= length / 64
}

/// Swaps the worst item of each row, which is the k-th best, with the row's last item. The outputs have the
/// shape `[outer, k, inner]`, and the rows run along the middle dimension.
///
/// # Safety
///
/// Both buffers must have that shape, and meet the conditions of [`BorrowableMemory::borrow_output`] for host
/// memory. The indices must be int64.
pub(super) unsafe fn move_kth_to_end(
    torch: &TorchApi,
    [values, indices]: [Buffer; 2],
    [outer, k, inner]: [usize; 3],
    direction: Direction,
) {
    // A *block* here is the `[k, inner]` part of an output for one index along `outer`. It holds `inner`
    // interleaved rows.
    let block_len = k * inner;
    let min_blocks_per_thread = MAX_SINGLE_THREAD_KEYS.div_ceil(block_len);
    parallel_for(torch, outer, min_blocks_per_thread, &|blocks| {
        let thread_part = |buffer: Buffer| Buffer {
            len: blocks.len() * block_len,
            ..buffer.skip(blocks.start * block_len)
        };
        // SAFETY: the caller guarantees exclusive access to the int64 indices, and no other thread has these
        // blocks.
        let indices = unsafe { HostMemory::borrow_output::<i64>(thread_part(indices)) }.into_view_mut();
        with_type!(values.dtype, K => {
            // SAFETY: the caller guarantees exclusive access to the values, no other thread has these blocks,
            // and `K` is their dtype.
            let values = unsafe { HostMemory::borrow_output::<K>(thread_part(values)) }.into_view_mut();
            for (values, indices) in values.chunks_exact_mut(block_len).zip(indices.chunks_exact_mut(block_len)) {
                match direction {
                    Direction::Largest => move_worst_to_end(values, indices, inner, is_less),
                    Direction::Smallest => move_worst_to_end(values, indices, inner, |a, b| is_less(b, a)),
                }
            }
        });
    });
}

/// Swaps the worst item of each row with its last item. The slices hold `inner` interleaved rows, so item `j`
/// of row `i` is element `j × inner + i`.
fn move_worst_to_end<K: Copy>(
    values: &mut [K],
    indices: &mut [i64],
    inner: usize,
    is_worse: impl Fn(K, K) -> bool,
) {
    for row in 0..inner {
        let last = values.len() - inner + row;
        let (mut worst_position, mut worst) = (last, values[last]);
        for position in (row..last).step_by(inner) {
            if is_worse(values[position], worst) {
                (worst_position, worst) = (position, values[position]);
            }
        }
        values.swap(worst_position, last);
        indices.swap(worst_position, last);
    }
}

/// Compares as torch does, so a NaN of either sign is larger than any number.
fn is_less<K: PartialOrd>(a: K, b: K) -> bool {
    // If the keys are unordered, at least one is a NaN, so `a` is less exactly if it is not a NaN. Only a NaN
    // is unordered with itself.
    a.partial_cmp(&b).map_or_else(|| a.partial_cmp(&a).is_some(), |order| order.is_lt())
}
