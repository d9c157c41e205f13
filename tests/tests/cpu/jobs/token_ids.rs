//! Tests sampling from tokens that have explicit ids, such as a list of candidates or a shard of the
//! vocabulary.

use cluster_topk::prelude::*;
use cluster_topk::sampling::{Draw, sample, sample_all};
use cluster_topk::{ArgumentName, BufferName, Error, Mask};
use cluster_topk_tests::generators::rng;
use cluster_topk_tests::token_ids::cases;
use rand::RngExt;
use std::assert_matches;

const DRAW: Draw<u64, u64> = Draw { seed: 5, position: 0 };

#[test]
fn they_give_the_results_of_the_whole_row() {
    let shapes =
        [(5, 9, 3), (4, 300, 50), (3, 9000, 0), (3, 20, 0), (2, 3000, 2000), (4, 70, 1), (2, 9000, 20)];
    for seed in 0..140 {
        for (nth, (case, expected)) in cases(seed, shapes[seed as usize % 7]).into_iter().enumerate() {
            assert!(case.on_cpu(|logit| logit) == expected, "seed {seed}, case {nth}");
        }
    }
}

#[test]
fn the_winners_of_shards_race_for_the_whole_rows_token() {
    let random = &mut rng(0);
    for seed in 0..500 {
        let logits = Vec::from_iter((0..1000).map(|_| random.random_range(-3.0..3f32)));
        let (draw, mut whole, mut found) = (Draw { seed, position: 9 }, [0], [0]);
        sample_all(&logits, draw, &mut whole).temperature(0.7).run(&Env::cpu()).unwrap();
        let winner = |(nth, shard): (usize, &[f32])| {
            let mut token = [0];
            sample_all(shard, draw, &mut token)
                .temperature(0.7)
                .id_offset(300 * nth)
                .run(&Env::cpu())
                .unwrap();
            (logits[token[0] as usize], i64::from(token[0]))
        };
        let (best, ids): (Vec<_>, Vec<_>) = logits.chunks(300).enumerate().map(winner).unzip();
        sample_all(&best, draw, &mut found).temperature(0.7).ids(&ids).run(&Env::cpu()).unwrap();
        assert_eq!(found, whole, "seed {seed}");
    }
}

#[test]
fn equal_logits_go_by_their_column() {
    let (mut tokens, mut survivors, mut probabilities) = ([0; 2], [0; 4], [0.0; 4]);
    let sampling = sample(Segments::rows(&[1.0f32; 8], 2, 4), 2, DRAW, &mut tokens).ids(&[70, -1, 9, 3]);
    sampling.survivors(&mut survivors, &mut probabilities).run(&Env::cpu()).unwrap();
    assert_eq!(survivors, [70, 9, 70, 9]);
}

#[test]
fn wrong_ids_are_refused_with_nothing_written() {
    const MOST: i64 = i32::MAX as i64 - 1;
    let mut token = [-7];
    let mut run = |ids: Option<&[i64]>, offset: i64| {
        let sampling = sample(&[1.0f32, 2.0], 1, DRAW, &mut token).id_offset(offset as usize);
        let result = if let Some(ids) = ids { sampling.ids(ids) } else { sampling }.run(&Env::cpu());
        result.map(|()| std::mem::replace(&mut token[0], -7)).inspect_err(|_| assert_eq!(token, [-7]))
    };
    let outside = |value: i64| {
        let (argument, value) = (ArgumentName::Id, value.into());
        Err(Error::OutOfBounds { argument, segment: None, lo: 0, hi: MOST.into(), value })
    };
    assert_eq!(run(None, MOST - 1), Ok(MOST as i32));
    assert_eq!(run(None, MOST), outside(MOST + 1));
    assert_eq!(run(Some(&[-1, MOST]), 0), Ok(MOST as i32));
    assert_eq!(run(Some(&[-1, -1]), 9), Ok(-1));
    assert_eq!(run(Some(&[MOST, 0]), 1), outside(MOST + 1));
    assert_eq!(run(Some(&[-2, 0]), 5), outside(-2));
    assert_matches!(run(Some(&[3]), 0), Err(Error::BufferTooShort { buffer: BufferName::Ids, .. }));
    let short_mask = sample(&[0f32; 40], 1, DRAW, &mut token).ids(&[-1; 40]).mask(Mask::shared(&[1u32]));
    assert_matches!(short_mask.run(&Env::cpu()), Err(Error::BufferTooShort { buffer: BufferName::Mask, .. }));
}
