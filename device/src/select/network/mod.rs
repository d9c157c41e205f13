//! Fully sorts rows of up to 256 keys in registers, and writes the first k keys of each row. The time hardly
//! depends on k.
//!
//! A warp works on a *tile* of 512 *slots*, each of which holds one key. A row's length is rounded up to a
//! power of two, so a tile has room for 2 rows of 256 keys, or 128 rows of 3 or 4.
//!
//! 1. *Load* the keys with coalesced accesses. The number of a slot within its row is its *position*. A row
//!    is loaded in reverse if larger indices win ties, so a smaller position always wins a tie.
//! 2. *Sort.* Each lane takes 16 adjacent slots. It turns each ordered key into a *word* by putting the
//!    position into the lowest bits, so that a comparator of the network is just a minimum and a maximum.
//! 3. *Refine.* In the word of a 32-bit key, the position overwrites the key's lowest bits, so different keys
//!    can appear equal. If that affects a selected key, the warp numbers the *runs* of keys that appear
//!    equal. It then sorts again, by run number, then by the key bits that were lost, and then by position.
//!    These three values fit in one word, so the second sort is exact for any keys.
//! 4. *Reorder.* If the output order differs from the order used for selecting, a final sort produces it.
//! 5. *Write* the items with coalesced accesses.
//!
//! The sorts are skipped if all keys are selected and the output need not be sorted.
//!
//! Each key is loaded once. If the keys change while the kernel runs, the result is wrong, but no access is
//! out of bounds.

mod sort;
mod tile;
mod words;

use crate::arch::{begin_stage, opaque, thread, warp};
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::NetworkPolicy;
use tile::NetworkTile;
use words::LaneWords;

/// The body of the kernel. Each warp selects the k best keys of every row in one tile.
///
/// # Safety
///
/// The launch must have [`NetworkPolicy::WARPS_PER_BLOCK`] warps per block, and [`NetworkPolicy::warp_bytes`]
/// of dynamic shared memory per warp. `params` must describe live device memory, and have the flag
/// [`Flags::HOST_CHECKED`]. Rows may have at most [`NetworkPolicy::MAX_LEN`] keys.
#[inline(always)]
pub unsafe fn run<K: Key<Ordered = u32>>(params: &KernelParams) {
    let tile = NetworkTile::<K>::new(
        params,
        thread::block_index() * NetworkPolicy::WARPS_PER_BLOCK + thread::warp_index(),
    );
    if tile.row_count == 0 {
        return;
    }
    tile.load();
    // SAFETY: all lanes of a warp have the same tile, so every branch in this function is warp-uniform.
    unsafe { warp::sync(warp::FULL_MASK) };

    begin_stage!("sort");
    let mut words = LaneWords::from_tile(&tile);
    // The mask with which the reorder step has XORed the positions, if that step has run.
    let mut position_flip = 0;
    if tile.selected_per_row < tile.row_len || params.flags.contains(Flags::SORTED) {
        // The position overwrites the lowest bits of a 32-bit key. A narrower key leaves enough free bits in
        // its word.
        let mut has_lost_bits = K::BYTES == 4;
        let mut is_reorder_pending = needs_reorder(params.flags, tile.is_reversed);
        // All sorts share one loop, because a copy of the network for each would overflow the instruction
        // cache. `opaque(0) != 0` is `false`, but the compiler cannot see that, and so cannot unroll the loop
        // into such copies.
        loop {
            // SAFETY: the loop is warp-uniform.
            unsafe { words.sort() };
            // SAFETY: the loop is warp-uniform, and the call returns the same result in all lanes.
            if has_lost_bits && unsafe { words.refine_if_ambiguous(&tile) } {
                has_lost_bits = opaque(0) != 0;
            } else if is_reorder_pending {
                position_flip = words.rekey_for_output_order(&tile, params.flags.contains(Flags::BY_INDEX));
                (has_lost_bits, is_reorder_pending) = (false, opaque(0) != 0);
            } else {
                break;
            }
        }
    }

    begin_stage!("write");
    // `words.store` overwrites the ordered keys, which other lanes may have read in the refine step. The
    // barrier waits for those reads.
    // SAFETY: all lanes of the warp are here.
    unsafe { warp::sync(warp::FULL_MASK) };
    words.store(&tile);
    // SAFETY: all lanes of the warp are here.
    unsafe { warp::sync(warp::FULL_MASK) };
    tile.write(position_flip);
    tile.fill_padding();
}

/// Returns whether the output order differs from the order used for selecting, which is by key and then by
/// position. `is_reversed` says whether the rows were loaded in reverse.
#[inline(always)]
fn needs_reorder(flags: Flags, is_reversed: bool) -> bool {
    flags.contains(Flags::BY_INDEX) || (flags.contains(Flags::STABLE) && is_reversed)
}
