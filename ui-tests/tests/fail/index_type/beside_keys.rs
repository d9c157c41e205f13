//! The index type is checked beside keys as well.
//! Give `u32`, `i32`, `u64`, `i64` or `usize`.

use cluster_topk::prelude::*;

fn main() {
    let keys = [3, 1, 2];
    let (mut best, mut places) = ([0; 2], [0u8; 2]);
    let _request = max_keys_and_indices(&keys, 2, &mut best, &mut places);
}
