//! Group-limited expert routing on the GPU: one kernel.
#![allow(unsafe_code, reason = "a launch is unsafe; see the argument there")]

use super::beside::Scratch;
use crate::call::RouteCall;
use crate::error::{BufferName, Error};
use crate::gpu::driver::stream_order::Lifetimes;
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::KeyType;
use crate::plan::GpuPlan;
use cluster_topk_abi::params::{RouteParams, RouterShape, ScalarSource};
use cluster_topk_abi::plan::{KernelName, LaunchShape};

/// The kernel for a router, the experts of its lanes, and the logarithm of the lanes of a group.
fn kernel(shape: RouterShape) -> (KernelName, u32, u32) {
    let lanes = 32 / shape.groups.next_power_of_two();
    let (entry, items) = match shape.group_size().div_ceil(lanes) {
        ..=4 => ("route_32x4", 4),
        5..=8 => ("route_32x8", 8),
        9..=12 => ("route_32x12", 12),
        13..=16 => ("route_32x16", 16),
        17..=32 => ("route_32x32", 32),
        // Groups fill more than half of the lanes.
        _ => ("route_32x64", 64),
    };
    (KernelName { module: "route_32", entry }, items, lanes.ilog2())
}

/// The blocks for so many tokens, and the shared memory of each if a lane holds `items` experts.
const fn blocks(tokens: u32, items: u32) -> (u32, u32) {
    let warps = RouteParams::THREADS / 32;
    (tokens.div_ceil(warps), warps * RouteParams::warp_bytes(items))
}

impl Gpu {
    pub(crate) fn describe_routing(&self, shape: RouterShape, tokens: u32) -> GpuPlan {
        let (kernel, items, _) = kernel(shape);
        let (blocks, shared_bytes) = blocks(tokens, items);
        let shape = LaunchShape::of(blocks, RouteParams::THREADS, shared_bytes);
        let words = ["a warp per token", "a warp holds the experts of a token"];
        self.describe_alone(kernel, shape, words, (32 * items).into())
    }

    /// Loads the kernel, so that calls can be captured.
    pub(crate) fn prepare_routing(&self, shape: RouterShape) -> Result<(), Error> {
        self.prepare_kernel(kernel(shape).0)
    }

    /// Enqueues the kernel.
    ///
    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    pub(crate) unsafe fn enqueue_routing(
        &self,
        mut call: RouteCall<'_, '_, DeviceMemory>,
        lifetimes: Lifetimes,
    ) -> Result<(), Error> {
        let RouteCall { shape, tokens, rule, score_type, pitch, .. } = call;
        if tokens == 0 || shape.k == 0 {
            return self.check_capture(lifetimes);
        }
        let (read, written) =
            (tokens as usize * shape.experts as usize, (tokens as usize - 1) * pitch + shape.k as usize);
        let (kernel, items, lanes_log2) = kernel(shape);
        let mut launch = self.beside(kernel, lifetimes)?;
        let width = score_type.width().bytes() as usize;
        let mut params = RouteParams {
            scores: launch.read_as(BufferName::Scores, &call.scores, [read, width])?,
            bias: match &call.bias {
                Some(bias) => launch.read_as(BufferName::Bias, bias, [shape.experts as usize, 4])?,
                None => 0,
            },
            unpadded: match &call.unpadded {
                Some((count, scalar)) => {
                    let address =
                        launch.read_as(BufferName::UnpaddedTokens, count, [1, scalar.bytes() as usize])?;
                    ScalarSource::deferred(address, *scalar, i64::MAX)
                }
                None => ScalarSource::immediate(tokens.into()),
            },
            experts: launch.write(BufferName::Experts, &mut call.experts, written)?.address,
            weights: launch.write(BufferName::Weights, &mut call.weights, written)?.address,
            padding: match &call.padding {
                Some(flags) => launch.read(BufferName::Padding, flags, tokens as usize)?,
                None => 0,
            },
            pitch: pitch as u64,
            shape,
            rule,
            tokens,
            group_size: shape.group_size(),
            lanes_log2,
            bytes: width as u32,
            is_bf16: (score_type == KeyType::BF16).into(),
            is_aligned: 0,
        };
        let firsts = (params.scores / width as u64) | (params.bias / 4) | u64::from(params.group_size);
        params.is_aligned = firsts.is_multiple_of(4).into();
        launch.begin(&Scratch::NONE)?;
        let (blocks, shared_bytes) = blocks(tokens, items);
        // SAFETY: a warp for each token, with the memory that the kernel asks for. A `RouteCall` has buffers
        // that are long enough.
        unsafe { launch.launch(blocks, [RouteParams::THREADS, shared_bytes], &params) }
    }
}
