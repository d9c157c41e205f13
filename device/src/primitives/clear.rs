//! Clears an array in shared memory.

use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::arch::thread;

/// Sets the first `LEN` elements of `words` to 0, with 16-byte stores. `words` must be 16-byte aligned, and
/// `LEN` must be a multiple of 4.
///
/// All `THREADS` threads of the block must call this function, but they need not do so at the same time. A
/// block barrier must follow before any thread uses the array.
#[inline(always)]
pub fn clear_shared<const THREADS: u32, const LEN: u32>(words: Shared<u32>) {
    const { assert!(LEN.is_multiple_of(4)) };
    let mut first_vector = 0;
    while first_vector < const { LEN / 4 } {
        let vector = first_vector + thread::index();
        // If the vectors divide evenly among the threads, the bounds check is removed at compile time.
        if const { (LEN / 4).is_multiple_of(THREADS) } || vector < const { LEN / 4 } {
            words.store16(4 * vector, Vec16([0; 4]));
        }
        first_vector += THREADS;
    }
}
