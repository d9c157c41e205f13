//! An index output of `u16`.
//! Give `u32`, `i32`, `u64`, `i64` or `usize`.

use cluster_topk::prelude::*;

fn main() {
    let keys = [3, 1, 2];
    let mut places = [0u16; 2];
    let _request = max_indices(&keys, 2, &mut places);
}
