//! Ambiguous calls, such as padded rows without a pitch, which every engine must reject with the same error.

/// Runs the ambiguous calls on `$env`, and checks their errors and outputs.
///
/// `$upload` copies a slice to the engine's memory and appends `$spare` elements. `$download` copies a buffer
/// back without them.
#[macro_export]
macro_rules! ambiguous_calls {
    ($env:expr, $upload:expr, $download:expr, $spare:expr) => {{
        use cluster_topk::Direction::Largest;
        use cluster_topk::merging::Accumulator;
        use cluster_topk::prelude::*;
        use cluster_topk::sampling::{Draw, filter_logits, log_softmax_topk, sample};
        use cluster_topk::sparsity::sparsify;
        use cluster_topk::{Error, MaskBits};
        use std::assert_matches;
        let keys = $upload(&[1f32, 2., 3., 9., 9., 9., /*  */ 6., 5., 4., 9., 9., 9.][..]);
        let (mut best, mut space) = ($upload(&[0f32; 2][..]), $upload(&vec![0u8; 1 << 16][..]));

        let lengths = $upload(&[3u8, 3][..]);
        let padded = Segments::rows(&keys, 2, DeferredSequence::new(&lengths).bounds(0..=3));
        let missing =
            |elements, bound| Err(Error::PitchMissing { elements: elements + $spare, rows: 2, bound });
        assert_eq!(max_keys(padded, 1, &mut best).run($env), missing(12, 3));
        let shared = Segments::rows(&keys, 2, Deferred::new(&lengths).bounds(0..=3));
        assert_eq!(max_keys(shared, 1, &mut best).run($env), missing(12, 3));
        for length in [256, 200] {
            let keys = $upload(&vec![1f32; 2 * length][..]);
            let rows = Segments::rows(&keys, 2, DeferredSequence::new(&lengths));
            assert_eq!(max_keys(rows, 1, &mut best).run($env), missing(2 * length, 255));
        }
        // A bound slightly above the true pitch.
        let rows = Segments::rows(&keys, 2, DeferredSequence::new(&lengths).bounds(0..=7 + $spare));
        assert_eq!(max_keys(rows, 1, &mut best).run($env), missing(12, 7 + $spare));
        let far_apart = Segments::rows(&keys, 2, DeferredSequence::new(&lengths).bounds(0..=100));
        assert_eq!(max_keys(far_apart, 1, &mut best).run($env), missing(12, 100));
        assert_eq!($download(&best), [0.0, 0.0]);
        max_keys(padded.pitch(6), 1, &mut best).run($env).unwrap();
        assert_eq!($download(&best), [3.0, 6.0]);
        // A plain length is the pitch, whatever follows the rows.
        max_keys(Segments::rows(&keys, 2, 4).ends(&lengths), 1, &mut best)
            .workspace(&mut space)
            .run($env)
            .unwrap();
        assert_eq!($download(&best), [3.0, 9.0]);

        let (mut tokens, mut ids) = ($upload(&[7i32; 2][..]), $upload(&[0i64; 2][..]));
        let (mut dense, seeds) = ($upload(&[0f32; 12][..]), $upload(&[1u64, 2][..]));
        let for_planning = |length| MaskBits::except(length, [0]).unwrap();
        let mixed = |length| MaskBits::from_iter([for_planning(6), for_planning(length)]);
        for (bits, mask) in [(for_planning(3), 3), (for_planning(12), 12), (mixed(5), 5), (mixed(7), 7)] {
            let (words, rows) = ($upload(bits.words()), Segments::rows(&keys, 2, 6));
            let (misfit, mask) =
                (Err(Error::MaskLength { segment: None, mask, keys: 6 }), bits.mask_in(&words));
            assert_eq!(max_keys(rows, 1, &mut best).mask(mask).run($env), misfit);
            assert_eq!(max_keys(Segments::axis(&keys, [1, 6, 2]), 1, &mut best).mask(mask).run($env), misfit);
            let draw = Draw { seed: DeferredSequence::new(&seeds), position: 0 };
            assert_eq!(sample(rows, 2, draw, &mut tokens).mask(mask).run($env), misfit);
            assert_eq!(filter_logits(rows, 2, &mut dense).mask(mask).run($env), misfit);
            assert_eq!(log_softmax_topk(rows, 1, &mut best, &mut tokens).mask(mask).run($env), misfit);
            assert_eq!(sparsify(Largest, rows, 2, &mut dense).mask(mask).run($env), misfit);
            let mut accumulator = Accumulator::new(Largest, [2, 1], &mut best, &mut ids);
            assert_eq!(accumulator.add(rows).mask(mask).run($env), misfit);
        }
        let offsets = $upload(&[0u32, 6, 12][..]);
        for (bits, mask) in [(for_planning(3), 3), (for_planning(12), 12), (mixed(7), 7)] {
            let (words, misfit) =
                ($upload(bits.words()), Err(Error::MaskLength { segment: None, mask, keys: 6 }));
            let (mask, ragged) = (bits.mask_in(&words), Segments::ragged(&keys, &offsets).max_length(6));
            let padded = Segments::rows(&keys, 2, DeferredSequence::new(&lengths).bounds(0..=6)).pitch(6);
            assert_eq!(max_keys(padded, 1, &mut best).mask(mask).run($env), misfit);
            assert_eq!(
                max_keys(Segments::rows(&keys, 2, 6).ends(&lengths), 1, &mut best).mask(mask).run($env),
                misfit
            );
            assert_eq!(max_keys(ragged, 1, &mut dense).mask(mask).run($env), misfit);
            let mut ends = $upload(&[0i64; 4][..]);
            assert_eq!(
                select(Largest, ragged, 1).packed(&mut best, &mut ids, &mut ends).mask(mask).run($env),
                misfit
            );
        }
        assert_eq!(($download(&best), $download(&dense)), (vec![3.0, 9.0], vec![0.0; 12]));

        let rows = Segments::rows(&keys, 2, 6);
        let (all_ids, no_keys) = ($upload(&[9i64, 8, 7, 6, 5, 4][..]), Segments::rows(&keys, 2, 0));
        for has_ids in [false, true] {
            let mut accumulator = Accumulator::new(Largest, [2, 1], &mut best, &mut ids);
            let mut add = |chunk, has_ids| {
                let adding = accumulator.add(chunk).workspace(&mut space);
                if has_ids { adding.ids(&all_ids) } else { adding }.run($env)
            };
            // Neither a refused chunk nor one without keys decides.
            assert_matches!(add(Segments::rows(&keys, 1, 6), !has_ids), Err(Error::OutOfBounds { .. }));
            add(no_keys, !has_ids).unwrap();
            add(Segments::rows(&keys, 2, 2), has_ids).unwrap();
            assert_eq!(add(rows, !has_ids), Err(Error::MixedIds { has_ids: !has_ids }));
            add(no_keys, !has_ids).unwrap();
            assert_eq!(
                ($download(&best), $download(&ids)),
                (vec![2.0, 9.0], vec![if has_ids { 8 } else { 1 }; 2])
            );
        }

        let mut indices = $upload(&[0u32; 4][..]);
        let env = $env.clone().require((GpuToGpu, PreferLargerIndex)).require((SortedByIndex,));
        max_indices(rows, 2, &mut indices).workspace(&mut space).run(&env).unwrap();
        assert_eq!($download(&indices), [4, 5, 4, 5]);
        max_indices(Segments::rows(&keys, 1, 6), 4, &mut indices)
            .workspace(&mut space)
            .run(&env.require((GpuToGpu, PreferSmallerIndex)))
            .unwrap();
        assert_eq!($download(&indices), [2, 3, 4, 5]);
    }};
}
