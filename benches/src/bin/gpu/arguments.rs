//! The command-line arguments of `gpu-bench`, and the shapes and settings that they ask for.

use super::every_kernel::Variants;
use super::fit_calls::{RandomCalls, fixed_rounds};
use super::jobs::Job;
use super::progress::SupervisorOrders;
use super::setting::{Backend, Setting, Streams};
use clap::Parser;
use cluster_topk::gpu::ClusterCaps;
use cluster_topk_abi::plan::Variant;
use cluster_topk_benches::contract::{Contract, Outputs};
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::fit::FixedCalls;
use cluster_topk_benches::lengths::Lengths;
use cluster_topk_benches::options::{Extra, Options};
use cluster_topk_benches::sets::{ColumnCall, Set};
use cluster_topk_benches::shape::{Dtype, Shape};
use std::iter;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Parser)]
#[command(about = "Times the GPU engine, alone or beside other libraries", args_override_self = true)]
pub(crate) struct Arguments {
    /// Shapes as `dtype,segments,length,k`. If none is given, the shapes of `--set` are used.
    shapes: Vec<Shape>,
    /// The sets of shapes to use if no shape is given. The default is `ragged` with `--lengths`, `quick` with
    /// `--peers`, and otherwise `peers`.
    #[arg(long, value_enum)]
    set: Vec<Set>,
    /// Time these functions instead of plain selections. Each has its own default shapes.
    #[arg(long, value_enum, conflicts_with_all = [
        "lengths", "options", "outputs", "contract", "backend", "element_stride", "stage_clock", "fit",
    ])]
    pub(crate) job: Vec<Job>,
    /// Override the key type of all shapes.
    #[arg(long)]
    pub(crate) dtype: Option<Dtype>,
    /// How the keys are distributed: normal, uniform-bits, sorted, reversed, all-equal, clustered,
    /// few-distinct, masked, running-sum, period-64, period-1024, period-4096, period-520, ramp, window,
    /// plateau-zero, plateau-inf, peaked, one-nan, one-inf, probabilities, whole-numbers, levels or all.
    #[arg(long, default_values = ["normal"])]
    distribution: Vec<String>,
    /// The lengths of the segments. Except with `full`, the lengths are in device memory.
    #[arg(long, value_enum, default_values = ["full"])]
    pub(crate) lengths: Vec<Lengths>,
    /// The options of a call, joined by `+`: mask, first, last, nan, kth, better, offsets, pages, fill,
    /// by-index; or none or all. `each` runs none, each of these alone, and all. A prefill also has starts
    /// and row-map. The other options are skip, magnitude, by-sign, no-fill, int64-indices and int64-lengths,
    /// which also widens the other per-row arguments. Appended to a row's name.
    #[arg(long, value_parser = option_sets, default_values = ["none"])]
    options: Vec<Box<[Options]>>,
    /// Whether to write keys, indices or both.
    #[arg(long, value_enum, default_values = ["pairs"])]
    pub(crate) outputs: Vec<Outputs>,
    /// nondet, run-to-run, det, smaller or larger, optionally followed by -sorted or -stable. Part of a row's
    /// name.
    #[arg(long, default_values = ["nondet"])]
    pub(crate) contract: Vec<Contract>,
    /// The backend to use. A forced backend is appended to a row's name.
    #[arg(long, value_enum, default_values = ["auto"])]
    pub(crate) backend: Vec<Backend>,
    /// The maximum number of blocks per cluster; appended to a row's name as `-wN`.
    #[arg(long)]
    max_cluster_width: Option<u32>,
    /// The maximum number of 16 KiB chunks in a block's shared memory; appended to a row's name as `-sN`.
    #[arg(long)]
    max_resident_chunks: Option<u32>,
    /// The largest k for which clusters may read all keys once, 0 for never; appended to a row's name as
    /// `-rN`.
    #[arg(long)]
    read_once_max_k: Option<u32>,
    /// How to load keys that do not fit in shared memory; appended to a row's name.
    #[arg(long, value_enum, default_value = "estimated")]
    streaming: Streams,
    /// Use clusters of 8 blocks with 48 KiB each, without querying the driver; appended to a row's name as
    /// `-portable`.
    #[arg(long)]
    portable: bool,
    /// Programmatic dependent launch; appended to a row's name as `-dependent`.
    #[arg(long)]
    pub(crate) dependent_launches: bool,
    /// The distance between consecutive keys, in elements; appended to a row's name as `-eN` if not 1.
    #[arg(long, default_value = "1")]
    pub(crate) element_stride: NonZeroUsize,
    /// The inner size of the keys' shape, `[segments / N, length, N]`, along whose middle axis the call
    /// selects; appended to a row's name as `-iN` if not 1.
    #[arg(long, value_name = "N", default_value = "1", conflicts_with_all = ["job", "lengths", "fit", "peers"])]
    inner: NonZeroUsize,
    /// The index of the GPU.
    #[arg(long, default_value_t = 0)]
    pub(crate) device: usize,
    /// Only load all kernels for the keys of `--dtype`, which fills the driver's cache.
    #[arg(long, requires = "dtype")]
    pub(crate) prepare: bool,
    /// Only load the kernels that the other arguments need, for the I-th of N parts of the shapes. N such
    /// processes can fill the driver's cache in parallel.
    #[arg(long, value_name = "I/N", value_parser = share, conflicts_with_all = ["job", "prepare", "first_calls"])]
    pub(crate) warm: Option<(usize, usize)>,
    /// Force this variant for every call that it supports. For tests; a row's name does not show it.
    #[arg(long, hide = true, value_parser = variant)]
    pub(crate) variant: Option<Variant>,
    /// Time one launch by the host's clock. For the emulated driver, whose events have no times.
    #[arg(long, hide = true)]
    pub(crate) host_clock: bool,
    /// Also print how long kernels take to load, and the host time of a call. `--dtype` limits this to one
    /// key width.
    #[arg(long)]
    pub(crate) first_calls: bool,
    /// Check the results, and time nothing.
    #[arg(long)]
    pub(crate) check: bool,
    /// Also print the clock cycles that thread blocks spend in each stage of a kernel; appended to a row's
    /// name as `-clocked`.
    #[arg(long)]
    pub(crate) stage_clock: bool,
    /// Time every launch that supports a call, except hopelessly slow ones, and write the rows to this file
    /// for `cargo xtask plan fit`. The calls are random unless shapes are given. Each given shape gets a
    /// plain call, and calls with lengths, options or sorted output.
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "distribution", "lengths", "outputs", "contract", "backend", "max_cluster_width", "max_resident_chunks",
        "read_once_max_k", "streaming", "portable", "dependent_launches", "element_stride", "stage_clock", "peers", "options", "csv",
    ])]
    pub(crate) fit: Option<PathBuf>,
    /// With `--fit`: time only these calls, by default on the shapes that the cost model has timings for.
    #[arg(long, value_enum, requires = "fit")]
    fit_only: Option<FixedCalls>,
    #[command(flatten)]
    random_calls: RandomCalls,

    /// Tune each shape, and add the winners to this table.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["fit", "job", "distribution", "backend", "stage_clock", "peers", "csv", "check"]
    )]
    pub(crate) tune: Option<PathBuf>,
    /// With `--tune`: the time per call after which no further launch is tried.
    #[arg(long, default_value_t = 30_000)]
    pub(crate) tune_milliseconds: u64,

    /// Also time every block size and cluster width of the serving kernel, and the variants of the fastest;
    /// appended to a row's name.
    #[arg(long, conflicts_with_all = ["fit", "job", "backend"])]
    serving_variants: bool,
    /// Also time every launch that the planner lists, of any kernel that applies the options itself;
    /// appended to a row's name.
    #[arg(long, conflicts_with_all = ["fit", "job", "backend", "serving_variants"])]
    all_variants: bool,

    /// Also run the programs in this folder, on the same shapes, and print a table of ratios.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) peers: Option<PathBuf>,
    /// The file for the rows of the comparison. With `--peers` the default is `comparison.csv`.
    #[arg(long)]
    pub(crate) csv: Option<PathBuf>,
    /// With `--peers` or `--csv`: a file for all output of the programs, including the plans.
    #[arg(long, value_name = "FILE")]
    pub(crate) log: Option<PathBuf>,
    /// With `--peers` or `--csv`: the time limit for all programs together, in seconds.
    #[arg(long, default_value_t = 110)]
    pub(crate) time_limit: u64,
    /// Passed by a comparison to the child process that measures this library.
    #[arg(long, hide = true)]
    pub(crate) alone: bool,
    /// With `--fit`, `--peers` or `--csv`: a launch that takes longer to check and time has hung. By default
    /// 10, and with `--check` there is no limit.
    #[arg(long, value_name = "SECONDS")]
    hang_after: Option<u64>,
    #[command(flatten)]
    pub(crate) orders: SupervisorOrders,
}

/// Settings that share their buffers, and the shapes to measure them on.
pub(crate) struct Round {
    pub(crate) settings: Vec<Setting>,
    pub(crate) shapes: Vec<Shape>,
}

fn option_sets(text: &str) -> Result<Box<[Options]>, String> {
    if text == "each" { Ok(Options::each().collect()) } else { Ok([text.parse()?].into()) }
}

fn variant(name: &str) -> Result<Variant, &'static str> {
    Variant::from_name(name).ok_or("no variant has that name")
}

fn share(text: &str) -> Result<(usize, usize), &'static str> {
    let numbers = text.split_once('/').and_then(|(i, n)| i.parse::<u16>().ok().zip(n.parse::<u16>().ok()));
    let share = numbers.filter(|&(i, n)| (1..=n).contains(&i));
    share.map(|(i, n)| (i.into(), n.into())).ok_or("a share is I/N, with I from 1 to N, such as 2/4")
}

impl Arguments {
    pub(crate) fn options(&self) -> Vec<Options> {
        self.options.concat()
    }

    /// Returns which launches to time in addition to the planner's choice.
    pub(crate) const fn variants(&self) -> Option<Variants> {
        if self.all_variants {
            Some(Variants::All)
        } else if self.serving_variants {
            Some(Variants::Serving)
        } else {
            None
        }
    }

    pub(crate) fn caps(&self) -> ClusterCaps {
        let Self { max_cluster_width, max_resident_chunks, streaming, .. } = *self;
        let unrestricted = if self.portable { ClusterCaps::PORTABLE } else { ClusterCaps::NONE };
        let read_once_max_k = self.read_once_max_k.unwrap_or(unrestricted.read_once_max_k);
        let streaming = streaming.caps();
        ClusterCaps { max_cluster_width, max_resident_chunks, streaming, read_once_max_k, ..unrestricted }
    }

    /// Returns the rounds to measure, in order.
    pub(crate) fn rounds(&self) -> Box<dyn Iterator<Item = Round> + '_> {
        if self.set.contains(&Set::Columns) {
            return Box::new(self.shapes().into_iter().filter_map(|shape| self.column_round(shape)));
        }
        if self.fit.is_none() {
            let round = |&lengths| Round { settings: self.settings(lengths), shapes: self.shapes() };
            return Box::new(self.lengths.iter().map(round));
        }
        let plain = self.settings(Lengths::Full)[0];
        let fixed_calls = match self.fit_only {
            Some(calls) => vec![calls],
            None if self.names_shapes() => vec![FixedCalls::Plain, FixedCalls::Options],
            None => return Box::new(self.random_calls.rounds(plain)),
        };
        let of_shape = |shape| fixed_calls.iter().flat_map(move |&calls| fixed_rounds(calls, plain, shape));
        Box::new(Vec::from_iter(self.shapes().into_iter().flat_map(of_shape)).into_iter())
    }

    /// Returns the round for a shape of [`Set::Columns`].
    fn column_round(&self, shape: Shape) -> Option<Round> {
        let ColumnCall { inner, has_mask, .. } = ColumnCall::for_shape(shape)?;
        let mut settings = self.settings(Lengths::Full);
        for setting in &mut settings {
            setting.inner = inner;
            if has_mask {
                setting.options = setting.options.with(Extra::Mask);
            }
        }
        Some(Round { settings, shapes: vec![shape] })
    }

    /// Returns whether `--set columns` is combined with an argument that its calls cannot follow.
    pub(crate) fn conflicts_with_column_set(&self) -> bool {
        let has_other_shapes = self.set.len() > 1 || !self.shapes.is_empty();
        let has_other_layout = self.inner.get() > 1 || self.lengths != [Lengths::Full];
        let needs_rows =
            !self.job.is_empty() || self.fit.is_some() || self.tune.is_some() || self.peers.is_some();
        self.set.contains(&Set::Columns) && (has_other_shapes || has_other_layout || needs_rows)
    }

    /// Returns the seed that chooses or orders the calls of `--fit`, or `None` if the arguments name the
    /// shapes.
    pub(crate) fn seed(&self) -> Option<u64> {
        (!self.names_shapes()).then_some(self.random_calls.seed)
    }

    /// Returns the extra arguments that a new process needs to continue this run after `elapsed`.
    pub(crate) fn resume_arguments(&self, elapsed: Duration) -> impl Iterator<Item = String> {
        self.fit.iter().flat_map(move |_| self.random_calls.resume_arguments(elapsed))
    }

    pub(crate) fn launch_time_limit(&self) -> Option<Duration> {
        // The emulated driver takes minutes for some launches.
        let may_be_emulated = self.check || self.host_clock;
        self.hang_after.or((!may_be_emulated).then_some(10)).map(Duration::from_secs)
    }

    const fn names_shapes(&self) -> bool {
        !self.shapes.is_empty() || !self.set.is_empty()
    }

    /// Returns every combination of the requested options, outputs, backends and contracts. There is at least
    /// one.
    pub(crate) fn settings(&self, lengths: Lengths) -> Vec<Setting> {
        let mut settings = Vec::new();
        for (options, &outputs) in
            self.options().into_iter().flat_map(|options| iter::repeat(options).zip(&self.outputs))
        {
            for &backend in &self.backend {
                settings.extend(self.contract.iter().map(|&contract| Setting {
                    contract,
                    backend,
                    caps: self.caps(),
                    outputs,
                    options,
                    lengths,
                    element_stride: self.element_stride.get(),
                    inner: self.inner.get(),
                    dependent_launches: self.dependent_launches,
                    is_clocked: self.stage_clock,
                    checks_only: self.check,
                    loads_only: self.warm.is_some(),
                    by_host_clock: self.host_clock,
                    is_brief: false,
                    has_one_input: self.tune.is_some(),
                    variant: None,
                }));
            }
        }
        settings
    }

    pub(crate) fn shapes(&self) -> Vec<Shape> {
        let default = match self.lengths[..] {
            [Lengths::Full] if self.peers.is_some() => Set::Quick,
            [Lengths::Full] => Set::Peers,
            _ => Set::Ragged,
        };
        let mut shapes = self.shapes.clone();
        if let Some(calls) = self.fit_only.filter(|_| !self.names_shapes()) {
            shapes = calls.shapes(self.random_calls.seed);
        } else if shapes.is_empty() {
            let sets = if self.set.is_empty() { &[default][..] } else { &self.set };
            for shape in sets.iter().flat_map(|set| set.shapes()) {
                shapes.extend(Some(shape).filter(|shape| !shapes.contains(shape)));
            }
        }
        for shape in &mut shapes {
            shape.dtype = self.dtype.unwrap_or(shape.dtype);
        }
        if let Some((i, n)) = self.warm {
            // Similar shapes use the same kernels, which only one process should compile.
            shapes.sort_by_key(|shape| (shape.dtype.name(), shape.length, shape.segments, shape.k));
            shapes = shapes[(i - 1) * shapes.len() / n..i * shapes.len() / n].to_vec();
        }
        shapes
    }

    pub(crate) fn shapes_of(&self, job: Job) -> Vec<Shape> {
        let shapes = if self.names_shapes() { self.shapes() } else { job.shapes() };
        shapes.into_iter().map(|shape| Shape { dtype: self.dtype.unwrap_or(shape.dtype), ..shape }).collect()
    }

    pub(crate) fn distributions(&self) -> Result<Vec<Distribution>, String> {
        let mut all = Vec::new();
        for name in &self.distribution {
            let before = all.len();
            all.extend(Distribution::ALL.into_iter().filter(|one| name == "all" || name == one.name()));
            if all.len() == before {
                return Err(format!("there is no distribution `{name}`"));
            }
        }
        Ok(all)
    }
}
