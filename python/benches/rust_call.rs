//! Times from Rust the call that `overhead.py` makes from Python, and prints the result in microseconds.

use cluster_topk::{NanOrder, prelude::*};
use std::hint::black_box;
use std::time::Instant;

const CALLS: u32 = 1000;

fn main() {
    let keys: Vec<f32> = (0..64).map(|i| (i * 37 % 64) as f32).collect();
    let (env, mut values, mut indices) = (Env::cpu(), [0.0; 4], [0i64; 4]);
    let batch = |_| {
        let start = Instant::now();
        for _ in 0..CALLS {
            let rows = Segments::rows(black_box(&keys), 1, 64);
            let request = max_keys_and_indices(rows, 4, black_box(&mut values), black_box(&mut indices));
            request.nan_order(NanOrder::Largest).run(&env).expect("the request is valid");
        }
        start.elapsed()
    };
    println!("{}", (0..300).map(batch).min().unwrap_or_default().as_secs_f64() * 1e6 / f64::from(CALLS));
}
