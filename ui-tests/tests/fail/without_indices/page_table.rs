//! A page table where keys alone are written.
//! Select indices, too: `max_keys_and_indices`.

use cluster_topk::prelude::*;

fn main() {
    let mut best = [0; 2];
    let _request = max_keys(&[3, 1, 2], 2, &mut best).paged(cluster_topk::PageTable::rows(&[7, 2], 2), 2);
}
