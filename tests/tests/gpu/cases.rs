//! Runs the inputs from public bug reports in `cluster_topk_tests::cases` on every GPU backend.

use super::device::{Device, WEAKEST_REQUIREMENT};
use super::harness::Tests;
use cluster_topk_tests::cases::{self, Engine};
use cluster_topk_tests::each_case;
use cluster_topk_tests::harness::{Answer, run};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Options, Request};
use cluster_topk_tests::runner::Runner;

pub(crate) fn add(tests: &mut Tests) {
    macro_rules! add {
        ($group:ident, $case:ident $(, $size:ident)*) => {
            tests.add(concat!(stringify!($group), "::", stringify!($case)), cases::$group::$case)$(.$size())*
        };
    }
    each_case!(add, add);
}

impl Engine for Device {
    fn runner(&self) -> &impl Runner {
        &self.runner
    }

    fn on_every_backend<K: TestKey>(&self, request: &Request, keys: &[K]) -> Answer<K> {
        let answer = self.run(&Request { requirement: WEAKEST_REQUIREMENT, ..request.clone() }, keys);
        if request.requirement == WEAKEST_REQUIREMENT { answer } else { run(&self.runner, request, keys) }
    }

    /// Each backend gets another requirement.
    fn in_some_ways<K: TestKey>(&self, request: &Request, keys: &[K]) {
        let options = Options::with_seeded_nan_order(request.seed);
        self.run(&Request { requirement: WEAKEST_REQUIREMENT, options, ..request.clone() }, keys);
    }
}
