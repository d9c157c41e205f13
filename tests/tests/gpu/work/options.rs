//! Tests that options add no launch, and no copy of the keys, in the kernels that apply them.

use super::call::Call;
use super::counts::stream;
use crate::kernels::named;
use cluster_topk_abi::plan::ServingBlockSize::{T512, T1024};
use cluster_topk_abi::plan::{Family, Variant};
use std::assert_matches;

const OPTIONS: [&str; 13] = [
    "mask", "first", "last", "nans", "kth", "better", "offsets", "pages", "fill", "by index", "raw",
    "counts", "skip",
];

impl Call<'_> {
    /// Each of the `alone` options, and all together, take one launch and no workspace. Keys are read once, a
    /// sample and the selected ones again.
    fn options_cost_nothing(self, family: &str, alone: &[&str]) {
        let stream = &stream();
        // With the order of NaNs alone a call is a plain one.
        for options in alone.chunks(1).filter(|options| *options != ["nans"]).chain([&OPTIONS[..]]) {
            let work = Call { options, ..self }.of_normal_keys(stream);
            // Every kernel can fill, so that is the plain call.
            let (family, most_read) = match options {
                ["fill"] => ("", self.of_normal_keys(stream).read),
                // Each block of a cluster takes the same sample.
                _ if family == "serving_cluster" => (family, self.pitch * 5 + 16 * self.k),
                _ => (family, self.rows * (self.pitch * 9 / 2 + 16 * self.k)),
            };
            assert_matches!(&work.steps[..], [kernel] if kernel.starts_with(family),
                "{options:?}: {work:?}");
            assert!(work.workspace == 0 && work.read <= most_read, "{options:?}: {work:?}");
        }
    }
}

pub(super) fn options_cost_no_launch() {
    let by = |family, call| Call { forced: Some((family, 2)), ..call };
    by(Family::Warp, Call::plain(5, 1000, 50)).options_cost_nothing("warp", &OPTIONS);
    by(Family::Serving(T512), Call::plain(2, 8000, 2048)).options_cost_nothing("serving", &OPTIONS);
    by(Family::Serving(T1024), Call::plain(2, 70_000, 4096))
        .options_cost_nothing("serving", &["mask", "by index"]);
    by(Family::Serving(T512), Call::plain(4, 40_000, 50)).options_cost_nothing("serving", &OPTIONS);
}

pub(super) fn options_cost_no_launch_of_a_group() {
    let variant = Variant::for_family(Family::ServingCluster(T512)).find(|variant| variant.width == 4);
    Call { variant, ..Call::plain(1, 40_000, 50) }.options_cost_nothing("serving_cluster", &OPTIONS);
    Call { variant: Some(named("serving-cluster-t512-w16")), ..Call::plain(1, 300_000, 512) }
        .options_cost_nothing("serving_cluster", &[]);
}

pub(super) fn magnitudes_are_not_copied() {
    for (rows, pitch, k) in [(5, 100, 50), (2, 70_000, 4096)] {
        let call = Call { options: &["magnitude"], ..Call::plain(rows, pitch, k) };
        let work = Call { forced: Some((Family::Serving(T1024), 2)), ..call }.of_normal_keys(&stream());
        assert!(work.steps.len() == 1 && work.workspace == 0 && work.read < 5 * rows * pitch, "{work:?}");
    }
}

pub(super) fn the_order_of_nans_is_free() {
    let stream = &stream();
    for (rows, pitch, k) in
        [(4096, 16, 4), (5, 1000, 50), (2, 8000, 2048), (1, 131_072, 64), (1, 300_000, 5000)]
    {
        let plain = Call::plain(rows, pitch, k);
        let [plain, nans] =
            [plain, Call { options: &["nans"], ..plain }].map(|call| call.of_normal_keys(stream));
        assert!(
            (&nans.steps, nans.workspace, nans.path) == (&plain.steps, plain.workspace, plain.path),
            "{nans:?}, {plain:?}"
        );
    }
}
