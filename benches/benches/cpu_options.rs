//! What the options of a request cost on the CPU engine: each is timed beside the plain call on the same keys.
//!
//! ```text
//! cargo bench --package cluster-topk-benches --bench cpu_options
//! ```

use cluster_topk::prelude::*;
use cluster_topk::{Mask, NanOrder};
use cluster_topk_benches::distribution::Distribution;
use criterion::{Criterion, criterion_group, criterion_main};
use rand::prelude::*;
use std::time::Duration;

/// Segments, their length, and `k`.
const SHAPES: [(usize, usize, usize); 4] =
    [(65_536, 16, 4), (16_384, 256, 8), (1, 151_936, 50), (32, 151_936, 50)];

/// Words in which each bit is set with this probability.
fn random_mask(words: usize, probability: f64) -> Vec<u32> {
    let mut random = StdRng::seed_from_u64(1);
    (0..words)
        .map(|_| (0..32).fold(0, |word, _| word << 1 | u32::from(random.random_bool(probability))))
        .collect()
}

fn options(criterion: &mut Criterion) {
    let env = Env::cpu();
    for (rows, length, k) in SHAPES {
        let mut group = criterion.benchmark_group(format!("{rows}x{length}x{k}"));
        let keys = Distribution::Normal.keys::<f32>(rows, length);
        let (mut best, mut indices) = (vec![0.0; rows * k], vec![0u32; rows * k]);
        let (mut kth, mut ties) = (vec![0.0; rows], vec![0; rows]);
        // The requests differ in their types.
        macro_rules! time {
            ($name:expr, $segments:expr $(, $option:ident($argument:expr))*) => {
                group.bench_function($name, |bencher| {
                    bencher.iter(|| {
                        let request = max_keys_and_indices($segments, k, &mut best, &mut indices);
                        request$(.$option($argument))*.run(&env).expect("the request is valid");
                    });
                })
            };
        }
        let masks = [50.0, 3.0, 0.1]
            .map(|percent| (percent, random_mask(rows * length.div_ceil(32), percent / 100.0)));
        let segments = Segments::rows(&keys, rows, length);
        time!("plain", segments);
        for (percent, words) in &masks {
            time!(format!("mask {percent} %"), segments, mask(Mask::rows(words, length.div_ceil(32))));
        }
        time!("nan_order", segments, nan_order(NanOrder::Last));
        time!("always_first", segments, always_first(1));
        time!("kth_keys", segments, kth_keys(&mut kth));
        time!("tie_counts", segments, tie_counts(&mut ties));
        time!("columns", Segments::axis(&keys, [1, length, rows]));
    }
}

criterion_group! {
    name = benches;
    config = Criterion::default().sample_size(20).warm_up_time(Duration::from_millis(200)).measurement_time(Duration::from_secs(1));
    targets = options
}
criterion_main!(benches);
