//! Group-limited expert routing on the GPU: one launch.
#![allow(unsafe_code, reason = "a launch is unsafe; see the argument there")]

use super::kernel_launch::WorkspaceAllocator;
use crate::call::RouteCall;
use crate::error::{BufferName, Error};
use crate::gpu::driver::stream_order::LaunchMode;
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::KeyType;
use crate::plan::GpuPlan;
use cluster_topk_abi::params::{RouteParams, RouterShape, ScalarSource};
use cluster_topk_abi::plan::{KernelName, LaunchShape};
use cluster_topk_abi::policy::RouterBlockPolicy;

/// The kernel that gives each token a block.
const BLOCK_PER_TOKEN_KERNEL: KernelName = KernelName { module: "route_32", entry: "route_32_by_block" };

/// The threads of that kernel that a multiprocessor runs at once on every GPU: one wave. Beyond it a warp for
/// each token is faster, since that takes fewer instructions in all.
const WAVE_THREADS_PER_SM: u64 = 1024;

/// Whether few tokens of a router get a block each. It takes several warps to gain from one.
const fn suits_block_per_token(shape: RouterShape) -> bool {
    RouterBlockPolicy::supports(shape) && shape.experts > 32
}

/// The kernel that gives each token a warp, and how that holds the experts.
struct WarpPerTokenKernel {
    kernel: KernelName,
    experts_per_lane: u32,
    lanes_per_group: u32,
}

impl WarpPerTokenKernel {
    fn for_shape(shape: RouterShape) -> Self {
        let lanes_per_group = 32 / shape.groups.next_power_of_two();
        let (entry, experts_per_lane) = match shape.group_size().div_ceil(lanes_per_group) {
            ..=4 => ("route_32x4", 4),
            5..=8 => ("route_32x8", 8),
            9..=12 => ("route_32x12", 12),
            13..=16 => ("route_32x16", 16),
            17..=32 => ("route_32x32", 32),
            // Groups fill more than half of the lanes.
            _ => ("route_32x64", 64),
        };
        Self { kernel: KernelName { module: "route_32", entry }, experts_per_lane, lanes_per_group }
    }

    /// A warp for each token.
    const fn launch_shape(&self, tokens: u32) -> LaunchShape {
        let warps = RouteParams::THREADS / 32;
        let shared_bytes = warps * RouteParams::warp_bytes(self.experts_per_lane);
        LaunchShape::new(tokens.div_ceil(warps), RouteParams::THREADS, shared_bytes)
    }
}

impl Gpu {
    /// The launch with a block for each token, if that is the faster.
    fn block_per_token_launch(&self, shape: RouterShape, tokens: u32) -> Option<LaunchShape> {
        let threads = 32 * RouterBlockPolicy::warps(shape);
        let at_once = u64::from(self.planner.limits.sm_count) * (WAVE_THREADS_PER_SM / u64::from(threads));
        (suits_block_per_token(shape) && u64::from(tokens) <= at_once)
            .then(|| LaunchShape::new(tokens, threads, RouterBlockPolicy::SHARED_BYTES))
    }

    pub(crate) fn describe_routing(&self, shape: RouterShape, tokens: u32) -> GpuPlan {
        if let Some(launch) = self.block_per_token_launch(shape, tokens) {
            let words = ["a thread block per token", "few tokens leave a thread for each expert"];
            return self.describe_single_launch(BLOCK_PER_TOKEN_KERNEL, launch, words, launch.threads.into());
        }
        let by_warp = WarpPerTokenKernel::for_shape(shape);
        let words = ["a warp per token", "a warp holds the experts of a token"];
        let experts_of_warp = 32 * by_warp.experts_per_lane;
        self.describe_single_launch(
            by_warp.kernel,
            by_warp.launch_shape(tokens),
            words,
            experts_of_warp.into(),
        )
    }

    /// Loads the kernels of a router, so that calls with any number of tokens can be captured.
    pub(crate) fn prepare_routing(&self, shape: RouterShape) -> Result<(), Error> {
        if suits_block_per_token(shape) {
            self.prepare_kernel(BLOCK_PER_TOKEN_KERNEL)?;
        }
        self.prepare_kernel(WarpPerTokenKernel::for_shape(shape).kernel)
    }

    /// Enqueues the kernel.
    ///
    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    pub(crate) unsafe fn enqueue_routing(
        &self,
        mut call: RouteCall<'_, '_, DeviceMemory>,
        lifetimes: LaunchMode,
    ) -> Result<(), Error> {
        let RouteCall { shape, tokens, config, score_type, output_pitch, .. } = call;
        if tokens == 0 || shape.k == 0 {
            return self.check_capture_state(lifetimes);
        }
        let read = tokens as usize * shape.experts as usize;
        let written = (tokens as usize - 1) * output_pitch + shape.k as usize;
        let by_warp = WarpPerTokenKernel::for_shape(shape);
        let (kernel, LaunchShape { blocks, threads, shared_bytes, .. }) =
            match self.block_per_token_launch(shape, tokens) {
                Some(launch) => (BLOCK_PER_TOKEN_KERNEL, launch),
                None => (by_warp.kernel, by_warp.launch_shape(tokens)),
            };
        let mut launch = self.begin_launch(kernel, lifetimes)?;
        if matches!(lifetimes, LaunchMode::Eager) {
            // A server warms up with one batch, and captures batches of other sizes.
            self.prepare_routing(shape)?;
        }
        let width = score_type.width().bytes() as usize;
        let mut params = RouteParams {
            scores: launch.bind_input_with_width(BufferName::Scores, &call.scores, [read, width])?,
            bias: match &call.bias {
                Some(bias) => launch.bind_input(BufferName::Bias, bias, shape.experts as usize)?,
                None => 0,
            },
            unpadded_tokens: match &call.unpadded_token_count {
                Some(count) => {
                    let (address, scalar) = launch.bind_integers(BufferName::UnpaddedTokens, count, 1)?;
                    ScalarSource::deferred(address, scalar, i64::MAX)
                }
                None => ScalarSource::immediate(tokens.into()),
            },
            experts_out: launch.bind_output(BufferName::Experts, &mut call.experts, written)?.address,
            weights_out: launch.bind_output(BufferName::Weights, &mut call.weights, written)?.address,
            padding_flags: match &call.padding_flags {
                Some(flags) => launch.bind_input(BufferName::Padding, flags, tokens as usize)?,
                None => 0,
            },
            output_pitch: output_pitch as u64,
            shape,
            config,
            tokens,
            group_size: shape.group_size(),
            lanes_per_group_log2: by_warp.lanes_per_group.ilog2(),
            score_bytes: width as u32,
            is_bf16: (score_type == KeyType::BF16).into(),
            is_aligned: 0,
        };
        let first_score = params.scores / width as u64;
        let first_bias = params.bias / 4;
        let is_aligned = first_score.is_multiple_of(4)
            && first_bias.is_multiple_of(4)
            && params.group_size.is_multiple_of(4);
        params.is_aligned = is_aligned.into();
        launch.finish_binding(&WorkspaceAllocator::NONE)?;
        // SAFETY: a warp or a block for each token, with the memory that the kernel asks for. A `RouteCall`
        // has buffers that are long enough.
        unsafe { launch.launch(blocks, [threads, shared_bytes], &params) }
    }
}
