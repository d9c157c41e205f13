//! Launches the router, which selects the experts of each token in a mixture-of-experts model. A call is a
//! single launch, with either one warp or one block per token.
#![allow(unsafe_code, reason = "launches a kernel")]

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

const BLOCK_PER_TOKEN_KERNEL: KernelName = KernelName { module: "route_32", entry: "route_32_by_block" };

/// The number of threads of the block-per-token kernel that one SM can run at once, on every GPU. If the
/// blocks of all tokens cannot run at once, in a single *wave*, the warp-per-token kernel is faster, because
/// it executes fewer instructions.
const WAVE_THREADS_PER_SM: u64 = 1024;

/// Returns whether small batches of this router should get one block per token. A block has one thread per
/// expert, so it only helps if there are more experts than a warp has lanes.
const fn suits_block_per_token(shape: RouterShape) -> bool {
    RouterBlockPolicy::supports(shape) && shape.experts > 32
}

/// A warp-per-token kernel, and how it distributes the experts over the lanes.
struct WarpPerTokenKernel {
    kernel: KernelName,
    experts_per_lane: u32,
    /// The number of lanes that hold one group of experts. A router first selects groups, and then experts
    /// within those groups.
    lanes_per_group: u32,
}

impl WarpPerTokenKernel {
    fn for_shape(shape: RouterShape) -> Self {
        // The 32 lanes are divided evenly among the groups, whose number is rounded up to a power of two.
        let lanes_per_group = 32 / shape.groups.next_power_of_two();
        let (entry, experts_per_lane) = match shape.group_size().div_ceil(lanes_per_group) {
            ..=4 => ("route_32x4", 4),
            5..=8 => ("route_32x8", 8),
            9..=12 => ("route_32x12", 12),
            13..=16 => ("route_32x16", 16),
            17..=32 => ("route_32x32", 32),
            // Rounding up less than doubles the number of groups, so together they use more than 16 lanes.
            // There are at most 1,024 experts, so 64 experts per lane are always enough.
            _ => ("route_32x64", 64),
        };
        Self { kernel: KernelName { module: "route_32", entry }, experts_per_lane, lanes_per_group }
    }

    const fn launch_shape(&self, tokens: u32) -> LaunchShape {
        let warps = RouteParams::THREADS / 32;
        let shared_bytes = warps * RouteParams::warp_bytes(self.experts_per_lane);
        LaunchShape::new(tokens.div_ceil(warps), RouteParams::THREADS, shared_bytes)
    }
}

impl Gpu {
    /// Returns the launch shape of the block-per-token kernel, or `None` if the warp-per-token kernel should
    /// run.
    fn block_per_token_launch(&self, shape: RouterShape, tokens: u32) -> Option<LaunchShape> {
        let threads = 32 * RouterBlockPolicy::warps(shape);
        let tokens_per_wave =
            u64::from(self.planner.limits.sm_count) * (WAVE_THREADS_PER_SM / u64::from(threads));
        (suits_block_per_token(shape) && u64::from(tokens) <= tokens_per_wave)
            .then(|| LaunchShape::new(tokens, threads, RouterBlockPolicy::SHARED_BYTES))
    }

    pub(crate) fn describe_routing(&self, shape: RouterShape, tokens: u32) -> GpuPlan {
        if let Some(launch) = self.block_per_token_launch(shape, tokens) {
            let worker_and_reason = ["a thread block per token", "few tokens leave a thread for each expert"];
            return self.describe_single_launch(
                BLOCK_PER_TOKEN_KERNEL,
                launch,
                worker_and_reason,
                launch.threads.into(),
            );
        }
        let warp_kernel = WarpPerTokenKernel::for_shape(shape);
        let worker_and_reason = ["a warp per token", "a warp holds the experts of a token"];
        let experts_per_warp = 32 * warp_kernel.experts_per_lane;
        self.describe_single_launch(
            warp_kernel.kernel,
            warp_kernel.launch_shape(tokens),
            worker_and_reason,
            experts_per_warp.into(),
        )
    }

    /// Loads the kernels of a router, so that calls with any number of tokens can be captured.
    pub(crate) fn prepare_routing(&self, shape: RouterShape) -> Result<(), Error> {
        if suits_block_per_token(shape) {
            self.prepare_kernel(BLOCK_PER_TOKEN_KERNEL)?;
        }
        self.prepare_kernel(WarpPerTokenKernel::for_shape(shape).kernel)
    }

    /// Enqueues the routing kernel.
    ///
    /// # Safety
    ///
    /// If `mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    pub(crate) unsafe fn enqueue_routing(
        &self,
        mut call: RouteCall<'_, '_, DeviceMemory>,
        mode: LaunchMode,
    ) -> Result<(), Error> {
        let RouteCall { shape, tokens, config, score_type, output_pitch, .. } = call;
        if tokens == 0 || shape.k == 0 {
            return self.check_capture_state(mode);
        }
        let score_count = tokens as usize * shape.experts as usize;
        let output_elements = (tokens as usize - 1) * output_pitch + shape.k as usize;
        let warp_kernel = WarpPerTokenKernel::for_shape(shape);
        let (kernel, LaunchShape { blocks, threads, shared_bytes, .. }) =
            match self.block_per_token_launch(shape, tokens) {
                Some(launch) => (BLOCK_PER_TOKEN_KERNEL, launch),
                None => (warp_kernel.kernel, warp_kernel.launch_shape(tokens)),
            };
        let mut launch = self.begin_launch(kernel, mode)?;
        if matches!(mode, LaunchMode::Eager) {
            // Load both kernels, because a server warms up with one batch size and then captures others.
            self.prepare_routing(shape)?;
        }
        let score_bytes = score_type.width().bytes() as usize;
        let mut params = RouteParams {
            scores: launch.bind_input_with_width(
                BufferName::Scores,
                &call.scores,
                [score_count, score_bytes],
            )?,
            bias: match &call.bias {
                Some(bias) => launch.bind_input(BufferName::Bias, bias, shape.experts as usize)?,
                None => 0,
            },
            unpadded_tokens: match &call.unpadded_token_count {
                Some(count) => {
                    let (elements_read, no_upper_bound) = (1, i64::MAX);
                    let (address, element_type) =
                        launch.bind_integers(BufferName::UnpaddedTokens, count, elements_read)?;
                    ScalarSource::deferred(address, element_type, no_upper_bound)
                }
                None => ScalarSource::immediate(tokens.into()),
            },
            experts_out: launch.bind_output(BufferName::Experts, &mut call.experts, output_elements)?.address,
            weights_out: launch.bind_output(BufferName::Weights, &mut call.weights, output_elements)?.address,
            padding_flags: match &call.padding_flags {
                Some(flags) => launch.bind_input(BufferName::Padding, flags, tokens as usize)?,
                None => 0,
            },
            output_pitch: output_pitch as u64,
            shape,
            config,
            tokens,
            group_size: shape.group_size(),
            lanes_per_group_log2: warp_kernel.lanes_per_group.ilog2(),
            score_bytes: score_bytes as u32,
            is_bf16: (score_type == KeyType::BF16).into(),
            // This is set below, because it depends on the addresses.
            is_aligned: 0,
        };
        // The kernel needs to know whether the scores and the biases of every group are aligned to four
        // elements. Divide each address by its element size, which is 4 bytes for a bias.
        let first_score = params.scores / score_bytes as u64;
        let first_bias = params.bias / 4;
        let is_aligned = first_score.is_multiple_of(4)
            && first_bias.is_multiple_of(4)
            && params.group_size.is_multiple_of(4);
        params.is_aligned = is_aligned.into();
        launch.finish_binding(&WorkspaceAllocator::NONE)?;
        // SAFETY: `finish_binding` has succeeded, and the launch shape was computed for this kernel. Both
        // kernels take `RouteParams`. The buffers of a `RouteCall` are already checked to be long enough, and
        // the caller guarantees what a capture requires.
        unsafe { launch.launch(blocks, [threads, shared_bytes], &params) }
    }
}
