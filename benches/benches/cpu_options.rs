//! Measures the cost of a request's options on the CPU engine. For each option it prints the time of the
//! plain call divided by the time with that option, on the same keys.
//!
//! The calls are interleaved and only the fastest run of each counts, so other work on the machine has little
//! effect on the ratios.
//!
//! ```text
//! cargo bench --package cluster-topk-benches --bench cpu_options
//! ```

use cluster_topk::prelude::*;
use cluster_topk::{Mask, NanOrder};
use cluster_topk_benches::distribution::Distribution;
use rand::prelude::*;
use std::time::{Duration, Instant};

/// Segments, their length, and `k`.
const SHAPES: [(usize, usize, usize); 5] =
    [(65_536, 16, 4), (16_384, 256, 8), (1, 151_936, 50), (32, 151_936, 50), (1, 50_000_000, 100)];
/// For each shape.
const TIME: Duration = Duration::from_secs(4);

/// Words in which each bit is set with this probability.
fn random_mask(words: usize, probability: f64) -> Vec<u32> {
    let mut random = StdRng::seed_from_u64(1);
    (0..words)
        .map(|_| (0..32).fold(0, |word, _| word << 1 | u32::from(random.random_bool(probability))))
        .collect()
}

/// The fastest call with each option. The first is the plain call.
fn times((rows, length, k): (usize, usize, usize)) -> Vec<(String, Duration)> {
    let (env, keys) = (Env::cpu(), Distribution::Normal.keys::<f32>(rows, length));
    let (mut best, mut indices) = (vec![0.0; rows * k], vec![0u32; rows * k]);
    let (mut kth, mut ties, words) = (vec![0.0; rows], vec![0; rows], length.div_ceil(32));
    let masks = [50.0, 3.0, 0.1].map(|percent| (percent, random_mask(rows * words, percent / 100.0)));
    let (segments, start) = (Segments::rows(&keys, rows, length), Instant::now());
    let mut fastest: Vec<(String, Duration)> = Vec::new();
    while start.elapsed() < TIME {
        let mut turn = Vec::new();
        // The requests differ in their types. The first call of two fills the caches.
        macro_rules! time {
            ($name:expr, $segments:expr $(, $option:ident($($argument:expr)?))*) => {{
                let [_, time] = [(); 2].map(|()| {
                    let start = Instant::now();
                    let request = max_keys_and_indices($segments, k, &mut best, &mut indices);
                    request$(.$option($($argument)?))*.run(&env).expect("the request is valid");
                    start.elapsed()
                });
                turn.push(($name.to_string(), time));
            }};
        }
        time!("none", segments);
        time!("`nan_order`", segments, nan_order(NanOrder::BySignAndPayload));
        for (percent, mask) in &masks {
            time!(format!("a mask that allows {percent} %"), segments, mask(Mask::rows(mask, words)));
        }
        time!("`skip_negative_infinity`", segments, skip_negative_infinity());
        time!("`always_first`", segments, always_first(1));
        time!("`kth_keys`", segments, kth_keys(&mut kth));
        time!("`tie_counts`", segments, tie_counts(&mut ties));
        time!("columns instead of rows", Segments::axis(&keys, [1, length, rows]));
        turn.iter_mut().zip(&fastest).for_each(|((_, time), (_, before))| *time = (*time).min(*before));
        fastest = turn;
    }
    fastest
}

fn main() {
    let columns = SHAPES.map(times);
    let line = |head: &str, cells: &[String]| println!("| {head} | {} |", cells.join(" | "));
    line("option", &SHAPES.map(|(rows, length, k)| format!("{rows} × {length}, {k}")));
    line("---", &SHAPES.map(|_| "---".to_owned()));
    line("none, µs", &columns.each_ref().map(|times| format!("{:.0}", times[0].1.as_secs_f64() * 1e6)));
    for (option, (name, _)) in columns[0].iter().enumerate().skip(1) {
        line(
            name,
            &columns.each_ref().map(|times| format!("{:.2}", times[0].1.div_duration_f64(times[option].1))),
        );
    }
}
