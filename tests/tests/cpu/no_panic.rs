//! Passes garbage arguments to the safe API. No call may panic, and a rejected call must write nothing.

use crate::portion::{Portion, in_two_portions};
use cluster_topk::prelude::*;
use cluster_topk::routing::GroupedRouter;
use cluster_topk::sparsity::{sparsify, sparsify_in_place};
use cluster_topk::{Direction::Largest, Mask, PageTable};
use cluster_topk_tests::generators::{pick, rng};
use proptest::prelude::*;
use rand::RngExt;

/// Numbers that break arithmetic, and small ones that do not.
const NUMBERS: [i64; 24] = [
    0,
    1,
    2,
    3,
    4,
    5,
    7,
    16,
    31,
    64,
    -1,
    -2,
    255,
    65_535,
    1 << 20,
    (1 << 31) - 1,
    1 << 31,
    1 << 32,
    (1 << 53) + 1,
    1 << 62,
    i64::MAX - 1,
    i64::MAX,
    i64::MIN,
    i64::MIN + 1,
];

#[derive(Clone, Copy, Debug)]
struct Garbage {
    seed: u64,
    keys: usize,
    values: usize,
    out: usize,
}

/// Whether the call went through.
fn call(garbage: Garbage) -> bool {
    let rng = &mut rng(garbage.seed);
    let mut number = |small: f64| {
        if rng.random_bool(small) { rng.random_range(0..6) } else { pick(rng, &NUMBERS) }
    };
    let ints: Vec<i64> = (0..number(0.9).clamp(0, 6)).map(|_| number(0.7)).collect();
    let (count, size, k) = (number(0.7), number(0.7), number(0.7));
    let (pitch, stride, output_pitch) = (number(0.6) as usize, number(0.8) as usize, number(0.6) as usize);
    let (lo, hi, max_length) = (number(0.6), number(0.5), number(0.5));
    let choice: [u64; 6] = core::array::from_fn(|_| number(1.0) as u64);

    let keys: Vec<i16> = (0..garbage.keys as i16).map(|i| i.wrapping_mul(7919) % 5).collect();
    let values = vec![3u32; garbage.values];
    let (mut keys_out, mut payload_out) = (vec![-9i16; garbage.out], vec![9u32; garbage.out]);

    // One call per combination of forms; the closures differ in type, so a macro spells them.
    let env = Env::cpu().require((GpuToGpu, PreferLargerIndex, Unsorted));
    #[rustfmt::skip] // It would move the inner macro further right every time.
    macro_rules! with_k {
        ($segments:expr, $k:expr) => {{
            let segments = $segments.element_stride(stride);
            macro_rules! finish {
                ($request:expr, $fill:tt) => {{
                    let mut request = $request;
                    if choice[0] % 2 == 0 {
                        request = request.output_pitch(output_pitch);
                    }
                    if choice[1] == 0 {
                        request = request.fill_with $fill;
                    }
                    let planned = request.plan(&env).map(|_| ());
                    let ran = request.run(&env);
                    assert_eq!(planned, ran);
                    ran
                }};
            }
            match choice[2] {
                0 => finish!(max_keys(segments, $k, &mut keys_out), (1)),
                1 | 2 => finish!(min_pairs(segments, &values, $k, &mut keys_out, &mut payload_out), (1, 2)),
                3 => finish!(min_indices(segments, $k, &mut payload_out), (5)),
                _ => finish!(max_keys_and_indices(segments, $k, &mut keys_out, &mut payload_out), (1, 2)),
            }
        }};
    }
    macro_rules! with_segments {
        ($segments:expr) => {
            match choice[3] {
                0 | 1 => with_k!($segments, k),
                2 => with_k!($segments, Deferred::new(&ints).bounds(lo..=hi)),
                3 => with_k!($segments, DeferredSequence::new(&ints).bounds(0..=hi)),
                _ => with_k!($segments, DeferredSequence::new(&ints).static_bounds::<-5, 70>()),
            }
        };
    }
    let result = match choice[4] {
        0 => with_segments!(Segments::single(&keys)),
        1 => with_segments!(Segments::rows(&keys, count, size).pitch(pitch)),
        2 => with_segments!(Segments::rows(&keys, count, Deferred::new(&ints).bounds(lo..=hi)).pitch(pitch)),
        3 => with_segments!(
            Segments::rows(&keys, count, DeferredSequence::new(&ints).bounds(0..=hi)).pitch(pitch)
        ),
        4 => with_segments!(Segments::ragged(&keys, &ints)),
        _ if choice[5] < 3 => with_segments!(Segments::ragged(&keys, &ints).max_length(max_length)),
        _ => with_segments!(
            Segments::windows(&keys, &ints[..ints.len() / 2], &ints[ints.len() / 2..]).max_length(max_length)
        ),
    };
    if result.is_err() {
        assert!(keys_out.iter().all(|&key| key == -9), "keys were written");
        assert!(payload_out.iter().all(|&payload| payload == 9), "values or indices were written");
    }
    result.is_ok()
}

/// The methods that most calls do without, each in half of the calls. Whether the call went through.
fn call_with_methods(Garbage { seed, keys, values, out }: Garbage) -> bool {
    let rng = &mut rng(seed);
    let mut number = |small: f64| {
        if rng.random_bool(small) { rng.random_range(0..5) } else { pick(rng, &NUMBERS) }
    };
    let shape = [(); 3].map(|()| number(0.9) as usize);
    let [stride, k, first, last, pitch, keys_pitch, page, table_pitch] =
        [(); 8].map(|()| number(0.9) as usize);
    let (offset, choice) = (number(0.7), [(); 9].map(|()| number(1.0) % 2 == 0));
    let table: Vec<i64> = (0..values as i64 / 2).map(|_| number(0.5)).collect();

    let keys: Vec<i16> = (0..keys as i16).map(|i| i.wrapping_mul(7919) % 5).collect();
    let words = vec![0x5555_5555u32; values / 8];
    let (mut keys_out, mut indices, mut kth) = (vec![-9i16; out], vec![9u32; out], vec![-9i16; values / 4]);
    let (mut better, mut ties) = (vec![9u32; values / 4], vec![9u32; values / 4]);
    let segments = Segments::axis(&keys, shape).element_stride(stride);
    let mut request = max_keys_and_indices(segments, k, &mut keys_out, &mut indices);
    if choice[0] {
        let each = Mask::rows(&words, if choice[8] { table_pitch } else { 1 });
        request = request.mask(if choice[1] { Mask::shared(&words) } else { each });
    }
    if choice[2] {
        request = request.always_first(first).always_last(last);
    }
    if choice[3] {
        request = request.index_offsets(offset);
    }
    if choice[4] {
        request = match choice[8] {
            true => request.paged(PageTable::rows(&table, table_pitch), page),
            false => request.paged(PageTable::rows(&table, 1), page),
        };
    }
    if choice[5] {
        request = request.kth_keys(&mut kth).better_counts(&mut better).tie_counts(&mut ties);
    }
    if choice[6] {
        request = request.output_pitch(pitch);
    }
    if choice[7] {
        request = request.keys_pitch(keys_pitch);
    }
    let env = Env::cpu();
    let planned = request.plan(&env).map(|_| ());
    let ran = request.run(&env);
    assert_eq!(planned, ran);
    if ran.is_err() {
        assert!(keys_out.iter().chain(&kth).all(|&key| key == -9), "keys were written");
        assert!(
            indices.iter().chain(&better).chain(&ties).all(|&number| number == 9),
            "numbers were written"
        );
    }
    ran.is_ok()
}

/// The options of an indexer, each in half of the calls. Whether the call went through.
fn call_as_indexer(Garbage { seed, keys, values, out }: Garbage) -> bool {
    let rng = &mut rng(seed);
    let mut number = |small: f64| {
        if rng.random_bool(small) { rng.random_range(0..4) } else { pick(rng, &NUMBERS) }
    };
    let [count, size, k, pitch, keys_pitch, table_pitch, first] = [(); 7].map(|()| number(0.9) as usize);
    let [stride, page, row_pitch] = [1, 1, 6].map(|least| number(0.9).wrapping_add(least) as usize);
    let [starts, mask_rows, page_rows, table] =
        [16, 16, 16, 4].map(|share| (0..values / share).map(|_| number(0.9)).collect::<Vec<i64>>());
    let choice = [(); 13].map(|()| number(1.0) % 2 == 0);

    let keys: Vec<f32> = (0..keys).map(|i| [1.0, f32::NEG_INFINITY, 2.0][i % 3]).collect();
    let words = vec![0x5555_5555u32; values / 8];
    let (mut keys_out, mut indices) = (vec![-9.0; out], vec![9i64; out]);
    let (mut raw, mut counts) = (vec![9; out / 2], vec![9; out / 16]);
    let rows = Segments::rows(&keys, count, size).pitch(row_pitch).element_stride(stride);
    let rows = if choice[0] { rows.starts(&starts) } else { rows };
    let mut request = min_keys_and_indices(rows, k, &mut keys_out, &mut indices).always_first(first);
    if choice[1] {
        let each = Mask::rows(&words, if choice[2] { table_pitch } else { 1 });
        request = request.mask(if choice[3] { Mask::shared(&words) } else { each }.row_map(&mask_rows));
    }
    if choice[4] {
        request = request.paged(PageTable::rows(&table, table_pitch).row_map(&page_rows), page);
    }
    if choice[5] {
        request = request.raw_indices(&mut raw);
    }
    if choice[6] {
        request = request.item_counts(&mut counts);
    }
    if choice[7] {
        request = request.skip_negative_infinity();
    }
    if choice[8] {
        request = request.fill_to_pitch();
    }
    if choice[9] || choice[10] {
        request = request.fill_with(0.0, -1);
    }
    if choice[11] {
        request = request.output_pitch(pitch);
    }
    if choice[12] {
        request = request.keys_pitch(keys_pitch);
    }
    let env = Env::cpu();
    let planned = request.plan(&env).map(|_| ());
    let ran = request.run(&env);
    assert_eq!(planned, ran);
    if ran.is_err() {
        assert!(keys_out.iter().all(|&key| key == -9.0), "keys were written");
        assert!(indices.iter().chain(&raw).all(|&index| index == 9), "indices were written");
        assert!(counts.iter().all(|&count| count == 9), "counts were written");
    }
    ran.is_ok()
}

/// Expert routing. Whether the call went through.
fn route(Garbage { seed, keys, values, out }: Garbage) -> bool {
    let rng = &mut rng(seed);
    let mut number =
        || if rng.random_bool(0.9) { rng.random_range(1..9) } else { pick(rng, &NUMBERS) as usize };
    let [each, groups, best_groups, k, tokens] = [(); 5].map(|()| number());
    let router = GroupedRouter { experts: groups.wrapping_mul(each), groups, best_groups, k };
    let (mut chosen, mut weights) = (vec![9u32; out], vec![-9f32; out]);
    let (scores, bias) = (vec![f32::NAN; keys], vec![0.5; values]);
    let ran = router.route(&scores, tokens, &mut chosen, &mut weights).bias(&bias).run(&Env::cpu());
    assert!(ran.is_ok() || chosen.iter().all(|&expert| expert == 9), "experts were written");
    ran.is_ok()
}

/// Sparse and packed rows. Whether the call went through.
fn sparse(Garbage { seed, keys, out, .. }: Garbage) -> bool {
    let rng = &mut rng(seed);
    let mut number = || if rng.random_bool(0.85) { rng.random_range(0..9) } else { pick(rng, &NUMBERS) };
    let [count, size, k, pitch, stride, output_pitch] = [(); 6].map(|()| number());
    let offsets = [0, 8, 16].map(|least: i64| least.wrapping_add(number()));
    let (keys, env) = (Vec::from_iter((0..keys as i16).map(|i| i * 7 % 5 - 2)), &Env::cpu());
    let (mut kept, mut indices, mut of_rows) = (vec![-9i16; out], vec![-9; out], vec![-9; out % 7]);
    let (rows, ragged) = (Segments::rows(&keys, count, size), Segments::ragged(&keys, &offsets));
    let ran = match seed % 3 {
        0 => sparsify(Largest, rows.pitch(pitch as usize).element_stride(stride as usize), k, &mut kept)
            .output_pitch(output_pitch as usize)
            .run(env),
        1 => sparsify_in_place(Largest, &mut kept, [count as usize, size as usize], k)
            .output_pitch(output_pitch as usize)
            .by_magnitude()
            .run(env),
        _ => select(Largest, ragged.element_stride(stride as usize).max_length(size), k)
            .packed(&mut kept, &mut indices, &mut of_rows)
            .run(env),
    };
    let is_untouched =
        kept.iter().all(|&key| key == -9) && indices.iter().chain(&of_rows).all(|&at| at == -9);
    assert!(ran.is_ok() || is_untouched, "{ran:?} has written");
    ran.is_ok()
}

fn garbage_arguments(portion: Portion) {
    let config = ProptestConfig { cases: portion.of(0..300_000).count() as u32, ..ProptestConfig::default() };
    proptest!(config, |(seed: u64, keys in 0usize..70, values in 0usize..70, out in 0usize..90)| {
        let garbage = Garbage { seed, keys, values, out };
        call(garbage);
        call_with_methods(garbage);
        call_as_indexer(garbage);
        route(garbage);
        sparse(garbage);
    });
}
in_two_portions!(garbage_arguments);

/// Garbage that is always refused would test little.
#[test]
fn some_garbage_is_fine() {
    for (call, name) in [
        (call as fn(Garbage) -> bool, "plain"),
        (call_with_methods, "other"),
        (call_as_indexer, "indexing"),
        (route, "routed"),
        (sparse, "sparse"),
    ] {
        let fine = (0..10_000).filter(|&seed| call(Garbage { seed, keys: 60, values: 60, out: 80 })).count();
        assert!((500..9000).contains(&fine), "{fine} of 10000 {name} calls went through");
    }
}
