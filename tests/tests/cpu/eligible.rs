//! Compares the CPU engine with the oracle for calls with options: masks, keys that are always selected, NaN
//! orders, and the options of a sparse-attention indexer.

use crate::portion::{Portion, in_two_portions};
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, TieBreak};
use cluster_topk::{Direction, MaskBits};
use cluster_topk_tests::each_key_type;
use cluster_topk_tests::generators::{Case, Distribution, keys, pick, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::masked_outputs::outputs_agree;
use cluster_topk_tests::request::Part;
use cluster_topk_tests::runner::cpu::CpuRunner;

fn run_by_magnitude<K: TestKey>(runner: &CpuRunner, mut case: Case<K>) {
    case.request.options.by_magnitude = true;
    run(runner, &case.request, &case.keys);
}

fn agree<K: TestKey>() {
    let runners = [1, 3].map(CpuRunner::with_threads);
    for seed in 0..3000 {
        let case = Case::<K>::with_options(seed, if seed % 50 == 0 { 0..=20_000 } else { 0..=400 }, 4);
        run(&runners[1], &case.request, &case.keys);
        if seed % 5 == 0 {
            run_by_magnitude(&runners[1], case);
        }
    }
    // Of the longer ones of these no copy is made.
    for seed in 0..40 {
        let case = Case::<K>::with_options(seed, 60_000..=80_000, 1);
        run(&runners[1], &case.request, &case.keys);
        if seed % 3 == 0 {
            run_by_magnitude(&runners[1], case);
        }
    }
    // Many segments are selected in batches, and those along an axis are copied together.
    for seed in 0..600 {
        let (lengths, width) = if seed % 20 == 0 { (500..=5000, 40) } else { (0..=300, 150) };
        let mut case = Case::<K>::with_options(seed, lengths, width);
        // Then the rows of a batch are written together.
        if seed % 3 == 0 {
            case.request.remove(&[Part::Mask, Part::Always, Part::Kth, Part::SkipNegativeInfinity]);
        }
        run(&runners[seed as usize / 20 % 2], &case.request, &case.keys);
        if seed % 4 == 0 {
            run_by_magnitude(&runners[1], case);
        }
    }
}

macro_rules! agrees {
    ($name:ident, $t:ty) => {
        #[test]
        fn $name() {
            agree::<$t>();
        }
    };
}
each_key_type!(agrees);

/// Threads share the copy of a long segment.
fn long_segments(portion: Portion) {
    let runner = CpuRunner::with_threads(3);
    for seed in portion.of(0..60) {
        let mut case = Case::<f32>::with_options(seed, 270_000..=400_000, 1);
        // Nine of ten words are zero, so the copy is shorter than the segment.
        if let (Some(mask), 0) = (&mut case.request.options.mask, seed % 4) {
            mask.words.chunks_mut(10).for_each(|words| words[1..].fill(0));
        }
        run(&runner, &case.request, &case.keys);
        if seed % 3 == 0 {
            run_by_magnitude(&runner, case);
        }
    }
}
in_two_portions!(long_segments);

/// Without items a large `k` takes another method. It finds what the selection does, whose results are judged
/// above, to the sign of a zero.
fn kth_keys_alone(portion: Portion) {
    for seed in portion.of(0..400) {
        let (rng, len) = (&mut rng(seed), 30_000 + seed as usize);
        let distribution = Distribution::random(rng);
        let (keys, k) =
            (keys::<f32>(rng, distribution, 2 * len), pick(rng, &[len / 3, len / 2, len - 9, len, 2 * len]));
        let (mask, direction) =
            (MaskBits::from_bools((0..len).map(|i| i % 7 > 0)), pick(rng, &Direction::ALL));
        let [is_masked, by_magnitude, skips, is_reversed] =
            [(); 4].map(|()| pick(rng, &[false, false, true]));
        let tie_break = if is_reversed { TieBreak::PreferLargerIndex } else { TieBreak::PreferSmallerIndex };
        let env = Env::cpu().require_contract(Contract { tie_break, ..Contract::DEFAULT }).unwrap();
        let (rows, mut items) = (Segments::rows(&keys, 2, len), vec![0u32; 2 * k]);
        macro_rules! found {
            ($kth:ident => $request:expr) => {{
                let (mut $kth, [mut better, mut ties, mut counts]) = ([7f32; 2], [[7; 2]; 3]);
                let request = $request.always_first(seed as usize % 3).item_counts(&mut counts);
                let request = if is_masked { request.mask(mask.mask()) } else { request };
                let request = if by_magnitude { request.by_magnitude() } else { request };
                let request = if skips { request.skip_negative_infinity() } else { request };
                request.better_counts(&mut better).tie_counts(&mut ties).run(&env).unwrap();
                ($kth.map(f32::to_bits), better, ties, counts)
            }};
        }
        let expected = found!(kth => select(direction, rows, k).indices(&mut items).kth_keys(&mut kth));
        assert_eq!(found!(kth => select(direction, rows, k).kth(&mut kth)), expected, "seed {seed}");
    }
}
in_two_portions!(kth_keys_alone);

#[test]
fn outputs() {
    outputs_agree(&Env::cpu());
}
