//! The keys and the outputs of a shape, and the calls on them.

use super::Setting;
use super::check::check;
use cluster_topk::args::SizeArg;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaGraph, CudaSlice, DeviceRepr, DriverError, ValidAsZeroBits};
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::plan::Plan;
use cluster_topk::prelude::*;
use cluster_topk::{Gpu, Key};
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::contract::Outputs;
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::lengths::Lengths;
use cluster_topk_benches::shape::Shape;
use rayon::prelude::*;
use std::borrow::Cow;
use std::error::Error;

/// The buffers of one shape. They serve all settings with the same lengths and element stride.
pub(crate) struct Input<K> {
    pub(crate) shape: Shape,
    pub(crate) distribution: Distribution,
    /// The keys.
    pub(crate) host: Vec<K>,
    /// Copies of them on the GPU, which calls use in turn.
    copies: Vec<CudaSlice<K>>,
    /// The lengths of each copy's segments, unless all are full.
    lengths: Vec<CudaSlice<u32>>,
    pub(crate) keys: CudaSlice<K>,
    pub(crate) indices: CudaSlice<u32>,
    workspace: Option<CudaSlice<u8>>,
}

/// Evaluates `$body` with `$rows` bound to the segments of a copy. Their type depends on where the lengths are.
macro_rules! with_rows {
    ($input:expr, $setting:expr, $rotation:expr, |$rows:ident| $body:expr) => {{
        let (keys, shape, stride) = (&$input.copies[$rotation], $input.shape, $setting.element_stride);
        match $input.lengths.get($rotation) {
            None => {
                let $rows = rows(keys, shape, shape.length, stride);
                $body
            }
            Some(lengths) => {
                let lengths = DeferredSequence::new(lengths).bounds(0..=shape.length);
                let $rows = rows(keys, shape, lengths, stride);
                $body
            }
        }
    }};
}

impl<K: BenchKey + DeviceRepr + ValidAsZeroBits> Input<K> {
    /// Draws the keys, and copies them to the GPU.
    pub(crate) fn new(
        gpu: &Gpu,
        distribution: Distribution,
        shape: Shape,
        setting: Setting,
    ) -> Result<Self, DriverError> {
        let stream = gpu.stream();
        let host: Vec<K> = (0..shape.segments)
            .into_par_iter()
            .with_max_len(shape.segments.div_ceil(64))
            .flat_map_iter(|segment| distribution.segment::<K>(segment as u64, shape.length))
            .collect();
        let laid_out = apart(&host, setting.element_stride);
        let keys_read: usize = lengths_of(0, shape, setting).iter().map(|&length| length as usize).sum();
        let read = keys_read * setting.element_stride * size_of::<K>();
        // A check does not depend on what the cache holds.
        let rotations = if setting.checks_only { 2 } else { rotations(read, size_of_val(&laid_out[..])) };
        let with_lengths = if setting.lengths == Lengths::Full { 0 } else { rotations };
        let lengths = (0..with_lengths).map(|i| stream.clone_htod(&lengths_of(i, shape, setting)));
        Ok(Self {
            shape,
            distribution,
            copies: (0..rotations).map(|_| stream.clone_htod(&laid_out[..])).collect::<Result<_, _>>()?,
            lengths: lengths.collect::<Result<_, _>>()?,
            keys: stream.alloc_zeros::<K>(shape.segments * shape.k)?,
            indices: stream.alloc_zeros::<u32>(shape.segments * shape.k)?,
            workspace: None,
            host,
        })
    }

    /// The number of calls in a [graph](Self::checked_graph).
    pub(crate) fn calls(&self) -> usize {
        self.copies.len()
    }

    /// Allocates the workspace for a setting, and plans its call.
    pub(crate) fn plan(&mut self, gpu: &Gpu, setting: Setting) -> Result<Plan, Box<dyn Error>> {
        let (env, k) = (&setting.env(gpu)?, self.shape.k);
        let bytes =
            with_rows!(self, setting, 0, |rows| max_keys(rows, k, &mut self.keys).workspace_bytes(env)?);
        self.workspace = (bytes > 0).then(|| gpu.stream().alloc_zeros::<u8>(bytes)).transpose()?;
        with_rows!(self, setting, 0, |rows| {
            let request = max_keys(rows, k, &mut self.keys);
            Ok(match &mut self.workspace {
                Some(workspace) => request.workspace(workspace).plan(env)?,
                None => request.plan(env)?,
            })
        })
    }

    /// Runs the call that was [planned](Self::plan) last, checks its result, and captures a call for each copy.
    ///
    /// # Safety
    ///
    /// The graph is not launched after the next plan, nor after `self` or `gpu` is dropped.
    pub(crate) unsafe fn checked_graph(
        &mut self,
        gpu: &Gpu,
        setting: Setting,
    ) -> Result<CudaGraph, Box<dyn Error>> {
        let (env, k, stream) = (&setting.env(gpu)?, self.shape.k, gpu.stream());
        let call = |input: &mut Self, rotation: usize, is_captured: bool| {
            // The requests' types differ.
            macro_rules! run {
                ($request:expr) => {{
                    let request = match &mut input.workspace {
                        Some(workspace) => $request.workspace(workspace),
                        None => $request,
                    };
                    if is_captured {
                        // SAFETY: engine and buffers outlive the graph's launches, and all work is on one stream.
                        unsafe { request.capture(env) }
                    } else {
                        request.run(env)
                    }
                }};
            }
            with_rows!(input, setting, rotation, |rows| match setting.outputs {
                Outputs::Keys => run!(max_keys(rows, k, &mut input.keys)),
                Outputs::Pairs => run!(max_keys_and_indices(rows, k, &mut input.keys, &mut input.indices)),
                Outputs::Index => run!(max_indices(rows, k, &mut input.indices)),
            })
        };
        // The result of the setting before must not pass for this one's.
        stream.memset_zeros(&mut self.keys)?;
        stream.memset_zeros(&mut self.indices)?;
        call(self, 0, false)?;
        stream.synchronize()?;
        check(gpu, self, &lengths_of(0, self.shape, setting), setting)?;

        stream.begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_RELAXED)?;
        for rotation in 0..self.calls() {
            call(self, rotation, true)?;
        }
        Ok(stream.end_capture(CUgraphInstantiate_flags(0))?.ok_or("the capture gave no graph")?)
    }
}

/// The number of inputs in rotation: so many that calls read 512 MiB of keys in all, but at most 32. So inputs of less than about 1.5 MiB are read
/// from the L2 cache, which has 50 MB on an H200, and larger ones from memory. Short segments far apart take at most 48 GiB.
fn rotations(read: usize, bytes: usize) -> usize {
    let wanted = ((512 << 20) / read.max(1)).clamp(2, 32);
    ((48 << 30) / bytes.max(1)).clamp(2, wanted)
}

/// The lengths of the segments of input `rotation`.
fn lengths_of(rotation: usize, shape: Shape, setting: Setting) -> Vec<u32> {
    let all = rotation * shape.segments..(rotation + 1) * shape.segments;
    all.map(|i| setting.lengths.of(shape, i) as u32).collect()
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
