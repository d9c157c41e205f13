//! Tests the work of the column kernel.

use super::counts::{Work, counted, counting, stream};
use cluster_topk::cudarc::driver::CudaStream;
use cluster_topk::prelude::*;
use cluster_topk_tests::generators::normal;
use std::sync::Arc;

/// Returns the work of selecting the `k` largest keys along the middle axis, with their indices.
fn work(stream: &Arc<CudaStream>, keys: &[f32], shape: [usize; 3], k: usize) -> Work {
    let (env, keys) = (Env::gpu(counting(stream)), stream.clone_htod(keys).unwrap());
    let items = shape[0] * k * shape[2];
    let (mut best, mut indices) =
        (stream.alloc_zeros::<f32>(items).unwrap(), stream.alloc_zeros::<u32>(items).unwrap());
    let mut workspace = stream.alloc_zeros::<u8>(1 << 16).unwrap();
    let request = max_keys_and_indices(Segments::axis(&keys, shape), k, &mut best, &mut indices);
    counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap())
}

/// If a column is ascending, each of its keys enters the list.
pub(super) fn sorted_columns_are_no_cliff() {
    let stream = &stream();
    // One thread per column, several threads, and several blocks.
    for (shape, k, launches) in
        [([1, 64, 600], 1, 1), ([1, 64, 600], 16, 1), ([2, 1000, 5], 2, 1), ([1, 20_000, 3], 4, 2)]
    {
        let random = normal(0, shape.iter().product());
        let mut ascending = random.clone();
        ascending.sort_by(f32::total_cmp);
        let descending = Vec::from_iter(ascending.iter().rev().copied());
        let [random, ascending, descending] =
            [random, ascending, descending].map(|keys| work(stream, &keys, shape, k));
        assert_eq!(random.steps, vec![format!("columns_32_k{k}"); launches]);
        for sorted in [ascending, descending] {
            assert!(sorted.busiest <= 3.0 * random.busiest, "{shape:?}: {sorted:?}, {random:?}");
            // Only the last batch of a thread and the items of a part are read again.
            assert!(sorted.read <= 5 * shape.iter().product::<usize>(), "{shape:?}: {sorted:?}");
        }
    }
}
