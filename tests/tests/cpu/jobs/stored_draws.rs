//! Tests that sampling and filtering still give the results that `tests/stored-draws.txt` records.

use cluster_topk_tests::checked_draws::without_exact_weight_outputs;
use cluster_topk_tests::stored_draws::{Batch, Kind, LENGTHS, RULES, TEAM_LENGTHS};
use cluster_topk_tests::with_logit_type;

#[test]
fn draws_and_filters_give_the_stored_results() {
    let rules = Vec::from_iter(0..RULES.len());
    for length in LENGTHS.into_iter().chain(TEAM_LENGTHS) {
        for kind in Kind::ALL {
            let batch = Batch { kind, length, rules: &rules };
            let case = batch.case();
            with_logit_type!(kind, convert => {
                batch.check_drawn(&case.on_cpu(convert));
                batch.check_tokens(&without_exact_weight_outputs(case.clone()).on_cpu(convert).0);
                for keeps_ties in [false, true] {
                    batch.check_filtered(&case.filtered_on_cpu(convert, keeps_ties), keeps_ties);
                }
            });
        }
    }
}
