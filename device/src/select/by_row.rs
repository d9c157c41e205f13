//! Chooses the method for each row, if only the device knows the lengths: servers pass a buffer as wide as their longest row, and most rows are far shorter.
//!
//! ```text
//! if the row is long:                   the kernel that was planned for the buffer's width
//! else if this is not the first block:  leave
//! else:                                 the warp or block kernel for the row's length; threads that it does not need leave
//! ```
//!
//! The loader [puts these kernels in](cluster_topk_abi::by_row).

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{block, kernel};
use crate::primitives::segment::Segment;
use cluster_topk_abi::by_row::{SHORT, WARP_LEN, WARP_MAX_K};
use cluster_topk_abi::params::{KernelParams, Step};
use cluster_topk_abi::policy::WarpMemory;

/// The length of row `number`, and the items that it selects.
///
/// # Safety
///
/// `params` describes live device memory.
#[inline(always)]
unsafe fn row(params: &KernelParams, number: u32) -> (u32, u32) {
    // Keys are not read, so their type does not matter.
    // SAFETY: the caller's promise.
    let segment = unsafe { Segment::<u8>::whole(params, number.into()) };
    (segment.len(), segment.selected())
}

/// One row for each group of blocks.
///
/// # Safety
///
/// Launched as the planned kernel is, with a group for each segment, and with the shared memory of all the kernels.
#[inline(always)]
pub unsafe fn run(params: &KernelParams) {
    // SAFETY: the launch provides more.
    let chosen = unsafe { Shared::<u32>::carve(0, 2) };
    let mut is_long = false;
    // One thread decides, so that the others leave a short row after a few instructions.
    if thread::index() == 0 {
        let is_first = params.launch.step == Step::Find;
        let members = if is_first { params.launch.members.max(1) } else { 1 };
        let number = thread::block_index() / members;
        // SAFETY: the caller's promise.
        let (len, k) = unsafe { row(params, number) };
        is_long = len > params.launch.short_len;
        if !is_long {
            let least =
                if k > WARP_MAX_K && (k < len || len > SHORT[0].0) { len.max(WARP_LEN + 1) } else { len };
            let longest =
                least.next_power_of_two().max(if least > SHORT[0].0 { WARP_LEN } else { SHORT[0].0 });
            is_long = longest > params.launch.short_len;
            chosen.store(0, if is_first && number * members == thread::block_index() { longest } else { 0 });
            chosen.store(1, number);
        }
    }
    // SAFETY: the whole block is here, and the caller's promise, here and below.
    if unsafe { block::sync_any(is_long) } {
        return kernel!("planned");
    }
    let longest = chosen.load(0);
    if longest == 0 {
        return;
    }
    let number = chosen.load(1);
    // SAFETY: as above. The kernels overwrite these words.
    unsafe { block::sync() };
    if longest <= WARP_LEN {
        // The warp that has this segment in the warp kernel's own launch.
        if thread::warp_index() == number % WarpMemory::WARPS_PER_BLOCK {
            of_warps(longest, number / WarpMemory::WARPS_PER_BLOCK);
        }
    } else if thread::index() < (longest / 32).max(SHORT[2].1) {
        match longest {
            2048 => kernel!("2048", number),
            4096 => kernel!("4096", number),
            8192 => kernel!("8192", number),
            _ => kernel!("16384", number),
        }
    }
}

/// A row for each warp. The block then takes those that are too long for a warp, one after another.
///
/// # Safety
///
/// Launched with blocks of 256 threads, a warp for each segment, and the shared memory of all the kernels. The planned one has a block for each segment.
#[inline(always)]
pub unsafe fn run_by_warps(params: &KernelParams) {
    const WARPS: u32 = SHORT[4].1 / WARP;
    let first = thread::block_index() * WARPS;
    // SAFETY: the caller's promise, here and below.
    let len_of = |number| if number < params.num_segments { unsafe { row(params, number) }.0 } else { 0 };
    let len = len_of(first + thread::warp_index());
    if len <= WARP_LEN {
        of_warps(len, first / WarpMemory::WARPS_PER_BLOCK);
    }
    // SAFETY: the whole block is here, and below.
    if !unsafe { block::sync_any(len > WARP_LEN) } {
        return;
    }
    for number in crate::primitives::strided(first, params.num_segments.min(first + WARPS), 1) {
        match len_of(number) {
            ..=WARP_LEN => continue,
            len if len <= SHORT[4].0 => kernel!("8192", number),
            _ => kernel!("planned", number),
        }
        // SAFETY: as above.
        unsafe { block::sync() };
    }
}

/// The warp kernel for a row of `len` keys, as its block `block`.
#[inline(always)]
fn of_warps(len: u32, block: u32) {
    if len <= SHORT[0].0 { kernel!("256", block) } else { kernel!("1024", block) }
}
