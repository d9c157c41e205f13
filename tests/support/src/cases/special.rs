//! The cases about special float values (SF) and key types (DT).

use super::*;
use crate::each_key_type;
use crate::generators::{key_from_score, specials};
use crate::key::infinity;
use crate::oracle::KeyOrder;
use core::cmp::Ordering;

/// Full and partial tiles of warps and blocks.
const LENGTHS: [usize; 14] = [5, 8, 32, 63, 64, 100, 512, 1000, 1024, 1500, 2048, 4096, 5000, 16_384];

const NAN: f32 = f32::from_bits(0x7FC0_0000);

/// Input: −0.0 and +0.0 in one segment, such as `[1, −0, +0, −0, −1]`. Expected: the zeros tie, so the
/// tie-break decides, and each selected zero keeps its sign.
pub fn sf1_signed_zeros_tie(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        let (sign, one) = (1u64 << (K::BITS - 1), key_from_score::<K>(1.0).bits());
        let alternating = of_bits::<K>(&[sign, 0, sign, 0, sign, 0, sign, 0]);
        let five = of_bits::<K>(&[one, sign, 0, sign, one | sign]);
        for direction in DIRECTIONS {
            assert_eq!(selected(engine, &alternating, 3, direction, SMALLER), [0, 1, 2]);
            assert_eq!(selected(engine, &alternating, 3, direction, LARGER), [5, 6, 7]);
        }
        assert_eq!(selected(engine, &five, 3, LARGEST, SMALLER), [0, 1, 2]);
        assert_eq!(selected(engine, &five, 3, LARGEST, LARGER), [0, 2, 3]);
        assert_eq!(selected(engine, &five, 3, SMALLEST, SMALLER), [4, 1, 2]);
        everywhere(engine, &alternating, &[3]);
        everywhere(engine, &five, &[3]);
        for n in [20_000, 300_000] {
            let rng = &mut rng(n);
            let zeros: Vec<K> = (0..n).map(|_| K::from_bits64(if rng.random() { sign } else { 0 })).collect();
            assert_eq!(selected(engine, &zeros, 3, LARGEST, SMALLER), [0, 1, 2]);
            assert_eq!(selected(engine, &zeros, 2, SMALLEST, LARGER), [n as usize - 2, n as usize - 1]);
            both_ways(engine, &zeros, &[3, n as usize / 2]);
        }
    }
    of::<f32>(engine);
    of::<f64>(engine);
    of::<f16>(engine);
    of::<bf16>(engine);
}

/// Input: zeros of both signs, alone or mixed with ±∞ or ±1, and many values of `k`. Expected: the zeros tie.
pub fn sf1_signed_zeros_among_others(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        let (sign, one, infinity) = (1u64 << (K::BITS - 1), key_from_score::<K>(1.0).bits(), infinity::<K>());
        everywhere(engine, &of_bits::<K>(&[one, sign, 0, sign, one | sign]), &[1, 2, 4]);
        let mixes: [&[u64]; 3] =
            [&[0, sign], &[0, sign, 0, sign, infinity, infinity | sign], &[0, sign, one, one | sign]];
        for n in LENGTHS {
            let rng = &mut rng(n as u64);
            for mix in mixes {
                let keys: Vec<K> =
                    (0..n).map(|_| K::from_bits64(mix[rng.random_range(0..mix.len())])).collect();
                both_ways(engine, &keys, &[1, 3, n / 4 + 1, n / 2, 2 * n / 3, n - 1, n]);
            }
        }
    }
    of::<f32>(engine);
    of::<f64>(engine);
    of::<f16>(engine);
    of::<bf16>(engine);
}

/// Input: fewer finite keys than `k`, such as `[0.5, −∞, −∞, −∞, −∞]`, or NaNs in place of −∞. Expected: `k`
/// distinct indices, each with the matching key.
pub fn sf2_fewer_finite_keys_than_k(engine: &impl Engine) {
    let inf = f32::INFINITY;
    let five = |other| [0.5, other, other, other, other];
    assert_eq!(selected(engine, &five(-inf), 3, LARGEST, SMALLER), [0, 1, 2]);
    assert_eq!(selected(engine, &five(NAN), 3, LARGEST, SMALLER), [1, 2, 3]);
    assert_eq!(selected(engine, &five(inf), 3, SMALLEST, SMALLER), [0, 1, 2]);
    assert_eq!(selected(engine, &five(-NAN), 3, SMALLEST, SMALLER), [0, 1, 2]);
    assert_eq!(selected_by_sign(engine, &five(-NAN), 3, SMALLEST), [1, 2, 3]);
    for other in [inf, -inf, NAN, -NAN] {
        everywhere(engine, &five(other), &[3]);
        let mut long = vec![other; 1300];
        long[700] = 0.5;
        both_ways(engine, &long, &[3, 700, 1299]);
    }
}

/// Input: fewer than `k` ordinary keys, among keys with the worst possible value, which the kernels also use
/// for a missing key. Expected: the worst keys take the remaining slots.
pub fn fewer_other_keys_than_k_among_the_worst(engine: &impl Engine) {
    for n in [11, 32, 33, 64, 100, 256, 1000, 1500, 5000] {
        for better in [1, 4, 6, 16] {
            for worst in [u32::MIN, u32::MAX] {
                // In groups of equal keys, since those leave the search together.
                let keys: Vec<u32> =
                    (0..n).map(|i| if i < better { 1000 + i as u32 / 2 } else { worst }).rev().collect();
                let ks = [better - 1, better, better + 1, better + 3, n - 1].map(|k| k.clamp(1, n));
                both_ways(engine, &keys, &ks);
            }
        }
    }
}

/// Input: mostly NaNs with a negative sign, and a few other keys. Expected: in the order by sign, negative
/// NaNs are below −∞ and positive NaNs are above +∞. In the default order, all NaNs are the largest keys.
pub fn sf3_nans_of_negative_sign(engine: &impl Engine) {
    for n in [32, 1024, 4096, 16_384, 100_000] {
        let mut bits = vec![0xFFC0_0000; n];
        bits[1] = 0x7F80_0000;
        bits[4] = 0x7FC0_0000;
        bits[5] = 0x7FE0_0001;
        bits[7] = 0xFF80_0000;
        bits[19] = 0x7FE0_0000;
        let keys = of_bits::<f32>(&bits);
        let expected = [5, 19, 4, 1, 7, 0, 2, 3, 6, 8, 9, 10, 11, 12, 13, 14];
        assert_eq!(selected_by_sign(engine, &keys, 16, LARGEST), expected, "n = {n}");
        assert_eq!(selected(engine, &keys, 5, LARGEST, SMALLER), [0, 2, 3, 6, 8], "n = {n}");
        if n < 100_000 {
            both_ways(engine, &keys, &[1, 5, 6, 16, n - 1]);
        } else {
            both_ways(engine, &keys, &[16]);
        }
        if n == 1024 {
            everywhere(engine, &keys, &[16]);
        }
    }
}

/// Input: one NaN among numbers, and segments of equal NaNs. Expected: the indices are within the segment,
/// and equal NaNs are selected by index.
pub fn sf4_a_row_of_nan(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine, nan: u64) {
        let nan = K::from_bits64(nan);
        let three = [key_from_score(-1.0), nan, key_from_score(2.0)];
        assert_eq!(selected(engine, &three, 1, LARGEST, SMALLER), [1]);
        assert_eq!(selected(engine, &three, 1, SMALLEST, SMALLER), [0]);
        everywhere(engine, &[nan; 5], &[2]);
        assert_eq!(selected(engine, &[nan; 5], 2, LARGEST, SMALLER), [0, 1]);
        let long = vec![nan; 151_936];
        for direction in DIRECTIONS {
            assert_eq!(selected(engine, &long, 50, direction, SMALLER), Vec::from_iter(0..50));
        }
    }
    of::<f32>(engine, 0x7FC0_0000);
    of::<f64>(engine, 0x7FF8 << 48);
    of::<f16>(engine, 0x7E00);
    of::<bf16>(engine, 0x7FC0);
    everywhere(engine, &[-1.0, NAN, 2.0], &[1]);
    both_ways(engine, &vec![NAN; 16_000], &[50]);
    // A batch of 32 rows, the first of NaN only.
    let mut keys: Vec<bf16> = normal(4, 32 * 512).into_iter().map(bf16::from_f32).collect();
    keys[..512].fill(bf16::from_bits(0x7FC0));
    let request = Request { form: rows(32, 512), ..Request::single(4) };
    assert_eq!(engine.on_every_backend(&request, &keys).selected[0], [0, 1, 2, 3]);
}

/// Input: thousands of segments, in which none, half, most or all of the keys are NaNs. Expected: the result
/// of a full sort, in every run.
pub fn sf5_rows_mostly_nan(engine: &impl Engine) {
    let (count, few, len) = (4869, 400, 1243);
    for share in [0.0, 0.5, 0.83, 1.0] {
        let rng = &mut rng(5);
        let mut keys = normal(5, count * len);
        keys.iter_mut().filter(|_| rng.random_bool(share)).for_each(|key| *key = NAN);
        let request = Request { form: rows(count, len), ..Request::single(512) };
        let first = run(engine.runner(), &request, &keys).out;
        for _ in 0..4 {
            assert!(run_unchecked(engine.runner(), &request, &keys).same_bits(&first), "share {share}");
        }
        let request = Request { form: rows(few, len), requirement: ANY, ..request };
        for _ in 0..5 {
            engine.on_every_backend(&request, &keys[..few * len]);
        }
    }
}

fn every_pattern<K: TestKey>() -> Vec<K> {
    (0..=u16::MAX).map(|bits| K::from_bits64(bits.into())).collect()
}

/// Input: negative 16-bit floats, and all 65,536 bit patterns in one segment. Expected: the IEEE 754 order,
/// except that the zeros tie.
pub fn sf8_halves_keep_their_order(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        let five = [-3.5, -1.5, -7.5, 0.5, -2.5].map(key_from_score::<K>);
        assert_eq!(selected(engine, &five, 3, LARGEST, SMALLER), [3, 1, 4]);
        everywhere(engine, &five, &[3]);
        let all = every_pattern::<K>();
        both_ways(engine, &all, &[1, 100, 65_535]);
        // The reference table: NaNs first, infinity, …, the two zeros side by side.
        let sorted = selected_by_sign(engine, &all, 65_536, LARGEST);
        assert_eq!(sorted[..2], [0x7FFF, 0x7FFE]);
        assert_eq!(sorted[0x7FFF..0x8002], [0x0000, 0x8000, 0x8001]);
        assert_eq!(sorted[0xFFFF], 0xFFFF);
    }
    of::<f16>(engine);
    of::<bf16>(engine);
}

/// Input: all 16-bit patterns, as floats and as integers, in rows that fit in a warp or a block. Expected:
/// the result of a full sort.
pub fn sf8_every_16_bit_pattern_in_rows(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        let all = every_pattern::<K>();
        // Every fourth pattern, so that each of four rows holds all kinds; and neighbours side by side.
        let dealt: Vec<K> = (0..4).flat_map(|first| all.iter().skip(first).step_by(4).copied()).collect();
        for keys in [&all, &dealt] {
            for length in [16_384, 4096, 1024, 256] {
                for direction in DIRECTIONS {
                    for k in [1, 100, length / 2, length - 1, length] {
                        let form = rows(65_536 / length, length);
                        let request = Request { form, direction, requirement: ANY, ..Request::single(k) };
                        engine.on_every_backend(&request, keys);
                    }
                }
            }
        }
    }
    of::<f16>(engine);
    of::<bf16>(engine);
    of::<i16>(engine);
    of::<u16>(engine);
}

/// Input: NaNs and infinities among normally distributed keys, with sorted output. Expected: no panic, and
/// the items follow the total order of keys.
pub fn sf10_nans_and_infinities_among_others(engine: &impl Engine) {
    let keys = |n| {
        let rng = &mut rng(10);
        let mut keys = normal(10, n);
        for key in &mut keys {
            match rng.random_range(0..100) {
                0..10 => *key = f32::from_bits(0x7FC0_0000 | rng.random::<u32>() & 0x803F_FFFF),
                10..15 => *key = f32::INFINITY,
                _ => {}
            }
        }
        keys
    };
    for n in [64, 1024, 16_000] {
        both_ways(engine, &keys(n), &[1, 10, n - 1, n]);
    }
    for n in [64, 20_000] {
        let keys = keys(n);
        for pair in [Pair::Smaller, Pair::Larger, Pair::RunToRun] {
            for k in [1, 10, n - 1, n] {
                selected(engine, &keys, k, LARGEST, Requirement::of(pair, Order::Sorted));
                selected(engine, &keys, k, SMALLEST, Requirement::of(pair, Order::Sorted));
            }
        }
    }
}

/// Input: keys around a boundary value that is also the k-th key. Each special value of each key type, such
/// as zero or infinity, is the boundary once. Expected: the right number of ties is selected.
pub fn boundary_keys(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        let specials = specials::<K>();
        for (i, &boundary) in specials.iter().enumerate() {
            let rng = &mut rng(i as u64);
            let sign = 1u64 << (K::BITS - 1);
            let zero = K::FLOAT && boundary.order(K::from_bits64(0)).is_eq();
            let mut keys: Vec<K> = (0..LENGTHS[i % LENGTHS.len()])
                .map(|_| match rng.random_range(0..4) {
                    0 | 1 => K::from_bits64(boundary.bits() ^ if zero && rng.random() { sign } else { 0 }),
                    2 => K::from_bits64(boundary.bits().wrapping_add(rng.random_range(0..5)).wrapping_sub(2)),
                    _ => K::from_bits64(rng.random()),
                })
                .collect();
            keys[0] = specials[(i + 1) % specials.len()];
            for direction in DIRECTIONS {
                let request = Request { seed: i as u64, requirement: ANY, direction, ..Request::single(0) };
                cut_at(engine, &request, &keys, boundary);
                if K::FLOAT {
                    cut_at(engine, &Request { options: BY_SIGN, ..request }, &keys, boundary);
                }
            }
        }
    }
    macro_rules! of {
        ($name:ident, $t:ty) => {
            of::<$t>(engine)
        };
    }
    each_key_type!(of);
}

/// Runs `request` with each of some `k` that select none, a part or all of the ties of `boundary`.
fn cut_at<K: TestKey>(engine: &impl Engine, request: &Request, keys: &[K], boundary: K) {
    let order = KeyOrder::of(request);
    let count = |wanted| keys.iter().filter(|&&key| order.best_first(key, boundary) == wanted).count();
    let (better, ties) = (count(Ordering::Less), count(Ordering::Equal));
    for taken in [0, 1, ties / 2, ties] {
        let k = better + taken;
        let (written, k) = (KINDS[k % KINDS.len()], Number::plain(k.min(keys.len())));
        let selected = &engine.on_every_backend(&Request { k, written, ..request.clone() }, keys).selected[0];
        let tied = selected.iter().filter(|&&index| keys[index].order(boundary).is_eq());
        assert_eq!(tied.count(), taken.min(ties), "`k` misses the {} {:#x}", K::NAME, boundary.bits());
    }
}

/// Input: the minimum, the maximum, −1, 0 and 1 of every key type. Expected: the order of that type.
pub fn dt1_extremes_of_every_type(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        let top = 1u64 << (K::BITS - 1);
        everywhere(engine, &of_bits::<K>(&[top, u64::MAX, 0, 1, top - 1].repeat(2)), &[5]);
    }
    macro_rules! of {
        ($name:ident, $t:ty) => {
            of::<$t>(engine)
        };
    }
    each_key_type!(of);
}

/// Input: the special values of every key type: each once, each three times, and a whole row of each.
/// Expected: the order of that type.
pub fn dt1_special_values_of_every_type(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        let some = specials::<K>();
        everywhere(engine, &some, &[1, some.len() / 2, some.len() - 1, some.len()]);
        let thrice = some.repeat(3);
        both_ways(engine, &thrice, &[1, 5, some.len(), thrice.len() - 1]);
        for &one in &some {
            both_ways(engine, &[one; 70], &[1, 33, 70]);
            both_ways(engine, &[one; 1100], &[33]);
        }
    }
    macro_rules! of {
        ($name:ident, $t:ty) => {
            of::<$t>(engine)
        };
    }
    each_key_type!(of);
}

/// Input: signed and unsigned keys, with and without the top bit set. Expected: the order of their type.
pub fn dt2_the_sign_bit(engine: &impl Engine) {
    macro_rules! signed {
        ($($t:ty)*) => {$(
            let keys = [0, 1, -1, <$t>::MIN, <$t>::MAX];
            for k in 1..=5 {
                assert_eq!(selected(engine, &keys, k, LARGEST, SMALLER), [4, 1, 0, 2, 3][..k]);
                assert_eq!(selected(engine, &keys, k, SMALLEST, SMALLER), [3, 2, 0, 1, 4][..k]);
            }
            everywhere(engine, &keys, &[1, 2, 3, 4, 5]);
        )*};
    }
    signed!(i8 i16 i32 i64);
    let keys = [0, (1 << 63) - 1, 1 << 63, u64::MAX];
    assert_eq!(selected(engine, &keys, 4, LARGEST, SMALLER), [3, 2, 1, 0]);
    everywhere(engine, &keys, &[1, 2, 3, 4]);
}
