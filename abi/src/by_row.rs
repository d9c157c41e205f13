//! The method is chosen for each row, if only the device knows the lengths.
//!
//! A kernel whose name ends in [`SUFFIX`] is made when it is loaded. It is the small kernel `by_row`, in which comments stand for other kernels: the one
//! without the suffix, and the [`SHORT`] ones. So each method is compiled and stored once.

/// What the name of such a kernel ends in.
pub const SUFFIX: &str = "_by_row";
/// The same if each warp takes a row, and the block then takes the rows that are too long for a warp.
pub const SUFFIX_OF_WARPS: &str = "_by_warps";

/// The kernels for short rows: the longest row of each, and its threads.
pub const SHORT: [(u32, u32); 6] =
    [(256, 32), (1024, 32), (2048, 128), (4096, 128), (8192, 256), (16_384, 512)];

/// The longest row of a warp.
pub const WARP_LEN: u32 = SHORT[1].0;
/// The largest k that a warp selects fast. For more it searches for the k-th key bit by bit.
pub const WARP_MAX_K: u32 = 128;

/// The longest row that a kernel of `threads` threads leaves to another, if it is made for segments of up to `capacity` keys.
#[must_use]
pub const fn short_len(threads: u32, capacity: u32) -> u32 {
    let mut nth = SHORT.len() - 1;
    while nth > 0 && (SHORT[nth].1 > threads || SHORT[nth].0 >= capacity) {
        nth -= 1;
    }
    SHORT[nth].0
}
