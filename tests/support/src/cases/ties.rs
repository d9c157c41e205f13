//! The cases about ties and determinism (TD), and about keys that could overflow a bucket or a candidate
//! buffer because they are close together or equal (OV and PF2).

use super::*;
use rand_chacha::ChaCha12Rng;

/// Input: a few equal keys, such as `[1, 2, 5, 4, 5]`, and every `k`. Expected: the tie-break decides, and
/// the items for `k` are a subset of the items for `k` + 1.
pub fn td1_which_of_the_equal_keys(engine: &impl Engine) {
    macro_rules! of {
        ($($t:ty)*) => {$(
            let keys: [$t; 5] = [1, 2, 5, 4, 5].map(|x: i8| x as $t);
            for k in 1..=5 {
                assert_eq!(selected(engine, &keys, k, LARGEST, SMALLER), [2, 4, 3, 1, 0][..k]);
            }
            assert_eq!(selected(engine, &keys, 1, LARGEST, LARGER), [4]);
            everywhere(engine, &keys, &[1, 2, 3, 4, 5]);
            let same = [-1 as $t; 4];
            for k in 1..=4 {
                assert_eq!(selected(engine, &same, k, LARGEST, SMALLER), (0..k).collect::<Vec<_>>());
                assert_eq!(selected(engine, &same, k, LARGEST, LARGER), (4 - k..4).collect::<Vec<_>>());
            }
            let six: [$t; 6] = [3, 2, 3, 2, 1, 1].map(|x: i8| x as $t);
            assert_eq!(selected(engine, &six, 2, LARGEST, SMALLER), [0, 2]);
            assert_eq!(selected(engine, &six, 3, LARGEST, LARGER), [0, 2, 3]);
            everywhere(engine, &six, &[2, 3]);
        )*};
    }
    of!(i32 f32);
    everywhere(engine, &[-1i32; 4], &[1, 2, 3, 4]);
}

/// The numbers below 2,052, each four times.
fn four_times() -> Vec<f32> {
    (0..8208).map(|i| ((i * 2053 % 8208) / 4) as f32).collect()
}

/// Input: repeated calls on many keys that tie with the k-th key. Expected: the same items every time.
pub fn td2_the_same_set_every_time(engine: &impl Engine) {
    let repeated = four_times();
    let noise: Vec<bf16> = normal(2, 131_072).into_iter().map(bf16::from_f32).collect();
    fn repeat<K: TestKey>(engine: &impl Engine, keys: &[K], k: usize) {
        for pair in [Pair::RunToRun, Pair::GpuToGpu, Pair::Smaller, Pair::Larger] {
            let request =
                Request { requirement: Requirement::of(pair, Order::StableSorted), ..Request::single(k) };
            let first = run(engine.runner(), &request, keys).out;
            for _ in 0..20 {
                assert!(run_unchecked(engine.runner(), &request, keys).same_bits(&first), "{pair:?}");
            }
        }
    }
    repeat(engine, &repeated, 2051);
    repeat(engine, &noise, 2048);
    // 512 whole groups of four, and three of the next: its lowest or its highest indices.
    for (requirement, skipped) in [(SMALLER, 3), (LARGER, 0)] {
        let mut set = selected(engine, &repeated, 2051, LARGEST, requirement);
        set.sort_unstable();
        let next = (2052 - 512 - 1) as f32;
        let group: Vec<usize> = (0..8208).filter(|&i| repeated[i] == next).collect();
        let left_out: Vec<usize> = group.iter().copied().filter(|i| !set.contains(i)).collect();
        assert_eq!(left_out, [group[skipped]], "group {next}: {group:?}");
    }
}

/// Input: repeated calls on many keys that tie with the k-th key, without guaranteed determinism. Expected:
/// the contract allows each result.
pub fn td2_a_valid_answer_every_time(engine: &impl Engine) {
    let repeated = four_times();
    let noise: Vec<bf16> = normal(2, 16_384).into_iter().map(bf16::from_f32).collect();
    let few: Vec<u8> = keys(&mut rng(3), Distribution::FewDistinct, 1000);
    for seed in 0..200 {
        let request = |k| Request { seed, requirement: ANY, ..Request::single(k) };
        engine.on_every_backend(&request(2051), &repeated);
        engine.on_every_backend(&request(2048), &noise);
        engine.on_every_backend(&request(500), &few);
    }
}

/// Input: one segment, alone and in batches of many sizes. Expected: the same items.
pub fn td4_alone_or_in_a_batch(engine: &impl Engine) {
    let len = 5000;
    let row: Vec<bf16> = normal(4, len).into_iter().map(|x| bf16::from_f32((x * 4.0).round())).collect();
    for k in [8, 50] {
        for (pair, order) in [
            (Pair::Smaller, Order::StableSorted),
            (Pair::Larger, Order::StableSorted),
            (Pair::RunToRun, Order::StableSorted),
        ] {
            let requirement = Requirement::of(pair, order);
            let alone = selected(engine, &row, k, LARGEST, requirement);
            for rows in [1, 7, 8, 9, 33, 149] {
                let mut batch: Vec<bf16> =
                    normal(rows as u64, rows * len).into_iter().map(bf16::from_f32).collect();
                let place = rows / 3;
                batch[place * len..][..len].copy_from_slice(&row);
                let offsets = (0..=rows).map(|i| (i * len) as i128).collect();
                let form = Form::Ragged { offsets, int: Int::U64, max_length: None };
                let request = Request { form, requirement, ..Request::single(k) };
                assert_eq!(
                    run(engine.runner(), &request, &batch).selected[place],
                    alone,
                    "{rows} rows, k = {k}"
                );
            }
        }
    }
}

/// Input: unsorted output with values or indices, and `k` up to the length. Expected: the key, value and
/// index in each slot belong to one item.
pub fn td5_keys_values_and_indices_stay_together(engine: &impl Engine) {
    together(engine, 1000);
    everywhere(engine, &normal(5, 200), &[10, 199, 200]);
}

/// Like [`td5_keys_values_and_indices_stay_together`], but for segments that do not fit in a warp.
pub fn td5_in_longer_segments(engine: &impl Engine) {
    together(engine, 10_000);
}

fn together(engine: &impl Engine, n: usize) {
    let keys = normal(5, n);
    for k in [10, n - 1, n] {
        for written in Written::ALL {
            for direction in DIRECTIONS {
                let request = Request { requirement: ANY, written, direction, ..Request::single(k) };
                assert_eq!(engine.on_every_backend(&request, &keys).selected[0].len(), k);
            }
        }
    }
}

/// Input: more keys near the k-th key than a candidate buffer holds. Expected: no key is lost.
pub fn ov1_more_candidates_than_a_buffer_holds(engine: &impl Engine) {
    for (count, len) in [(64, 65_536), (16, 262_144), (4, 1_048_576)] {
        let keys = normal(1, count * len);
        let form = rows(count, len);
        for requirement in [SMALLER, ANY] {
            let request = Request { form: form.clone(), requirement, ..Request::single(2048) };
            run(engine.runner(), &request, &keys);
        }
    }
}

/// Runs the inputs of OV1, OV5 and PF2 at lengths that fit in a warp or a block.
pub fn ov1_crowded_buckets_of_short_segments(engine: &impl Engine) {
    let (rng, n) = (&mut rng(5), 16_384);
    both_ways(engine, &normal(1, n), &[1, 256, 2048, 8000]);
    both_ways(engine, &mostly_zeros(rng, n), &[1, 100, 1000, 15_000]);
    both_ways(engine, &vec![7.0f32; n], &[1, 1000, 15_000]);
    equal_leading_bytes(engine, rng, n);
    for n in [64, 200, 512, 1000, 2000, 9000] {
        for distribution in Distribution::ALL {
            both_ways(engine, &keys::<f32>(rng, distribution, n), &[1, 7, n / 3, n / 2, n - 1]);
            both_ways(engine, &keys::<i64>(rng, distribution, n), &[7, n / 2]);
            both_ways(engine, &keys::<u8>(rng, distribution, n), &[7, n / 2]);
        }
    }
}

/// Input: keys that differ only in their last 8 to 10 bits. Expected: the result of a full sort.
pub fn ov3_only_the_last_bits_differ(engine: &impl Engine) {
    let short = [512, 1024, 4096, 16_384].map(|n| (n, vec![1, 50, n / 8, n / 2]));
    let long = [65_536, 1_000_000].map(|n| (n, vec![512, 2048]));
    for (n, ks) in short.into_iter().chain(long) {
        let rng = &mut rng(3);
        let mut bits =
            |base: u64, low: u64| -> Vec<u64> { (0..n).map(|_| base | rng.random::<u64>() & low).collect() };
        both_ways(engine, &of_bits::<f32>(&bits(0x3F90_0000, 0x3FF)), &ks);
        both_ways(engine, &of_bits::<f32>(&bits(0x3F80_0000, 0xFF)), &ks);
        if n < 1_000_000 {
            both_ways(engine, &of_bits::<f64>(&bits(0x3FF0_0000_0000_0000, 0xFF)), &ks);
            both_ways(engine, &of_bits::<i64>(&bits(0x8000_0000_0000_0000, 0xFF)), &ks);
            both_ways(engine, &bits(0x1234_5678_9ABC_DE00, 0xFF), &ks);
        }
    }
}

fn mostly_zeros(rng: &mut ChaCha12Rng, n: usize) -> Vec<f32> {
    normal(5, n).into_iter().map(|x| if rng.random_bool(0.99) { 0.0 } else { x }).collect()
}

/// Input: 99% zeros, or keys that are all equal. Expected: the result of a full sort.
pub fn ov5_mostly_zeros(engine: &impl Engine) {
    let n = 630_840;
    let zeros = mostly_zeros(&mut rng(5), n);
    let sevens = vec![7.0f32; n];
    for k in [1, 1000, 600_000] {
        for direction in DIRECTIONS {
            selected(engine, &zeros, k, direction, SMALLER);
            assert_eq!(selected(engine, &sevens, k, direction, SMALLER), (0..k).collect::<Vec<_>>());
            assert_eq!(selected(engine, &sevens, k, direction, LARGER), (n - k..n).collect::<Vec<_>>());
        }
    }
}

fn equal_leading_bytes(engine: &impl Engine, rng: &mut ChaCha12Rng, n: usize) {
    let narrow: Vec<f32> = (0..n).map(|_| rng.random_range(1.0..1.00003)).collect();
    both_ways(engine, &narrow, &[100, 2048]);
    let low: Vec<u64> = (0..n).map(|_| 0xABCD_EF01_2300_0000 | rng.random::<u64>() & 0xFF_FFFF).collect();
    both_ways(engine, &low, &[100, 2048]);
}

/// Input: keys whose leading bytes are equal. Expected: the result of a full sort. Such keys should also not
/// cost one pass per byte, but this test checks only the result.
pub fn pf2_leading_bytes_equal(engine: &impl Engine) {
    let rng = &mut rng(2);
    equal_leading_bytes(engine, rng, 200_000);
    for distribution in
        [Distribution::AllEqual, Distribution::Sorted, Distribution::Reversed, Distribution::Clustered]
    {
        both_ways(engine, &keys::<f32>(rng, distribution, 100_000), &[100, 2048]);
    }
}
