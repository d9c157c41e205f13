//! [`Setting`], which describes how a shape is measured: the contract, backend, outputs, options and so on.

use clap::ValueEnum;
use cluster_topk::env::{BackendOverride, Env};
use cluster_topk::gpu::{ClusterCaps, ClusterSizing, Streaming};
use cluster_topk::requirement::OutputOrdering;
use cluster_topk::{Error, Gpu};
use cluster_topk_abi::plan::Variant;
use cluster_topk_benches::contract::{Contract, Outputs};
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::lengths::Lengths;
use cluster_topk_benches::options::{Extra, Options};
use cluster_topk_benches::shape::Shape;
use std::fmt;

/// The backend to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Backend {
    /// The library chooses.
    Auto,
    /// The baseline is forced.
    Baseline,
    /// The cluster backend is forced.
    Cluster,
    /// The grid backend is forced.
    Grid,
}

/// How to load keys that do not fit in shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Streams {
    /// The planner chooses.
    Estimated,
    /// Through shared memory.
    Always,
    /// By plain loads.
    Never,
}

impl Streams {
    pub(crate) const fn caps(self) -> Streaming {
        match self {
            Self::Estimated => Streaming::Estimated,
            Self::Always => Streaming::Always,
            Self::Never => Streaming::Never,
        }
    }
}

impl Backend {
    pub(crate) const fn choice(self) -> BackendOverride {
        match self {
            Self::Auto => BackendOverride::Automatic,
            Self::Baseline => BackendOverride::ForceBaseline,
            Self::Cluster => BackendOverride::ForceCluster,
            Self::Grid => BackendOverride::ForceGrid,
        }
    }
}

/// One combination of the requested parameters. It describes a call except for its shape and keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) contract: Contract,
    pub(crate) backend: Backend,
    pub(crate) caps: ClusterCaps,
    pub(crate) outputs: Outputs,
    pub(crate) options: Options,
    pub(crate) lengths: Lengths,
    /// The distance between consecutive keys, in elements.
    pub(crate) element_stride: usize,
    /// The size of the innermost axis, that is, the number of segments that are interleaved in memory.
    pub(crate) inner: usize,
    pub(crate) dependent_launches: bool,
    /// Whether the kernels have the stage clock, which slows them down.
    pub(crate) is_clocked: bool,
    /// Whether the results are checked and not timed.
    pub(crate) checks_only: bool,
    /// Whether the kernels are loaded and not launched.
    pub(crate) loads_only: bool,
    pub(crate) by_host_clock: bool,
    /// Whether the graph is timed only a few times, so that a run covers more calls.
    pub(crate) is_brief: bool,
    /// Whether all calls read the same keys.
    pub(crate) has_one_input: bool,
    /// The variant to force, if any.
    pub(crate) variant: Option<Variant>,
}

impl Setting {
    /// Returns the name by which messages refer to this setting's call on the given shape and distribution.
    pub(crate) fn case(self, shape: Shape, distribution: Distribution) -> String {
        format!("{self},{shape},{},{}", distribution.name(), self.lengths.name())
    }

    /// Returns the environment for this setting's calls.
    pub(crate) fn env(self, gpu: &Gpu) -> Result<Env<Gpu>, Error> {
        let mut contract = self.contract.requirement();
        if self.options.has(Extra::ByIndex) {
            contract.ordering = OutputOrdering::SortedByIndex;
        }
        Env::gpu(gpu.clone()).backend(self.backend.choice()).require_contract(contract)
    }
}

impl fmt::Display for Setting {
    /// Writes the name of a result row, such as `ours-pairs-det-stable`. Anything forced or capped follows,
    /// and then the options.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let backend = match self.backend {
            Backend::Auto => "",
            Backend::Baseline => "-baseline",
            Backend::Cluster => "-cluster",
            Backend::Grid => "-grid",
        };
        write!(f, "ours-{}-{}{backend}", self.outputs.name(), self.contract)?;
        if self.caps.sizing == ClusterSizing::Portable {
            f.write_str("-portable")?;
        }
        f.write_str(match self.caps.streaming {
            Streaming::Estimated => "",
            Streaming::Always => "-streamed",
            Streaming::Never => "-loaded",
        })?;
        let ClusterCaps { max_cluster_width, max_resident_chunks, read_once_max_k, .. } = self.caps;
        let read_once_max_k = Some(read_once_max_k).filter(|&cap| cap != ClusterCaps::NONE.read_once_max_k);
        for (letter, cap) in [('w', max_cluster_width), ('s', max_resident_chunks), ('r', read_once_max_k)] {
            if let Some(cap) = cap {
                write!(f, "-{letter}{cap}")?;
            }
        }
        if let Some(variant) = self.variant {
            write!(f, "-{variant}")?;
        }
        if self.element_stride > 1 {
            write!(f, "-e{}", self.element_stride)?;
        }
        if self.inner > 1 {
            write!(f, "-i{}", self.inner)?;
        }
        if self.dependent_launches {
            f.write_str("-dependent")?;
        }
        if self.is_clocked {
            f.write_str("-clocked")?;
        }
        if self.options != Options::NONE {
            write!(f, "+{}", self.options)?;
        }
        Ok(())
    }
}
