//! What the grid kernel takes for a large `k`.

use super::counts::{Work, counted, counting, stream};
use crate::long::LongKey;
use cluster_topk::cudarc::driver::CudaStream;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::expected::Expected;
use cluster_topk_tests::generators::{normal, of_score};
use cluster_topk_tests::request::{Direction, Pair};
use half::bf16;
use std::iter::zip;
use std::sync::Arc;

/// One block takes them, since polls at a barrier of several would count, too. It has room for less than
/// half.
const LEN: usize = 1 << 16;

/// A key, from its index and a standard normal number.
type Keys = fn(usize, f32) -> f32;

/// Keys, and how often they may be read.
const HARD: &[(&str, Keys, usize)] = &[
    ("equal", |_, _| 1.0, 2),
    ("after a ReLU", |_, normal| if normal > 0.0 { normal } else { 0.0 }, 3),
    ("whole numbers", |_, normal| normal.round(), 3),
    ("masked", |index, normal| if index % 9 == 0 { normal } else { f32::NEG_INFINITY }, 3),
    ("probabilities", |_, normal| (4.0 * normal - 20.0).exp(), 2),
    ("ascending", |index, _| index as f32, 2),
    ("descending", |index, _| -(index as f32), 2),
    ("one outlier", |index, normal| if index == 777 { 1e30 } else { normal }, 2),
];

pub(super) fn much_of_a_row_has_no_cliffs() {
    let stream = &stream();
    no_cliffs::<f32>(stream);
    no_cliffs::<bf16>(stream);
}

fn no_cliffs<K: LongKey>(stream: &Arc<CudaStream>) {
    // The samples and the candidates are read besides.
    let reads = |work: &Work| work.read / (LEN * size_of::<K>());
    for k in [LEN / 8, LEN / 2] {
        let usual = work::<K>(stream, k, |_, normal| normal);
        assert!(reads(&usual) == 2 && usual.busiest < 2.4 * LEN as f64, "{} {k}: {usual:?}", K::NAME);
        for &(name, key, most_reads) in HARD {
            let hard = work::<K>(stream, k, key);
            let is_cheap = reads(&hard) <= most_reads && hard.busiest <= 2.0 * usual.busiest;
            assert!(is_cheap, "{} {k}, {name}: {hard:?}\n{usual:?}", K::NAME);
        }
    }
}

/// Checks the result, too.
fn work<K: LongKey>(stream: &Arc<CudaStream>, k: usize, key: Keys) -> Work {
    let scores = normal(3, LEN).into_iter().enumerate().map(|(index, normal)| key(index, normal));
    let on_host: Vec<K> = scores.map(of_score).collect();
    let keys = stream.clone_htod(&on_host).unwrap();
    let (mut best, mut indices) =
        (stream.alloc_zeros::<K>(k).unwrap(), stream.alloc_zeros::<u32>(k).unwrap());
    let mut workspace = stream.alloc_zeros::<u8>(1 << 20).unwrap();
    let gpu = counting(stream).with_variant(Family::SampledCooperative);
    let env = Env::gpu(gpu).require((GpuToGpu, PreferSmallerIndex, Unsorted));
    let request = max_keys_and_indices(&keys, k, &mut best, &mut indices).workspace(&mut workspace);
    let work = counted(stream, &keys, || request.run(&env).unwrap());
    let items = zip(stream.clone_dtoh(&indices).unwrap(), stream.clone_dtoh(&best).unwrap()).collect();
    Expected::of(&on_host, k, Direction::Largest).check(items, Pair::Smaller).unwrap();
    work
}
