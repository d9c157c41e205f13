//! [`Input`], which holds the buffers for one shape and makes the calls that use them.

use super::Setting;
use super::check::{Reference, Written, no_key};
use super::extras::{self, BothWidths, Extras, NO_INDEX, in_width};
use cluster_topk::args::{Argument, SizeArg};
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaGraph, CudaSlice, DeviceRepr, DriverError, ValidAsZeroBits};
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::plan::Plan;
use cluster_topk::prelude::*;
use cluster_topk::tuning::Report;
use cluster_topk::{Gpu, Key};
use cluster_topk_abi::plan::Variant;
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::contract::Outputs;
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::lengths::Lengths;
use cluster_topk_benches::options::{Extra, Options};
use cluster_topk_benches::shape::Shape;
use rayon::prelude::*;
use std::borrow::Cow;
use std::error::Error;
use std::iter;
use std::time::{Duration, Instant};

/// The maximum duration of the graph of a [brief](Setting::is_brief) setting, unless one call takes longer.
/// Some launches take a thousand times as long as the best one, and would use up the run's time. A shorter
/// graph reads fewer copies of the keys, which may then stay in the L2 cache, but such a slow launch gains
/// nothing from that.
const BRIEF_GRAPH: Duration = Duration::from_millis(2);

/// The buffers for one shape. All settings with the same lengths, element stride and inner size can share
/// them.
pub(crate) struct Input<K> {
    pub(crate) shape: Shape,
    pub(crate) distribution: Distribution,
    /// The keys in host memory.
    host: Vec<K>,
    /// Copies of the keys in device memory. Consecutive calls rotate through them, to defeat the L2 cache.
    copies: Vec<CudaSlice<K>>,
    /// The lengths of each copy's segments, unless all are full.
    lengths: Vec<BothWidths>,
    keys: CudaSlice<K>,
    indices: BothWidths,
    extras: Extras<K>,
    workspace: Option<CudaSlice<u8>>,
    /// The reference result of the last check, kept because many settings have the same one.
    reference: Option<Reference<K>>,
}

/// Evaluates `$body` with `$rows` bound to the segments of a copy. Their type depends on where the lengths
/// are.
macro_rules! with_rows {
    ($input:expr, $setting:expr, $rotation:expr, $starts:expr, |$rows:ident| $body:expr) => {{
        let (keys, shape, stride) = (&$input.copies[$rotation], $input.shape, $setting.element_stride);
        match $input.lengths.get($rotation) {
            None => {
                let array = [shape.segments / $setting.inner, shape.length, $setting.inner];
                let $rows = Segments::axis(keys, array).element_stride(stride);
                $body
            }
            Some(lengths) => {
                let bound = $setting.lengths.bound(shape);
                let (options, starts) = ($setting.options, $starts);
                let size =
                    in_width!(options, |lengths| DeferredSequence::new(lengths).bounds(0..=bound).lower());
                let mut $rows = rows(keys, shape, size, stride);
                if options.has(Extra::Starts) {
                    $rows = in_width!(options, |starts| $rows.starts(starts));
                    $rows = in_width!(options, |lengths| $rows.ends(lengths));
                }
                $body
            }
        }
    }};
}

/// Evaluates `$body` with `$request` bound to the whole request of a setting, on a copy. Its type depends on
/// the outputs, too.
macro_rules! with_request {
    ($input:expr, $setting:expr, $rotation:expr, |$request:ident| $body:expr) => {{
        let (shape, options) = ($input.shape, $setting.options);
        let Extras { mask, offsets, pages, row_map, starts, kth, better } = &mut $input.extras;
        let (keys, indices, fills) = (&mut $input.keys, &mut $input.indices, options.has(Extra::Fill));
        macro_rules! complete {
            ($begun:expr) => {{
                let request = extras::with_options($begun, (options, shape), &*mask, kth, better);
                let $request = match &mut $input.workspace {
                    Some(workspace) => request.workspace(workspace),
                    None => request,
                };
                $body
            }};
        }
        macro_rules! with_indices {
            ($rows:expr, $indices:expr) => {
                if $setting.outputs == Outputs::Pairs {
                    let plain = max_keys_and_indices($rows, shape.k, keys, $indices);
                    let plain = extras::with_index_map(plain, (options, shape), offsets, pages, row_map);
                    complete!(if fills { plain.fill_with(no_key(), NO_INDEX.into()) } else { plain })
                } else {
                    let plain = max_indices($rows, shape.k, $indices);
                    let plain = extras::with_index_map(plain, (options, shape), offsets, pages, row_map);
                    complete!(if fills { plain.fill_with(NO_INDEX.into()) } else { plain })
                }
            };
        }
        with_rows!($input, $setting, $rotation, &*starts, |rows| {
            if $setting.outputs == Outputs::Keys {
                let plain = max_keys(rows, shape.k, keys);
                complete!(if fills { plain.fill_with(no_key()) } else { plain })
            } else if options.has(Extra::WideIndices) {
                with_indices!(rows, &mut indices.wide)
            } else {
                with_indices!(rows, &mut indices.narrow)
            }
        })
    }};
}

impl<K: BenchKey + DeviceRepr + ValidAsZeroBits> Input<K> {
    /// Allocates the buffers. If the setting only loads kernels, no keys are generated.
    pub(crate) fn new(
        gpu: &Gpu,
        distribution: Distribution,
        shape: Shape,
        (setting, options): (Setting, &[Options]),
    ) -> Result<Self, DriverError> {
        let stream = gpu.stream();
        let (host, copies) = if setting.loads_only {
            (Vec::new(), vec![stream.alloc_zeros(shape.segments * shape.length * setting.element_stride)?])
        } else {
            Self::drawn(gpu, distribution, shape, setting)?
        };
        let with_lengths = if setting.lengths == Lengths::Full { 0 } else { copies.len() };
        let lengths = (0..with_lengths).map(|i| {
            let lengths = lengths_of(i, shape, setting).into_iter().map(|length| length as i32);
            BothWidths::new(stream, lengths, (options, Extra::WideLengths))
        });
        let zeros = iter::repeat_n(0, shape.segments * shape.k);
        Ok(Self {
            shape,
            distribution,
            copies,
            lengths: lengths.collect::<Result<_, _>>()?,
            keys: stream.alloc_zeros::<K>(shape.segments * shape.k)?,
            indices: BothWidths::new(stream, zeros, (options, Extra::WideIndices))?,
            extras: Extras::new(stream, shape, setting.lengths, options)?,
            reference: None,
            workspace: None,
            host,
        })
    }

    /// Draws the keys, and copies them to the GPU.
    fn drawn(
        gpu: &Gpu,
        distribution: Distribution,
        shape: Shape,
        setting: Setting,
    ) -> Result<(Vec<K>, Vec<CudaSlice<K>>), DriverError> {
        let stream = gpu.stream();
        let mut host = vec![K::zeroed(); shape.segments * shape.length];
        let segments = host.par_chunks_mut(shape.length.max(1)).enumerate();
        segments.for_each(|(i, keys)| keys.copy_from_slice(&distribution.segment(i as u64, shape.length)));
        let side_by_side = transposed(&host, [setting.inner, shape.length]);
        let laid_out = apart(&side_by_side, setting.element_stride);
        let keys_read: usize = lengths_of(0, shape, setting).iter().map(|&length| length as usize).sum();
        let read = keys_read * setting.element_stride * size_of::<K>();
        // A check does not depend on what the cache holds.
        let rotations = if setting.has_one_input {
            1
        } else if setting.checks_only || setting.by_host_clock {
            2
        } else {
            rotations(read, size_of_val(&laid_out[..]))
        };
        let mut copies = vec![stream.clone_htod(&laid_out[..])?];
        while copies.len() < rotations {
            copies.push(stream.clone_dtod(&copies[0])?);
        }
        Ok((host, copies))
    }

    /// Allocates the workspace for a setting, and plans its call.
    pub(crate) fn plan(&mut self, gpu: &Gpu, setting: Setting) -> Result<Plan, Box<dyn Error>> {
        if !self.shape.segments.is_multiple_of(setting.inner) {
            return Err("the inner size must divide the number of segments".into());
        }
        let env = &setting.env(gpu)?;
        self.workspace = None;
        let bytes = with_request!(self, setting, 0, |request| request.workspace_bytes(env)?);
        self.workspace = (bytes > 0).then(|| gpu.stream().alloc_zeros::<u8>(bytes)).transpose()?;
        Ok(with_request!(self, setting, 0, |request| request.plan(env)?))
    }

    /// Returns the launches that the tuner would try for `setting`, with the planner's choice first.
    pub(crate) fn variants(
        &mut self,
        gpu: &Gpu,
        setting: Setting,
    ) -> Result<Vec<Variant>, cluster_topk::Error> {
        let env = &setting.env(gpu)?;
        with_request!(self, setting, 0, |request| request.variants(env))
    }

    /// Returns all launches that support `setting`, including those that the tuner skips.
    pub(crate) fn every_variant(
        &mut self,
        gpu: &Gpu,
        setting: Setting,
    ) -> Result<Vec<Variant>, cluster_topk::Error> {
        let env = &setting.env(gpu)?;
        with_request!(self, setting, 0, |request| request.all_variants(env))
    }

    pub(crate) fn tune(
        &mut self,
        gpu: &Gpu,
        setting: Setting,
        limit: Duration,
    ) -> Result<Report, cluster_topk::Error> {
        let env = &setting.env(gpu)?;
        self.workspace = None;
        with_request!(self, setting, 0, |request| request.tune_within(env, limit))
    }

    /// Loads the kernels of the call that was [planned](Self::plan) last.
    pub(crate) fn prepare(&mut self, gpu: &Gpu, setting: Setting) -> Result<(), cluster_topk::Error> {
        let env = &setting.env(gpu)?;
        with_request!(self, setting, 0, |request| request.prepare(env))
    }

    /// Runs the most recently [prepared](Self::prepare) call and checks its result. Then captures a graph
    /// with one call per copy of the keys, or with fewer calls if the setting is brief and the call is slow.
    /// Returns the graph and its number of calls.
    ///
    /// # Safety
    ///
    /// The graph must not be launched after the next call of [`plan`](Self::plan) or [`tune`](Self::tune),
    /// which free the workspace, or after `self` or `gpu` is dropped.
    pub(crate) unsafe fn checked_graph(
        &mut self,
        gpu: &Gpu,
        setting: Setting,
    ) -> Result<(CudaGraph, usize), Box<dyn Error>> {
        let (env, stream) = (&setting.env(gpu)?, gpu.stream());
        // The result of the setting before must not pass for this one's.
        stream.memset_zeros(&mut self.keys)?;
        stream.memset_zeros(&mut self.indices.narrow)?;
        stream.memset_zeros(&mut self.indices.wide)?;
        stream.memset_zeros(&mut self.extras.kth)?;
        stream.memset_zeros(&mut self.extras.better)?;
        stream.synchronize()?;
        let started = Instant::now();
        with_request!(self, setting, 0, |request| request.run(env)?);
        stream.synchronize()?;
        let most_calls = if setting.is_brief {
            BRIEF_GRAPH.div_duration_f64(started.elapsed()) as usize
        } else {
            usize::MAX
        };
        let calls = most_calls.clamp(1, self.copies.len());
        let indices = if setting.options.has(Extra::WideIndices) {
            stream.clone_dtoh(&self.indices.wide)?
        } else {
            let narrow = stream.clone_dtoh(&self.indices.narrow)?;
            stream.synchronize()?;
            narrow.into_iter().map(i64::from).collect()
        };
        let mut found = Written {
            keys: stream.clone_dtoh(&self.keys)?,
            indices,
            kth: stream.clone_dtoh(&self.extras.kth)?,
            better: stream.clone_dtoh(&self.extras.better)?,
        };
        stream.synchronize()?;
        found.keys = transposed(&found.keys, [self.shape.k, setting.inner]).into_owned();
        found.indices = transposed(&found.indices, [self.shape.k, setting.inner]).into_owned();
        let reference = match self.reference.take().filter(|reference| reference.applies_to(setting)) {
            Some(reference) => reference,
            None => Reference::new(&self.host, self.shape, lengths_of(0, self.shape, setting), setting)?,
        };
        self.reference.insert(reference).check(&self.host, setting, &found)?;

        stream.begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_RELAXED)?;
        let captured = (0..calls).try_for_each(|rotation| {
            with_request!(self, setting, rotation, |request| {
                // SAFETY: the caller guarantees that the engine and the buffers outlive the graph's launches,
                // and all work is on one stream.
                unsafe { request.capture(env) }
            })
        });
        // Also after an error, or the stream would refuse all later shapes.
        let graph = stream.end_capture(CUgraphInstantiate_flags(0));
        captured?;
        Ok((graph?.ok_or("the capture gave no graph")?, calls))
    }
}

/// Returns how many copies of the keys to rotate through, if a call reads `read` bytes of a copy that
/// occupies `bytes`.
///
/// The aim is to read 512 MiB in total, with 2 to 32 copies. So inputs below about 1.5 MiB are read from the
/// L2 cache, which has 50 MB on an H200, and larger ones from memory. There are fewer copies if they would
/// occupy more than 48 GiB, as short segments with a large pitch can.
pub(crate) fn rotations(read: usize, bytes: usize) -> usize {
    let wanted = ((512 << 20) / read.max(1)).clamp(2, 32);
    ((48 << 30) / bytes.max(1)).clamp(2, wanted)
}

/// The lengths of the segments of input `rotation`.
fn lengths_of(rotation: usize, shape: Shape, setting: Setting) -> Vec<u32> {
    let all = rotation * shape.segments..(rotation + 1) * shape.segments;
    all.map(|i| setting.lengths.end(shape, i) as u32).collect()
}

/// The segments in a buffer of keys that are [apart].
fn rows<'a, K: Key + DeviceRepr, S: SizeArg<'a, DeviceMemory>>(
    keys: &'a CudaSlice<K>,
    shape: Shape,
    size: S,
    stride: usize,
) -> Segments<'a, K, DeviceMemory, S> {
    Segments::rows(keys, shape.segments, size).pitch(shape.length * stride).element_stride(stride)
}

/// The keys, each `stride` elements behind the one before, with zeros between them.
fn apart<K: Key>(keys: &[K], stride: usize) -> Cow<'_, [K]> {
    if stride == 1 {
        return keys.into();
    }
    let mut apart = vec![K::zeroed(); keys.len() * stride];
    apart.par_chunks_exact_mut(stride).zip(keys).for_each(|(to, &key)| to[0] = key);
    apart.into()
}

/// Matrices of so many rows and columns, one behind the other, each of them transposed.
fn transposed<T: Copy + Send + Sync>(matrices: &[T], [rows, columns]: [usize; 2]) -> Cow<'_, [T]> {
    if rows <= 1 || columns <= 1 {
        return matrices.into();
    }
    let mut transposed = matrices.to_vec();
    transposed.par_chunks_mut(rows).enumerate().for_each(|(column, to)| {
        let from = &matrices[column / columns * rows * columns + column % columns..];
        to.iter_mut().zip(from.iter().step_by(columns)).for_each(|(to, &from)| *to = from);
    });
    transposed.into()
}
