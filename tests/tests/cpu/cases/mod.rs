//! Runs inputs from public bug reports against other implementations on the CPU engine. The cases that both
//! engines run are defined in [`cases`].
//!
//! Each case has an id, such as SF1. The names of its CPU and GPU tests start with that id, so
//! `git grep sf1_ tests` finds them.
//!
//! Each test asserts the result that its comment states. The shared checker also verifies what must hold for
//! every request: the number of items, their keys, values and indices, the tie-break, the output order, and
//! that nothing else was written.
//!
//! `benches` has the timings for PF2 and PF4. The following cases have no test here, mostly because they need
//! a GPU, the planner, the compiler or CI:
//!
//! | id | input | expected result |
//! | --- | --- | --- |
//! | AL4 | an output that overlaps its input | safe code does not compile |
//! | VL5 | empty and short segments among long ones, on clusters | no barrier waits for a block that has no keys, and each segment gets the result that it would get alone |
//! | LA1 | buffers on a GPU other than the current one | the work runs where the buffers are |
//! | LA2 | calls on several streams at once | each call gets the answer that it would get alone |
//! | LA4 | a cluster width that the driver does not launch | a smaller width, and the same answer |
//! | LA5 | thread blocks that wait for each other, while the GPU has no room for all | the launch waits or fails, but does not hang |
//! | LA6 | GPUs with less shared memory | every planned launch fits |
//! | LA8 | a request that needs no workspace, repeated | the output is written every time |
//! | LA10 | keys that are overwritten during the call | any items, but no access outside the buffers, and the call ends |
//! | RA1 | many launches with barriers between thread blocks | all of them end |
//! | RA2 | a histogram that one thread block writes and others read | they read it complete |
//! | BP1 | the published package files alone, on stable Rust | they build |

mod limits;
mod shapes;

use cluster_topk::NanOrder;
use cluster_topk_tests::cases::{self, Engine};
use cluster_topk_tests::each_case;
use cluster_topk_tests::harness::{Answer, run};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Options, Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::Runner;
use cluster_topk_tests::runner::cpu::CpuRunner;

macro_rules! case {
    ($group:ident, $case:ident $(, $attribute:meta)?) => {
        #[test]
        $(#[$attribute])?
        fn $case() {
            cases::$group::$case(&OnTheCpu(CpuRunner::default()));
        }
    };
}
macro_rules! usual {
    ($group:ident, $case:ident $(, $on_emulated_driver:ident)*) => {
        case!($group, $case);
    };
}
macro_rules! long {
    ($group:ident, $case:ident $(, $on_emulated_driver:ident)*) => {
        case!($group, $case, ignore = "long: `cargo test-long` runs it");
    };
}
each_case!(usual, long);

struct OnTheCpu(CpuRunner);

impl OnTheCpu {
    fn under<K: TestKey>(&self, requirement: Requirement, nans: NanOrder, request: &Request, keys: &[K]) {
        // No integer is a NaN.
        if K::FLOAT || nans == NanOrder::Largest {
            let options = Options { nans, ..Options::NONE };
            run(&self.0, &Request { requirement, options, ..request.clone() }, keys);
        }
    }
}

impl Engine for OnTheCpu {
    fn runner(&self) -> &impl Runner {
        &self.0
    }

    fn on_every_backend<K: TestKey>(&self, request: &Request, keys: &[K]) -> Answer<K> {
        run(&self.0, request, keys)
    }

    /// Both tie rules, sorted and not.
    fn in_some_ways<K: TestKey>(&self, request: &Request, keys: &[K]) {
        let larger = Requirement::of(Pair::Larger, Order::StableSorted);
        for requirement in
            [Requirement::DEFAULT, larger, Requirement::of(Pair::NotGuaranteed, Order::Unsorted)]
        {
            self.under(requirement, NanOrder::Largest, request, keys);
        }
        self.under(Requirement::DEFAULT, NanOrder::BySignAndPayload, request, keys);
    }

    fn in_many_ways<K: TestKey>(&self, request: &Request, keys: &[K]) {
        for requirement in Requirement::meanings() {
            self.under(requirement, NanOrder::Largest, request, keys);
            self.under(requirement, NanOrder::BySignAndPayload, request, keys);
        }
    }
}
