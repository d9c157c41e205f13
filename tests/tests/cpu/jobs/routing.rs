//! Tests routing from logits against an `f64` reference, including tiny scores, padded batches and short
//! buffers.

use super::too_short;
use cluster_topk::args::Integer;
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::{BufferName, Env};
use cluster_topk_tests::logit_routing::Case;
use half::{bf16, f16};

#[test]
fn logits_are_routed_as_by_a_reference_in_f64() {
    let mut certain = 0;
    for case in (0..600).map(Case::random) {
        let routed = case.on_cpu(|logit| logit);
        certain += case.check(&routed);
        assert_eq!(case.on_cpu(f16::from_f32), routed);
        assert_eq!(case.on_cpu(bf16::from_f32), routed);
    }
    assert!(certain > 1000, "{certain}");
}

#[test]
fn faint_scores_keep_their_order_and_their_shares() {
    for (case, experts) in Case::of_faint_scores() {
        let routed = case.on_cpu(|logit| logit);
        assert_eq!(routed.0, experts, "{case:?}");
        case.check(&routed);
    }
}

#[test]
fn logits_keep_apart_what_their_sigmoids_do_not() {
    let router = GroupedRouter { experts: 2, groups: 1, best_groups: 1, k: 1 };
    for (is_by_logits, expected) in [(false, 0), (true, 1)] {
        let (mut expert, mut weight) = ([9], [9.0]);
        let routing = router.route_logits(&[20f32, 30.0], 1, Activation::Sigmoid, &mut expert, &mut weight);
        if is_by_logits { routing.select_by_logits() } else { routing }.run(&Env::cpu()).unwrap();
        assert_eq!((expert, weight), ([expected], [1.0]));
    }
}

/// Tokens share vectors, tiles and the parts of threads. The test above judges a few at a time.
#[test]
fn a_token_is_routed_alike_in_every_batch() {
    for few in (0..150).map(Case::random) {
        let few = Case { unpadded: i64::MAX, ..few };
        let (k, tokens) = (few.router.k, 70_000 / few.router.experts + 3);
        let logits = few.logits.iter().copied().cycle().take(tokens * few.router.experts).collect();
        let many = Case { tokens, unpadded: tokens as i64 - 2, logits, ..few.clone() };
        let (alone, routed) = (few.on_cpu(|logit| logit), k * (tokens - 2));
        for (experts, weights) in [many.on_cpu(|logit| logit), many.on_cpu(bf16::from_f32)] {
            assert!(experts[..routed].iter().eq(alone.0.iter().cycle().take(routed)), "{few:?}");
            assert!(weights[..routed].iter().eq(alone.1.iter().cycle().take(routed)), "{few:?}");
            assert!(experts[routed..].iter().all(|&expert| expert == -1));
        }
    }
}

#[test]
fn padding_begins_within_the_part_of_a_thread() {
    let case = Case::random(1);
    let logits = case.logits.iter().copied().cycle().take(200 * case.router.experts).collect();
    let case = Case { tokens: 200, unpadded: 150, logits, ..case };
    case.check(&case.on_cpu(bf16::from_f32));
}

#[test]
fn the_number_of_tokens_has_any_type() {
    fn routed<T: Integer + bytemuck::Pod>(count: T) -> usize {
        let (router, mut experts) = (GroupedRouter { experts: 1, groups: 1, best_groups: 1, k: 1 }, [9; 3]);
        let mut weights = [0.0; 3];
        let routing = router.route_logits(&[0f32; 3], 3, Activation::Sigmoid, &mut experts, &mut weights);
        routing.unpadded_tokens(&[count; 2]).run(&Env::cpu()).unwrap();
        experts.iter().filter(|&&expert| expert == 0).count()
    }
    let counts = [routed(-1i8), routed(255u8), routed(2i16), routed(-9i32), routed(1usize), routed(u64::MAX)];
    assert_eq!(counts, [0, 3, 2, 0, 1, 3]);
}

#[test]
fn short_buffers_are_refused() {
    let (router, logits) = (GroupedRouter { experts: 2, groups: 1, best_groups: 1, k: 1 }, [bf16::ONE; 3]);
    let (mut experts, mut weights) = ([9; 2], [9.0; 2]);
    let routing = router.route_logits(&logits, 2, Activation::Sigmoid, &mut experts, &mut weights);
    assert_eq!(routing.run(&Env::cpu()), too_short(BufferName::Scores, 4, 3));
    let routing = router.route_logits(&logits, 1, Activation::Sigmoid, &mut experts, &mut weights);
    assert_eq!(
        routing.unpadded_tokens(&[0; 0]).run(&Env::cpu()),
        too_short(BufferName::UnpaddedTokens, 1, 0)
    );
    assert_eq!((experts, weights), ([9; 2], [9.0; 2]));
}
