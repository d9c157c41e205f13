//! Tests group-limited expert routing on the CPU engine against a full sort.

use crate::portion::{Portion, in_two_portions};
use cluster_topk::prelude::*;
use cluster_topk::routing::GroupedRouter;
use cluster_topk::{ArgumentName, BufferName, Error};
use cluster_topk_tests::routing::Case;

fn tokens_go_to_the_best_experts_of_the_best_groups(portion: Portion) {
    let env = Env::cpu();
    for seed in portion.of(0..3000) {
        let case = Case::random(seed);
        let items = case.tokens * case.router.k;
        let (mut experts, mut weights) = (vec![0; items], vec![0.0; items]);
        let mut routing = case.router.route(&case.scores, case.tokens, &mut experts, &mut weights);
        if let Some(bias) = &case.bias {
            routing = routing.bias(bias);
        }
        if let Some(sum) = case.weight_sum {
            routing = routing.weight_sum(sum);
        }
        routing.run(&env).unwrap();
        case.check(&experts, &weights);
    }
}
in_two_portions!(tokens_go_to_the_best_experts_of_the_best_groups);

#[test]
fn weights_stay_finite_where_their_sum_vanishes() {
    let (case, expected) = Case::of_vanishing_sums();
    let (mut experts, mut weights) = ([9; 6], [9.0; 6]);
    let routing = case.router.route(&case.scores, case.tokens, &mut experts, &mut weights);
    routing.bias(case.bias.as_ref().unwrap()).weight_sum(2.5).run(&Env::cpu()).unwrap();
    assert_eq!(weights, expected);
    case.check(&experts, &weights);
}

#[test]
fn many_tokens_are_shared_by_threads() {
    let router = GroupedRouter { experts: 16, groups: 4, best_groups: 2, k: 3 };
    let scores: Vec<f32> = (0..16 * 5000u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 8) as f32).collect();
    let case = Case { router, tokens: 5000, scores, bias: None, weight_sum: None };
    let (mut experts, mut weights) = (vec![0; 15_000], vec![0.0; 15_000]);
    router.route(&case.scores, 5000, &mut experts, &mut weights).run(&Env::cpu()).unwrap();
    case.check(&experts, &weights);
}

#[test]
fn impossible_routers_are_refused() {
    let good = GroupedRouter { experts: 12, groups: 4, best_groups: 2, k: 6 };
    let run = |router: GroupedRouter, scores: usize, bias: usize, out: [usize; 2]| {
        let (mut experts, mut weights) = (vec![0; out[0]], vec![0.0; out[1]]);
        router
            .route(&vec![0.0; scores], 2, &mut experts, &mut weights)
            .bias(&vec![0.0; bias])
            .run(&Env::cpu())
    };
    let outside =
        |argument, lo, hi, value| Err(Error::OutOfBounds { argument, segment: None, lo, hi, value });
    for (router, expected) in [
        (good, Ok(())),
        (GroupedRouter { experts: 0, ..good }, outside(ArgumentName::Experts, 1, 1024, 0)),
        (GroupedRouter { experts: 1028, ..good }, outside(ArgumentName::Experts, 1, 1024, 1028)),
        (GroupedRouter { groups: 0, ..good }, outside(ArgumentName::Groups, 1, 12, 0)),
        (GroupedRouter { groups: 5, ..good }, Err(Error::UnequalGroups { experts: 12, groups: 5 })),
        (GroupedRouter { best_groups: 5, ..good }, outside(ArgumentName::BestGroups, 1, 4, 5)),
        (GroupedRouter { k: 7, ..good }, outside(ArgumentName::K, 0, 6, 7)),
    ] {
        assert_eq!(run(router, 24, 12, [12, 12]), expected, "{router:?}");
    }
    let short = |buffer, required, given| Err(Error::BufferTooShort { buffer, required, given });
    assert_eq!(run(good, 23, 12, [12, 12]), short(BufferName::Scores, 24, 23));
    assert_eq!(run(good, 24, 11, [12, 12]), short(BufferName::Bias, 12, 11));
    assert_eq!(run(good, 24, 12, [11, 12]), short(BufferName::Experts, 12, 11));
    assert_eq!(run(good, 24, 12, [12, 11]), short(BufferName::Weights, 12, 11));
}
