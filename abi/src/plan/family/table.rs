//! The table of families: their names, their variants, and the calls for which their estimates hold.

use super::{BlockSize, CLUSTER_WIDTHS, Family, Form, PrefillSize};
use crate::plan::call::CallKind::{self, FastRows, Lengths, Options, Plain};
use crate::selector::Backend;

/// What a family is called.
#[derive(Clone, Copy, Debug)]
pub struct FamilyWords {
    /// Its name in measurements and in saved tables.
    pub name: &'static str,
    /// The backend that a plan reports.
    pub backend: Backend,
    /// Who works on a segment, in a plan's words.
    pub worker: &'static str,
}

/// What is known of a family without a call.
pub(in crate::plan) struct Traits {
    backend: Backend,
    worker: &'static str,
    /// The widths of its clusters.
    pub widths: &'static [u32],
    /// The forms of each width, the usual one first.
    pub forms: &'static [Form],
    /// Whether it has kernels that serve masks and translate indices, among other options.
    has_options_form: bool,
    /// The calls for which its estimates hold.
    pub trusted_for: &'static [CallKind],
    /// Whether they hold only if the rows are long: it has not been timed on short ones.
    pub is_for_long_rows: bool,
}

/// What a family of the baseline has, unless the table says otherwise.
const BASELINE: Traits = Traits {
    backend: Backend::Baseline,
    worker: "a thread block per segment",
    widths: &[1],
    forms: &[Form::Usual],
    has_options_form: false,
    trusted_for: &[Plain, FastRows],
    is_for_long_rows: false,
};

/// Likewise for the cluster backend.
const CLUSTER: Traits = Traits {
    backend: Backend::Cluster,
    worker: "a cluster per segment",
    widths: &[1, 2, 4, 8],
    is_for_long_rows: true,
    ..BASELINE
};

/// Likewise for the grid backend.
const GRID: Traits = Traits {
    backend: Backend::Grid,
    worker: "a group of thread blocks per segment",
    is_for_long_rows: true,
    ..BASELINE
};

const SERVING: Traits = Traits {
    forms: &[Form::Usual, Form::Late],
    has_options_form: true,
    trusted_for: &[FastRows, Options, Lengths],
    ..BASELINE
};

impl Family {
    pub(in crate::plan) const fn traits(self) -> &'static Traits {
        match self {
            Self::Network => &Traits {
                worker: "a sorting network for several segments in a warp",
                trusted_for: &[Plain, FastRows, Options],
                ..BASELINE
            },
            Self::Subwarp => &Traits {
                worker: "a part of a warp per segment",
                trusted_for: &[Plain, FastRows, Lengths],
                ..BASELINE
            },
            Self::Warp => &Traits {
                worker: "a warp per segment",
                has_options_form: true,
                trusted_for: &[Plain, FastRows, Options, Lengths],
                ..BASELINE
            },
            Self::Block | Self::BlockOfMoreThreads | Self::Sort => &BASELINE,
            Self::SampledCluster => &CLUSTER,
            Self::ClusterRadix => {
                &Traits { widths: &CLUSTER_WIDTHS, forms: &[Form::Usual, Form::Half], ..CLUSTER }
            }
            Self::SampledCooperative => &Traits {
                forms: &[Form::Usual, Form::Partition],
                trusted_for: &[Plain, FastRows, Options],
                ..GRID
            },
            Self::Serving(BlockSize::T256) => &SERVING,
            Self::Serving(_) => &Traits { forms: &[Form::Usual, Form::Late, Form::Divided], ..SERVING },
            Self::ServingCluster(_) => &Traits {
                widths: &[2, 4, 8, 16],
                forms: &[Form::Usual, Form::Late],
                has_options_form: true,
                trusted_for: &[FastRows, Options, Lengths],
                is_for_long_rows: false,
                ..CLUSTER
            },
            Self::Prefill(_) => &Traits {
                has_options_form: true,
                trusted_for: &[Plain, FastRows, Options, Lengths],
                ..BASELINE
            },
        }
    }

    /// Saved tables hold these names, so they must not change.
    const fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Subwarp => "subwarp",
            Self::Warp => "warp",
            Self::Block => "block",
            Self::BlockOfMoreThreads => "block-more-threads",
            Self::Sort => "sort",
            Self::SampledCluster => "sampled-cluster",
            Self::SampledCooperative => "sampled-cooperative",
            Self::ClusterRadix => "cluster-radix",
            Self::Serving(BlockSize::T256) => "serving-t256",
            Self::Serving(BlockSize::T512) => "serving-t512",
            Self::Serving(BlockSize::T1024) => "serving-t1024",
            Self::ServingCluster(BlockSize::T256) => "serving-cluster-t256",
            Self::ServingCluster(BlockSize::T512) => "serving-cluster-t512",
            Self::ServingCluster(BlockSize::T1024) => "serving-cluster-t1024",
            Self::Prefill(PrefillSize::T32) => "prefill-t32",
            Self::Prefill(PrefillSize::T64) => "prefill-t64",
            Self::Prefill(PrefillSize::T128) => "prefill-t128",
            Self::Prefill(PrefillSize::T256) => "prefill-t256",
        }
    }

    /// What it is called.
    pub const fn words(self) -> FamilyWords {
        FamilyWords { name: self.name(), backend: self.backend(), worker: self.traits().worker }
    }

    /// The backend that it belongs to.
    pub const fn backend(self) -> Backend {
        self.traits().backend
    }

    /// Whether it has kernels that serve masks and translate indices, among other options.
    pub const fn has_options_form(self) -> bool {
        self.traits().has_options_form
    }
}
