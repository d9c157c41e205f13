//! Checks the behaviour of calls that set no options: the order of NaNs, the fill of short rows, and how
//! sampling interprets seeds and `k`. Every engine must behave the same.

/// Runs the calls with default options on `$env`, and checks their results.
///
/// `$upload` copies a slice to a buffer of exactly that length in the engine's memory. `$download` copies a
/// buffer back.
#[macro_export]
macro_rules! default_calls {
    ($env:expr, $upload:expr, $download:expr) => {{
        let mut space = $upload(&vec![0u8; 1 << 20][..]);
        $crate::default_calls!(@nans $env, $upload, $download, space);
        $crate::default_calls!(@fill $env, $upload, $download, space);
        $crate::default_calls!(@room $env, $upload, $download, space);
        $crate::default_calls!(@draws $env, $upload, $download, space);
    }};
    (@nans $env:expr, $upload:expr, $download:expr, $space:ident) => {{
        use cluster_topk::{Direction::Largest, NanOrder, prelude::*, sparsity::sparsify};
        for (nan, by_sign) in [(f32::NAN, 2), (-f32::NAN, 1)] {
            let (keys, mut best) = ($upload(&[0.5, nan, 0.1][..]), $upload(&[9u32][..]));
            min_indices(&keys, 1, &mut best).run($env).unwrap();
            assert_eq!($download(&best), [2]);
            max_indices(&keys, 1, &mut best).run($env).unwrap();
            assert_eq!($download(&best), [1]);
            min_indices(&keys, 1, &mut best).nan_order(NanOrder::BySignAndPayload).run($env).unwrap();
            assert_eq!($download(&best), [by_sign]);
            let mut sparse = $upload(&[9f32; 3][..]);
            sparsify(Largest, &keys, 1, &mut sparse).workspace(&mut $space).run($env).unwrap();
            assert!($download(&sparse)[1].is_nan());
        }
    }};
    (@fill $env:expr, $upload:expr, $download:expr, $space:ident) => {{
        use cluster_topk::merging::{Lists, merge};
        use cluster_topk::{Direction::Smallest, Mask, prelude::*};
        let (mut keys, mut indices) = (Vec::new(), Vec::new());
        for shard in [&[0.7f32, 0.9, 0.2][..], &[0.1]] {
            let (shard, mut best, mut places) = ($upload(shard), $upload(&[0f32; 2][..]), $upload(&[0u32; 2][..]));
            min_keys_and_indices(&shard, 2, &mut best, &mut places).run($env).unwrap();
            keys.extend($download(&best));
            indices.extend($download(&places));
        }
        assert_eq!((&keys[..], &indices[..]), (&[0.2, 0.7, 0.1, f32::INFINITY][..], &[2, 0, 0, u32::MAX][..]));
        let (keys, indices) = ($upload(&keys[..]), $upload(&indices[..]));
        let (mut best, mut ids) = ($upload(&[0f32; 2][..]), $upload(&[0i64; 2][..]));
        let lists = Lists::new(&keys, &indices, [2, 1, 2]);
        merge(Smallest, lists, 2, &mut best, &mut ids).workspace(&mut $space).run($env).unwrap();
        assert_eq!($download(&best), [0.1, 0.2]);

        let (keys, values) = ($upload(&[-3i16, 5, 4][..]), $upload(&[[1u8; 3], [2; 3], [3; 3]][..]));
        let (offsets, one_bit) = ($upload(&[0u8, 1, 1, 3][..]), $upload(&[0b100u32][..]));
        let (mut best, mut beside) = ($upload(&[7i16; 6][..]), $upload(&[[7u8; 3]; 6][..]));
        let (ragged, least) = (Segments::ragged(&keys, &offsets), i16::MIN);
        max_keys(ragged, 2, &mut best).without_fill().run($env).unwrap();
        assert_eq!($download(&best), [-3, 7, 7, 7, 5, 4]);
        max_pairs(ragged, &values, 2, &mut best, &mut beside).run($env).unwrap();
        assert_eq!($download(&best), [-3, least, least, least, 5, 4]);
        assert_eq!($download(&beside), [1, 255, 255, 255, 2, 3].map(|byte| [byte; 3]));
        max_keys(ragged, 2, &mut best).by_magnitude().workspace(&mut $space).run($env).unwrap();
        assert_eq!($download(&best), [-3, 0, 0, 0, 5, 4]);
        min_keys(&keys, 3, &mut best).mask(Mask::shared(&one_bit)).workspace(&mut $space).run($env).unwrap();
        assert_eq!($download(&best), [4, i16::MAX, i16::MAX, 0, 5, 4]);
        max_keys(Segments::rows(&keys, 2, 0), 2, &mut best).run($env).unwrap();
        assert_eq!($download(&best), [least, least, least, least, 5, 4]);
    }};
    (@room $env:expr, $upload:expr, $download:expr, $space:ident) => {{
        use cluster_topk::prelude::*;
        // Two rows of ascending keys: their length, `k`, the pitch, and the last row's room.
        for (length, k, pitch, last) in [
            (3, 6, 6, 6),
            (3, 6, 8, 8),
            (3, 5, 5, 3),
            (3, 6, 4, 9),
            (2100, 5000, 2500, 2400),
        ] {
            let keys = $upload(&Vec::from_iter((0..2 * length).map(|key| key as f32))[..]);
            let (lengths, ks) = ($upload(&[length as u32; 2][..]), $upload(&[k as u32; 2][..]));
            let filled_up_to = |end| {
                let item = |place: usize| if place < length { place as i32 } else if place < end { -1 } else { -7 };
                Vec::from_iter((0..pitch).chain(0..last).map(item))
            };
            let unwritten = || $upload(&vec![-7i32; pitch + last][..]);
            macro_rules! check {
                ($length:expr, $k:expr, $order:expr) => {
                    let (mut out, env) = (unwritten(), $env.clone().require(($order,)));
                    let rows = Segments::rows(&keys, 2, $length).pitch(length);
                    let case = format!("{length} {k} {pitch} {last}: {}", stringify!($length, $k));
                    let filled = min_indices(rows, $k, &mut out).output_pitch(pitch).workspace(&mut $space).run(&env);
                    if k <= pitch.min(last) {
                        filled.unwrap();
                        assert!($download(&out) == filled_up_to(k), "{case}");
                    } else {
                        let request = min_indices(rows, $k, &mut out).output_pitch(pitch).workspace(&mut $space);
                        assert_eq!(filled, request.fill_with(-1).run(&env), "{case}");
                        assert!(filled.unwrap_err().to_string().contains("`without_fill`"), "{case}");
                        assert!($download(&out) == $download(&unwritten()), "{case}");
                        let request = min_indices(rows, $k, &mut out).output_pitch(pitch).workspace(&mut $space);
                        request.without_fill().run(&env).unwrap();
                        assert!($download(&out) == filled_up_to(0), "{case}");
                    }
                };
            }
            check!(length, k, StableSorted);
            check!(length, k, SortedByIndex);
            check!(DeferredSequence::new(&lengths).bounds(0..=length), k, StableSorted);
            check!(length, DeferredSequence::new(&ks).bounds(0..=k), StableSorted);
        }
        // Along an axis the outputs have the shape [outer, k, inner].
        let (keys, mut out) = ($upload(&[1f32, 2.0][..]), $upload(&[-7i32; 7][..]));
        assert!(max_indices(Segments::axis(&keys, [1, 1, 2]), 4, &mut out).workspace(&mut $space).run($env).is_err());
        max_indices(Segments::axis(&keys, [1, 1, 2]), 3, &mut out).workspace(&mut $space).run($env).unwrap();
        assert_eq!($download(&out), [0, 0, -1, -1, -1, -1, -7]);
    }};
    (@draws $env:expr, $upload:expr, $download:expr, $space:ident) => {{
        use cluster_topk::prelude::*;
        use cluster_topk::sampling::{Draw, filter_logits, sample};
        // These take teams, a sort of the candidates, and a search.
        for (length, k) in [(60, 0), (1000, 50), (5000, 0)] {
            let (logits, mut tokens) = ($upload(&vec![0f32; length][..]), $upload(&[-7i32; 3][..]));
            let rows = Segments::rows(&logits, 3, length).pitch(0);
            macro_rules! drawn {
                ($k:expr, $seed:expr, $position:expr) => {{
                    let sampling = sample(rows, $k, Draw { seed: $seed, position: $position }, &mut tokens);
                    sampling.workspace(&mut $space).run($env).unwrap();
                    $download(&tokens)
                }};
            }
            let seed = 42u64;
            let (equal_seeds, positions) = ($upload(&[seed; 3][..]), $upload(&[3u64; 3][..]));
            let of_rows = drawn!(k, seed, 3);
            assert_ne!(of_rows, [of_rows[0]; 3]);
            assert_ne!(drawn!(k, 1 << 32 | seed, 3)[..2], of_rows[1..]);
            assert_eq!(drawn!(k, Deferred::new(&equal_seeds), DeferredSequence::new(&positions)), of_rows);
            assert_eq!(drawn!(k, DeferredSequence::new(&equal_seeds), 3), [of_rows[0]; 3]);

            // Bounds that admit 0 admit rows without a top-k, whatever their upper end is.
            let (ks, mut filtered) = ($upload(&[0, -1, 1][..]), $upload(&vec![7f32; 3 * length][..]));
            let ks = || DeferredSequence::new(&ks).bounds(0..=1);
            let without_top_k = drawn!(0, seed, 3);
            assert_eq!(drawn!(ks(), seed, 3), [without_top_k[0], without_top_k[1], 0]);
            filter_logits(rows, ks(), &mut filtered).run($env).unwrap();
            assert_eq!($download(&filtered).iter().filter(|&&logit| logit == 0.0).count(), 2 * length + 1);
            for off in [0, -1, i64::MAX].into_iter().filter(|_| k == 0) {
                assert_eq!(drawn!(off, seed, 3), drawn!(length, seed, 3));
                filter_logits(rows, off, &mut filtered).run($env).unwrap();
                assert!($download(&filtered).iter().all(|&logit| logit == 0.0));
            }

            // The rounded weight of the third token is above that of the second, and min-p lies between them.
            let mut close = vec![-9f32; length];
            close[..3].copy_from_slice(&[0.0, -0.031_162_850_558_757_782, -0.031_162_852_421_402_93].map(|logit: f64| logit as f32));
            let (close, min_p) = ($upload(&close[..]), 0.969_317_73);
            filter_logits(&close, k, &mut filtered).min_p(min_p).run($env).unwrap();
            let kept = Vec::from_iter($download(&filtered)[..3].iter().map(|logit| logit.is_finite()));
            assert!(kept[0] && kept[1] >= kept[2], "{kept:?}");
            let mut seen = vec![false; 3];
            for position in 0..6 {
                let rows = Segments::rows(&close, 3, length).pitch(0);
                let sampling = sample(rows, k, Draw { seed, position }, &mut tokens).min_p(min_p);
                sampling.workspace(&mut $space).run($env).unwrap();
                $download(&tokens).iter().for_each(|&token| seen[token as usize] = true);
            }
            assert_eq!(seen, kept);
        }
    }};
}
