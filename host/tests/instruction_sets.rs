//! Compares every CPU selection method with a sort, with every instruction set that this processor supports.

use bytemuck::cast_slice;
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::sampling::log_softmax_topk;
use cluster_topk::{
    Env, FORCED_LEVEL, Key, Mask, NanOrder, Segments, max_indices, max_keys, max_keys_and_indices, min_pairs,
};
use fearless_simd::Level;
use half::f16;
use rand::prelude::*;

/// Rows, their length, and `k`. The calls are so small that the calling thread does all the work.
#[rustfmt::skip]
const SHAPES: &[(usize, usize, usize)] = &[
    // Transposed batches: a buffer that is shorter than the tail, and each `k` that has a loop of its own.
    (17, 3, 2), (17, 5, 2), (35, 8, 1), (35, 20, 4), (33, 64, 8), (17, 61, 9),
    // Transposed batches that are loaded by their pitch, with sorting networks of each size.
    (150, 8, 1), (100, 13, 3), (70, 20, 5), (35, 59, 13),
    // Sorting networks of each size.
    (35, 100, 3), (35, 128, 6), (32, 256, 8), (35, 130, 13),
    // Tournaments.
    (17, 200, 8), (17, 65, 64), (17, 256, 128), (17, 1000, 5), (16, 2001, 7), (16, 1025, 12),
    // Single rows: counting, repeated maxima, 32 group maxima, delegates of small and large groups and with a second pass, a sample, the radix sort.
    (1, 31, 5), (1, 200, 2), (1, 200, 8), (1, 9000, 20), (1, 20_000, 2), (1, 9000, 40), (1, 2601, 35),
    (1, 3001, 300), (1, 5000, 2100), (1, 2100, 2100),
];

/// The indices of the `k` least numbers in stable order.
fn least(numbers: impl Iterator<Item = u8>, k: usize, tie_break: TieBreak) -> Vec<u32> {
    let mut by_number = vec![Vec::new(); 256];
    (0..).zip(numbers).for_each(|(index, number)| by_number[usize::from(number)].push(index));
    let mut indices = Vec::new();
    for tied in by_number {
        let count = tied.len().min(k - indices.len());
        indices.extend(if tie_break == TieBreak::PreferSmallerIndex {
            &tied[..count]
        } else {
            &tied[tied.len() - count..]
        });
    }
    indices
}

/// Selects in both directions, with both tie-breaks and each kind of output. `key` must be strictly
/// increasing. `ends` are the least and the greatest number of the type, which the default fill writes.
/// Without them the calls fill nothing, and order NaNs by their sign.
fn check<K: Key>(
    rows: &[Vec<u8>],
    k: usize,
    levels: &[Level],
    ends: Option<[K; 2]>,
    key: impl FnMut(u8) -> K,
) {
    let keys: Vec<K> = rows.concat().into_iter().map(key).collect();
    let values: Vec<u32> = (0..keys.len() as u32).collect();
    let mut offsets = vec![0];
    (0..).zip(rows).for_each(|(i, row)| offsets.push(offsets[i] + row.len() as u32));
    let is_uniform = rows.iter().all(|row| row.len() == rows[0].len());
    // The same keys as columns, and with every key twice. A stride or a mask skips the copies.
    let (count, len) = (rows.len(), rows[0].len());
    let columns: Vec<K> =
        (0..keys.len()).filter(|_| is_uniform).map(|i| keys[i % count * len + i / count]).collect();
    let doubled: Vec<K> = keys.iter().flat_map(|&key| [key; 2]).collect();
    let doubled_offsets: Vec<u32> = offsets.iter().map(|offset| 2 * offset).collect();
    let even = vec![0x5555_5555; len.div_ceil(16)];
    let outputs = || (vec![K::zeroed(); rows.len() * k], vec![u32::MAX; rows.len() * k]);
    for tie_break in [TieBreak::PreferSmallerIndex, TieBreak::PreferLargerIndex] {
        let (mut largest, mut smallest) = (outputs(), outputs());
        if let Some([least, greatest]) = ends {
            largest.0.fill(least);
            smallest.0.fill(greatest);
        }
        for (number, (row, start)) in rows.iter().zip(&offsets).enumerate() {
            for (to, index) in (number * k..).zip(least(row.iter().map(|n| !n), k, tie_break)) {
                (largest.0[to], largest.1[to]) = (keys[(start + index) as usize], index);
            }
            for (to, index) in (number * k..).zip(least(row.iter().copied(), k, tie_break)) {
                (smallest.0[to], smallest.1[to]) = (keys[(start + index) as usize], start + index);
            }
        }
        let contract = Contract {
            determinism: Determinism::GpuToGpu,
            tie_break,
            ordering: OutputOrdering::StableSorted,
        };
        let env = Env::cpu().require_contract(contract).expect("it is legal");
        for &level in levels {
            FORCED_LEVEL.set(Some(level));
            let case = format!("{k} of {}, {:?}, {tie_break}, {level:?}", rows[0].len(), K::TYPE);
            let (mut indexed, mut pairs, (mut alone, _)) = (outputs(), outputs(), outputs());
            macro_rules! run {
                ($request:expr) => {
                    match ends {
                        Some(_) => $request.run(&env),
                        None => $request.nan_order(NanOrder::BySignAndPayload).without_fill().run(&env),
                    }
                    .expect("it is served")
                };
            }
            // The two forms of segments have different types.
            macro_rules! select {
                ($segments:expr) => {
                    run!(max_keys_and_indices($segments, k, &mut indexed.0, &mut indexed.1));
                    run!(min_pairs($segments, &values, k, &mut pairs.0, &mut pairs.1));
                    run!(max_keys($segments, k, &mut alone));
                };
            }
            let ((_, mut strided), (_, mut masked)) = (outputs(), outputs());
            if is_uniform {
                select!(Segments::rows(&keys, count, len));
                let segments = Segments::rows(&columns, count, len).pitch(1).element_stride(count);
                run!(max_indices(segments, k, &mut strided));
            } else {
                select!(Segments::ragged(&keys, &offsets));
                let segments = Segments::ragged(&doubled, &offsets).element_stride(2);
                run!(max_indices(segments, k, &mut strided));
            }
            let request = max_indices(Segments::ragged(&doubled, &doubled_offsets), k, &mut masked);
            run!(request.mask(Mask::shared(&even)));
            masked.iter_mut().filter(|index| **index != u32::MAX).for_each(|index| *index /= 2);
            assert_eq!((&strided, &masked), (&largest.1, &largest.1), "{case}");
            assert_eq!((&indexed.1, &pairs.1), (&largest.1, &smallest.1), "{case}");
            for (found, expected) in [(&indexed.0, &largest.0), (&pairs.0, &smallest.0), (&alone, &largest.0)]
            {
                assert_eq!(cast_slice::<K, u8>(found), cast_slice::<K, u8>(expected), "{case}");
            }
        }
    }
}

/// Maps numbers to floats that increase in this order of NaNs, with a NaN of each sign. Zero is among the
/// best keys, and its sign alternates.
fn floats<K>(nans: NanOrder, from_f32: fn(f32) -> K, from_high_bits: fn(u64) -> K) -> impl FnMut(u8) -> K {
    let [negative_nan, positive_nan] = if nans == NanOrder::Largest { [255, 254] } else { [0, 255] };
    let mut zero = 0.0;
    move |number| match number {
        _ if number == negative_nan => from_high_bits(u64::MAX),
        250 => {
            zero = -zero;
            from_f32(zero)
        }
        _ if number == positive_nan => from_high_bits(u64::MAX >> 1),
        _ => from_f32(f32::from(number) - 250.0),
    }
}

/// The instruction sets of this processor.
fn levels() -> Vec<Level> {
    let best = Level::new();
    let levels = [
        Some(Level::baseline()),
        #[cfg(target_arch = "x86_64")]
        best.as_avx2().map(Level::Avx2),
        Some(best),
    ];
    let mut levels: Vec<Level> = levels.into_iter().flatten().collect();
    levels.dedup_by_key(|level| core::mem::discriminant(level));
    println!("instruction sets: {levels:?}");
    levels
}

/// The other tests of routing judge the best instruction set.
#[test]
fn every_instruction_set_of_this_processor_routes_the_same() {
    let (levels, mut random) = (levels(), StdRng::seed_from_u64(1));
    for (experts, groups, best_groups, k) in [(5, 1, 1, 5), (96, 8, 3, 7), (1001, 1, 1, 32)] {
        let router = GroupedRouter { experts, groups, best_groups, k };
        let mut logit =
            floats(NanOrder::Largest, |logit| logit / 16.0, |bits| f32::from_bits((bits >> 32) as u32));
        let logits = Vec::from_iter((0..40 * experts).map(|_| logit(random.random())));
        for activation in [Activation::Softmax, Activation::Sigmoid, Activation::SqrtSoftplus] {
            let mut results = levels.iter().map(|&level| {
                FORCED_LEVEL.set(Some(level));
                let (mut selected, mut weights) = (vec![0i32; 40 * k], vec![0.0; 40 * k]);
                let routing = router.route_logits(&logits, 40, activation, &mut selected, &mut weights);
                routing.weight_sum(1.0).run(&Env::cpu()).expect("it is served");
                (selected, cast_slice::<f32, u32>(&weights).to_vec())
            });
            let first = results.next();
            results.for_each(|other| assert_eq!(Some(other), first, "{router:?}, {activation:?}"));
        }
    }
}

/// A row on its own is not processed in a batch. The other tests of log-probabilities judge that path.
#[test]
fn every_instruction_set_of_this_processor_gives_a_batch_the_log_probabilities_of_its_rows() {
    let mut random = StdRng::seed_from_u64(1);
    for (length, k) in [(2, 1), (5, 5), (31, 3), (32, 1), (95, 20)] {
        let mut logit =
            floats(NanOrder::Largest, |logit| logit / 16.0, |bits| f32::from_bits((bits >> 32) as u32));
        let logits = Vec::from_iter((0..40 * length).map(|_| logit(random.random())));
        let result_bits = |logits: &[f32]| {
            let rows = logits.len() / length;
            let (mut best, mut tokens, mut sums) =
                (vec![0.0; rows * k], vec![0u32; rows * k], vec![0.0; rows]);
            let call = log_softmax_topk(Segments::rows(logits, rows, length), k, &mut best, &mut tokens);
            call.temperature(0.7).log_sum_exps(&mut sums).run(&Env::cpu()).expect("the call is valid");
            let row_bits = |((best, tokens), sum): ((&[f32], &[u32]), &f32)| {
                [cast_slice(best), tokens, &[sum.to_bits()]].concat()
            };
            Vec::from_iter(best.chunks(k).zip(tokens.chunks(k)).zip(&sums).map(row_bits))
        };
        for level in levels() {
            FORCED_LEVEL.set(Some(level));
            let alone = Vec::from_iter(logits.chunks(length).flat_map(result_bits));
            assert_eq!(result_bits(&logits), alone, "{level:?}, length {length}");
        }
    }
}

#[test]
fn every_instruction_set_of_this_processor_selects_the_same() {
    let levels = levels();
    let check_types = |rows: &[Vec<u8>], k| {
        check(rows, k, &levels, Some([u8::MIN, u8::MAX]), |number| number);
        check(rows, k, &levels, Some([i16::MIN, i16::MAX]), |number| i16::from(number) - 200);
        // Neighbouring numbers have the same prefix when they are packed with an index.
        check(rows, k, &levels, Some([u32::MIN, u32::MAX]), |number| u32::from(number) << 7);
        for (nans, ends) in [
            (NanOrder::Largest, Some([f32::NEG_INFINITY, f32::INFINITY])),
            (NanOrder::BySignAndPayload, None),
        ] {
            let halves = floats(nans, f16::from_f32, |bits| f16::from_bits((bits >> 48) as u16));
            check(rows, k, &levels, ends.map(|ends| ends.map(f16::from_f32)), halves);
            check(
                rows,
                k,
                &levels,
                ends,
                floats(nans, |key| key, |bits| f32::from_bits((bits >> 32) as u32)),
            );
            check(
                rows,
                k,
                &levels,
                ends.map(|ends| ends.map(f64::from)),
                floats(nans, f64::from, f64::from_bits),
            );
        }
    };
    let mut random = StdRng::seed_from_u64(1);
    for &(count, len, k) in SHAPES {
        let mut rows: Vec<Vec<u8>> =
            (0..count).map(|_| (0..len).map(|_| random.random()).collect()).collect();
        let mut ragged = rows.clone();
        ragged[1..].iter_mut().for_each(|row| row.truncate(random.random_range(0..=len)));
        check_types(&rows, k);
        check_types(&ragged, k);
        // Ascending and descending rows in turn.
        for rows in [&mut rows, &mut ragged] {
            rows.iter_mut().for_each(|row| row.sort_unstable());
            rows.iter_mut().step_by(2).for_each(|row| row.reverse());
            check_types(rows, k);
        }
        // A single key near the end of a descending row breaks the order.
        rows[count / 4 * 2][len - 2] = u8::MAX;
        check_types(&rows, k);
        // All rows descending, and then all but the last one of a batch.
        for rows in [&mut rows, &mut ragged] {
            rows.iter_mut().for_each(|row| row.sort_unstable_by(|a, b| b.cmp(a)));
            check_types(rows, k);
        }
        rows[count.min(16) - 1][len - 1] = u8::MAX;
        check_types(&rows, k);
    }
}
