//! Clearing an array in shared memory.

use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::arch::thread;

/// Sets the `LEN` words of an array to 0, four at a time. All `THREADS` threads of the block, in any order; a
/// barrier of the block is to follow.
///
/// The array starts at a multiple of 16 bytes, and `LEN` is a multiple of four.
#[inline(always)]
pub fn clear_shared<const THREADS: u32, const LEN: u32>(words: Shared<u32>) {
    const { assert!(LEN.is_multiple_of(4)) };
    let mut first = 0;
    while first < const { LEN / 4 } {
        let own = first + thread::index();
        // A constant where the threads divide the array.
        if const { (LEN / 4).is_multiple_of(THREADS) } || own < const { LEN / 4 } {
            words.store16(4 * own, Vec16([0; 4]));
        }
        first += THREADS;
    }
}
