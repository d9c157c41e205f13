//! Limits the instructions that the grid kernel's partition takes for a large `k`, on hard keys.

use super::cliffs::Cliffs;
use super::counts::{Work, counted, counting, stream};
use super::hard_keys::Keys;
use crate::long::LongKey;
use crate::partition::partition;
use cluster_topk::cudarc::driver::CudaStream;
use cluster_topk::prelude::*;
use cluster_topk_tests::expected::Expected;
use cluster_topk_tests::request::{Direction, Pair};
use half::bf16;
use std::iter::zip;
use std::sync::Arc;

/// One block takes them, since polls at a barrier of several would count, too. It has room for less than
/// half.
const LEN: usize = 1 << 16;

pub(super) fn no_keys_are_a_cliff_for_a_partition() {
    let mut cliffs = Cliffs::of("partition", 2.0);
    count::<f32>(&mut cliffs);
    count::<bf16>(&mut cliffs);
    cliffs.judge();
}

fn count<K: LongKey>(cliffs: &mut Cliffs) {
    let stream = &stream();
    // The samples and the candidates are read besides.
    let reads = |work: &Work| work.read / (LEN * size_of::<K>());
    for k in [LEN / 8, LEN / 2] {
        let usual = work::<K>(stream, k, Keys::NORMAL);
        assert!(reads(&usual) == 2 && usual.busiest < 2.6 * LEN as f64, "{} {k}: {usual:?}", K::NAME);
        cliffs.count(&format!("{k} of {LEN} {}", K::NAME), Keys::NORMAL, |keys| work::<K>(stream, k, keys));
    }
}

/// Checks the result, too.
fn work<K: LongKey>(stream: &Arc<CudaStream>, k: usize, keys: Keys) -> Work {
    let on_host = keys.row::<K>(LEN);
    let keys = stream.clone_htod(&on_host).unwrap();
    let (mut best, mut indices) =
        (stream.alloc_zeros::<K>(k).unwrap(), stream.alloc_zeros::<u32>(k).unwrap());
    let mut workspace = stream.alloc_zeros::<u8>(1 << 20).unwrap();
    let gpu = counting(stream).with_variant(partition());
    let env = Env::gpu(gpu).require((GpuToGpu, PreferSmallerIndex, Unsorted));
    let request = max_keys_and_indices(&keys, k, &mut best, &mut indices).workspace(&mut workspace);
    let work = counted(stream, &keys, || request.run(&env).unwrap());
    let items = zip(stream.clone_dtoh(&indices).unwrap(), stream.clone_dtoh(&best).unwrap()).collect();
    Expected::of(&on_host, k, Direction::Largest).check(items, Pair::Smaller).unwrap();
    work
}
