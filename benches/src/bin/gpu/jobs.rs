//! Times the *jobs*, which are the functions built on selection: sampling, filtering, routing and merging.
//! Each result is checked against the CPU engine.

use super::arguments::Arguments;
use super::check::Wrong;
use super::input::rotations;
use super::measure;
use super::progress::Progress;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaSlice, DeviceRepr};
use cluster_topk::half::{bf16, f16};
use cluster_topk::merging::{Accumulator, Lists, merge};
use cluster_topk::prelude::*;
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::sampling::{Among, Draw, filter_logits, log_softmax_topk, sample};
use cluster_topk::{Direction, Gpu, Logit};
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::shape::{Dtype, Shape};
use std::error::Error;
use std::time::Instant;

const TEMPERATURE: f32 = 0.8;
const TOP_P: f32 = 0.95;

/// A function to time instead of a plain selection.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Job {
    /// Sampling with a temperature, top-k and top-p. A k equal to the length turns top-k off.
    Sample,
    /// Sampling with only a temperature. It ignores k.
    SampleUnfiltered,
    /// Sampling as the SGLang adapter calls it: a k for each row, and a top-p over the whole vocabulary.
    SampleJoint,
    /// `sample-unfiltered` that also returns the token's log-probability over the whole vocabulary.
    SampleScored,
    /// `sample-unfiltered` with one list of ids for all rows, as for a draft model's vocabulary.
    SampleIds,
    /// Sampling as the vLLM adapter calls it: a k for each row, and a top-p that is applied after top-k.
    SampleKs,
    /// The k best log-probabilities of rows of logits.
    LogSoftmaxTopk,
    /// `filter_logits`, which writes −∞ for the tokens that `sample` would remove.
    Filter,
    /// Routing with a sigmoid, where the length is the number of experts. With 256 or more experts, each
    /// token uses the best 4 of 8 groups.
    Route,
    /// Routing with a softmax, without groups or bias.
    RouteSoftmax,
    /// Merging length / k lists of k items for each query, with an id offset for each list.
    Merge,
    /// Adding a chunk of the given length, with ids, to an `Accumulator`.
    Accumulate,
}

impl Job {
    /// Returns the job's default shapes.
    pub(crate) fn shapes(self) -> Vec<Shape> {
        const ALL: usize = 151_936;
        let (dtype, shapes): (_, &[_]) = match self {
            Self::Sample => (
                Dtype::F32,
                &[
                    (1, ALL, 50),
                    (32, ALL, 50),
                    (256, ALL, 50),
                    (32, ALL, 4096),
                    (1, ALL, ALL),
                    (32, ALL, ALL),
                    (256, ALL, ALL),
                ],
            ),
            Self::SampleJoint => (Dtype::F32, &[(1, ALL, 50), (32, ALL, 50), (256, ALL, 50)]),
            Self::SampleKs | Self::LogSoftmaxTopk => {
                (Dtype::F32, &[(1, ALL, 20), (32, ALL, 20), (256, ALL, 20)])
            }
            Self::SampleUnfiltered | Self::SampleScored | Self::SampleIds | Self::Filter => {
                (Dtype::F32, &[(1, ALL, ALL), (32, ALL, ALL), (256, ALL, ALL)])
            }
            Self::Route => {
                (Dtype::F32, &[(1, 256, 8), (256, 256, 8), (65_536, 256, 8), (1, 128, 8), (65_536, 128, 8)])
            }
            Self::RouteSoftmax => (Dtype::Bf16, &[(1, 128, 8), (65_536, 128, 8)]),
            Self::Merge => (Dtype::F32, &[(1, 800, 100), (1024, 800, 100), (64, 65_536, 2048)]),
            Self::Accumulate => (Dtype::F32, &[(1, 1 << 20, 100), (1024, 16_384, 100), (64, 131_072, 2048)]),
        };
        shapes.iter().map(|&(segments, length, k)| Shape { dtype, segments, length, k }).collect()
    }

    /// Returns the job's name on the command line, which also follows `ours-` in the name of a result row.
    pub(crate) fn name(self) -> String {
        clap::ValueEnum::to_possible_value(&self).map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// A job to be timed on one shape.
pub(crate) struct Timed<'a> {
    pub(crate) gpu: &'a Gpu,
    pub(crate) arguments: &'a Arguments,
    pub(crate) job: Job,
    pub(crate) distribution: Distribution,
    pub(crate) shape: Shape,
}

/// What is done with a call.
#[derive(Clone, Copy)]
enum Action {
    Prepare,
    Run,
    Capture,
}

/// Does an [`Action`].
macro_rules! perform {
    ($call:expr, $env:expr, $action:expr) => {{
        let call = $call;
        match $action {
            Action::Prepare => cluster_topk::Job::prepare(&call, $env),
            Action::Run => call.run($env),
            // SAFETY: `Timed::graph` drops the graph before it returns, and all work is on one stream.
            Action::Capture => unsafe { call.capture($env) },
        }
    }};
}

impl Timed<'_> {
    /// Checks and times the job, and prints its row.
    pub(crate) fn measure(&self, progress: &mut Progress) {
        let case = &format!("ours-{},{},{}", self.job.name(), self.shape, self.distribution.name());
        // A job has no plan that would name its kernels.
        let kernels = format!("{} for {}", self.job.name(), self.shape.dtype.name());
        progress.call(case, |progress| if progress.may_run(&kernels) { self.of_any_keys() } else { Ok(()) });
    }

    fn of_any_keys(&self) -> Result<(), Box<dyn Error>> {
        match self.shape.dtype {
            Dtype::F32 => self.of::<f32>(),
            Dtype::F16 => self.of::<f16>(),
            Dtype::Bf16 => self.of::<bf16>(),
            _ => Err("jobs are timed for f32, f16 and bf16".into()),
        }
    }

    fn of<K: Logit + BenchKey + DeviceRepr>(&self) -> Result<(), Box<dyn Error>> {
        let keys: Vec<K> = self.distribution.keys(self.shape.segments, self.shape.length);
        let bytes = size_of_val(&keys[..]);
        let count =
            if self.arguments.check || self.arguments.host_clock { 2 } else { rotations(bytes, bytes) };
        let copies =
            (0..count).map(|_| self.gpu.stream().clone_htod(&keys)).collect::<Result<Vec<_>, _>>()?;
        let env = &Env::gpu(self.gpu.clone());
        let (is_right, time) = match self.job {
            Job::Sample | Job::SampleUnfiltered | Job::SampleScored | Job::SampleIds => {
                self.sample(env, &keys, &copies)?
            }
            Job::SampleJoint => self.sample_with_ks(env, &keys, &copies, Among::Vocabulary)?,
            Job::SampleKs => self.sample_with_ks(env, &keys, &copies, Among::Survivors)?,
            Job::LogSoftmaxTopk => self.log_softmax_topk(env, &keys, &copies)?,
            Job::Filter => self.filter(env, &keys, &copies)?,
            Job::Route | Job::RouteSoftmax => self.route(env, &keys, &copies)?,
            Job::Merge => self.merge(env, &keys, &copies)?,
            Job::Accumulate => self.accumulate(env, &keys, &copies)?,
        };
        let Shape { dtype, segments, length, k } = self.shape;
        let name = format!("ours-{}", self.job.name());
        match time {
            _ if !is_right => return Err(Wrong("it differs from the CPU engine's result".into()).into()),
            Some(time) => measure::row(&name, dtype.name(), [segments, length, k], self.distribution, time),
            None => println!("# checked {name} {}", self.shape),
        }
        Ok(())
    }

    /// Loads the kernels of `call`, runs it once, and launches a graph of a call for each copy. Returns the
    /// microseconds of a call, unless only results are checked.
    fn graph<K>(
        &self,
        copies: &[CudaSlice<K>],
        mut call: impl FnMut(&CudaSlice<K>, Action) -> Result<(), cluster_topk::Error>,
    ) -> Result<Option<f64>, Box<dyn Error>> {
        let stream = self.gpu.stream();
        call(&copies[0], Action::Prepare)?;
        self.arguments.orders.start_clock();
        call(&copies[0], Action::Run)?;
        stream.begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_RELAXED)?;
        let captured = copies.iter().try_for_each(|copy| call(copy, Action::Capture));
        // Also after an error, or the stream would refuse all later shapes.
        let graph = stream.end_capture(CUgraphInstantiate_flags(0));
        captured?;
        let graph = graph?.ok_or("the capture gave no graph")?;
        let start = Instant::now();
        graph.launch()?;
        stream.synchronize()?;
        if self.arguments.host_clock {
            return Ok(Some(start.elapsed().as_secs_f64() * 1e6));
        }
        Ok((!self.arguments.check)
            .then(|| measure::time_of(&graph, stream, copies.len(), measure::Repeats::DEFAULT))
            .transpose()?)
    }

    fn sample<K: Logit + DeviceRepr>(&self, env: &Env<Gpu>, keys: &[K], copies: &[CudaSlice<K>]) -> Outcome {
        let (Shape { segments: rows, length, k, .. }, stream) = (self.shape, self.gpu.stream());
        let (k, top_p) = if matches!(self.job, Job::Sample) { (k, TOP_P) } else { (length, 1.0) };
        macro_rules! call {
            ($logits:expr, $seeds:expr, $ids:expr, $out:expr) => {{
                let draw = Draw { seed: DeferredSequence::new($seeds), position: 0 };
                let call = sample(Segments::rows($logits, rows, length), k, draw, &mut $out.0)
                    .temperature(TEMPERATURE)
                    .top_p(top_p);
                match self.job {
                    Job::SampleScored => call.log_probabilities(Among::Vocabulary, &mut $out.1),
                    Job::SampleIds => call.ids($ids),
                    _ => call,
                }
            }};
        }
        let (seeds, ids) = (Vec::from_iter(0..rows as u64), Vec::from_iter((0..length as i64).rev()));
        let mut drawn = (vec![-1; rows], vec![0.0; rows]);
        let (seeds_in, ids_in) = (stream.clone_htod(&seeds)?, stream.clone_htod(&ids)?);
        let mut out = (stream.clone_htod(&drawn.0)?, stream.clone_htod(&drawn.1)?);
        call!(keys, &seeds, &ids, drawn).run(&Env::cpu())?;
        let mut workspace =
            stream.alloc_zeros(call!(&copies[0], &seeds_in, &ids_in, out).workspace_bytes(env)?.max(1))?;
        let time = self.graph(copies, |logits, action| {
            perform!(call!(logits, &seeds_in, &ids_in, out).workspace(&mut workspace), env, action)
        })?;
        Ok((stream.clone_dtoh(&out.0)? == drawn.0 && are_close(&stream.clone_dtoh(&out.1)?, &drawn.1), time))
    }

    fn sample_with_ks<K: Logit + DeviceRepr>(
        &self,
        env: &Env<Gpu>,
        keys: &[K],
        copies: &[CudaSlice<K>],
        among: Among,
    ) -> Outcome {
        let (Shape { segments: rows, length, k, .. }, stream) = (self.shape, self.gpu.stream());
        // As the adapter rounds it up.
        let bound = [64, 1024].into_iter().find(|bound| (k..=length).contains(bound)).unwrap_or(length);
        macro_rules! call {
            ($logits:expr, $ks:expr, $top_ps:expr, $seeds:expr, $tokens:expr) => {{
                let draw = Draw { seed: DeferredSequence::new($seeds), position: 0 };
                let ks = DeferredSequence::new($ks).bounds(1..=bound);
                sample(Segments::rows($logits, rows, length), ks, draw, $tokens)
                    .temperature(TEMPERATURE)
                    .top_p(DeferredSequence::new($top_ps))
                    .top_p_among(among)
            }};
        }
        let (ks, top_ps) = (vec![k as i32; rows], vec![TOP_P; rows]);
        let (seeds, mut tokens) = (Vec::from_iter(0..rows as u64), vec![-1; rows]);
        let (ks_in, top_ps_in) = (stream.clone_htod(&ks)?, stream.clone_htod(&top_ps)?);
        let (seeds_in, mut out) = (stream.clone_htod(&seeds)?, stream.clone_htod(&tokens)?);
        call!(keys, &ks, &top_ps, &seeds, &mut tokens).run(&Env::cpu())?;
        let bytes = call!(&copies[0], &ks_in, &top_ps_in, &seeds_in, &mut out).workspace_bytes(env)?;
        let mut workspace = stream.alloc_zeros(bytes.max(1))?;
        let time = self.graph(copies, |logits, action| {
            perform!(
                call!(logits, &ks_in, &top_ps_in, &seeds_in, &mut out).workspace(&mut workspace),
                env,
                action
            )
        })?;
        Ok((stream.clone_dtoh(&out)? == tokens, time))
    }

    fn log_softmax_topk<K: Logit + DeviceRepr>(
        &self,
        env: &Env<Gpu>,
        keys: &[K],
        copies: &[CudaSlice<K>],
    ) -> Outcome {
        let (Shape { segments: rows, length, k, .. }, stream) = (self.shape, self.gpu.stream());
        macro_rules! call {
            ($logits:expr, $out:expr) => {
                log_softmax_topk(Segments::rows($logits, rows, length), k, &mut $out.0, &mut $out.1)
            };
        }
        let mut best = (vec![0.0; rows * k], vec![-1i64; rows * k]);
        let mut out = (stream.clone_htod(&best.0)?, stream.clone_htod(&best.1)?);
        call!(keys, best).run(&Env::cpu())?;
        let mut workspace = stream.alloc_zeros(call!(&copies[0], out).workspace_bytes(env)?.max(1))?;
        let time = self.graph(copies, |logits, action| {
            perform!(call!(logits, out).workspace(&mut workspace), env, action)
        })?;
        Ok((are_close(&stream.clone_dtoh(&out.0)?, &best.0) && stream.clone_dtoh(&out.1)? == best.1, time))
    }

    fn filter<K: Logit + DeviceRepr>(&self, env: &Env<Gpu>, keys: &[K], copies: &[CudaSlice<K>]) -> Outcome {
        let (Shape { segments: rows, length, k, .. }, stream) = (self.shape, self.gpu.stream());
        macro_rules! call {
            ($logits:expr, $kept:expr) => {
                filter_logits(Segments::rows($logits, rows, length), k, $kept)
                    .temperature(TEMPERATURE)
                    .top_p(TOP_P)
            };
        }
        let mut kept = vec![K::zeroed(); keys.len()];
        let mut out = stream.clone_htod(&kept)?;
        call!(keys, &mut kept).run(&Env::cpu())?;
        let time = self.graph(copies, |logits, action| perform!(call!(logits, &mut out), env, action))?;
        let found = stream.clone_dtoh(&out)?;
        Ok((bytemuck::cast_slice::<K, u8>(&found) == bytemuck::cast_slice::<K, u8>(&kept), time))
    }

    fn route<K: Logit + DeviceRepr>(&self, env: &Env<Gpu>, keys: &[K], copies: &[CudaSlice<K>]) -> Outcome {
        let (Shape { segments: tokens, length, k, .. }, stream) = (self.shape, self.gpu.stream());
        let is_softmax = matches!(self.job, Job::RouteSoftmax);
        let (groups, best_groups) = if length >= 256 && !is_softmax { (8, 4) } else { (1, 1) };
        let activation = if is_softmax { Activation::Softmax } else { Activation::Sigmoid };
        let router = GroupedRouter { experts: length, groups, best_groups, k };
        macro_rules! call {
            ($logits:expr, $bias:expr, $out:expr) => {{
                let routing = router.route_logits($logits, tokens, activation, &mut $out.0, &mut $out.1);
                if is_softmax { routing.weight_sum(1.0) } else { routing.bias($bias).weight_sum(2.5) }
            }};
        }
        let bias = Vec::from_iter((0..length).map(|expert| (expert % 7) as f32 / 100.0));
        let mut routed = (vec![-1; tokens * k], vec![0.0; tokens * k]);
        let (bias_in, mut out) =
            (stream.clone_htod(&bias)?, (stream.clone_htod(&routed.0)?, stream.clone_htod(&routed.1)?));
        call!(keys, &bias, routed).run(&Env::cpu())?;
        let time =
            self.graph(copies, |logits, action| perform!(call!(logits, &bias_in, out), env, action))?;
        Ok(((stream.clone_dtoh(&out.0)?, stream.clone_dtoh(&out.1)?) == routed, time))
    }

    fn merge<K: Logit + DeviceRepr>(&self, env: &Env<Gpu>, keys: &[K], copies: &[CudaSlice<K>]) -> Outcome {
        let (Shape { segments: queries, length, k, .. }, stream) = (self.shape, self.gpu.stream());
        let parts = length / k.max(1);
        macro_rules! call {
            ($keys:expr, $indices:expr, $firsts:expr, $out:expr) => {{
                let lists = Lists::new($keys, $indices, [parts, queries, k])
                    .id_offsets(DeferredSequence::new($firsts));
                merge(Direction::Smallest, lists, k, &mut $out.0, &mut $out.1)
            }};
        }
        let indices = Vec::from_iter((0..keys.len()).map(|at| (at % length) as u32));
        let firsts = Vec::from_iter((0..=parts as i64).map(|part| part << 32));
        let mut best = (vec![K::zeroed(); queries * k], vec![-1; queries * k]);
        let (indices_in, firsts_in) = (stream.clone_htod(&indices)?, stream.clone_htod(&firsts)?);
        let mut out = (stream.clone_htod(&best.0)?, stream.clone_htod(&best.1)?);
        call!(keys, &indices, &firsts, best).run(&Env::cpu())?;
        let mut workspace =
            stream.alloc_zeros(call!(&copies[0], &indices_in, &firsts_in, out).workspace_bytes(env)?)?;
        let time = self.graph(copies, |keys, action| {
            perform!(call!(keys, &indices_in, &firsts_in, out).workspace(&mut workspace), env, action)
        })?;
        Ok((stream.clone_dtoh(&out.1)? == best.1, time))
    }

    /// Each launch of the graph begins anew, and adds all copies.
    fn accumulate<K: Logit + DeviceRepr>(
        &self,
        env: &Env<Gpu>,
        keys: &[K],
        copies: &[CudaSlice<K>],
    ) -> Outcome {
        let (Shape { segments: queries, length, k, .. }, stream) = (self.shape, self.gpu.stream());
        let ids = Vec::from_iter((0..length as i64).map(|column| column << 20));
        let mut best = (vec![K::zeroed(); queries * k], vec![-1; queries * k]);
        let (ids_in, mut out) =
            (stream.clone_htod(&ids)?, (stream.clone_htod(&best.0)?, stream.clone_htod(&best.1)?));
        let mut on_cpu = Accumulator::new(Direction::Smallest, [queries, k], &mut best.0, &mut best.1);
        copies
            .iter()
            .try_for_each(|_| on_cpu.add(Segments::rows(keys, queries, length)).ids(&ids).run(&Env::cpu()))?;

        let mut first = Accumulator::new(Direction::Smallest, [queries, k], &mut out.0, &mut out.1);
        let adding = first.add(Segments::rows(&copies[0], queries, length)).ids(&ids_in);
        let mut workspace = stream.alloc_zeros(adding.workspace_bytes(env)?)?;
        let time = self.graph(copies, |keys, action| {
            let new = Accumulator::new(Direction::Smallest, [queries, k], &mut out.0, &mut out.1);
            let mut best = if std::ptr::eq(keys, &copies[0]) { new } else { new.resume(0) };
            perform!(
                best.add(Segments::rows(keys, queries, length)).ids(&ids_in).workspace(&mut workspace),
                env,
                action
            )
        })?;
        Ok((stream.clone_dtoh(&out.1)? == best.1, time))
    }
}

/// Whether two engines agree on log-probabilities, whose last bit may differ.
fn are_close(found: &[f32], expected: &[f32]) -> bool {
    found
        .iter()
        .zip(expected)
        .all(|(found, expected)| (expected.next_down()..=expected.next_up()).contains(found))
}

/// Whether the result is right, and the microseconds of a call.
type Outcome = Result<(bool, Option<f64>), Box<dyn Error>>;
