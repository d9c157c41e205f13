//! Group-limited expert routing on the GPU: one kernel.
#![allow(unsafe_code, reason = "a launch is unsafe; see the argument there")]

use crate::call::RouteCall;
use crate::error::{BufferName, Error};
use crate::gpu::driver::stream_order::{Lifetimes, StreamOrder};
use crate::gpu::{DeviceMemory, Gpu};
use crate::validate::no_overlap;
use cluster_topk_abi::params::RouteParams;
use cluster_topk_abi::plan::KernelName;
use cluster_topk_abi::plan::LaunchShape;

const KERNEL: KernelName = KernelName { module: "route_32", entry: "route_32" };

impl Gpu {
    /// Loads the kernel, so that calls can be captured.
    pub(crate) fn prepare_routing(&self) -> Result<(), Error> {
        self.function(KERNEL).map(drop)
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
        self.check_capture(lifetimes)?;
        let RouteCall { shape, tokens, weight_sum, .. } = call;
        if tokens == 0 || shape.k == 0 {
            return Ok(());
        }
        let function = self.function(KERNEL)?;
        self.make_current()?;
        let mut streams = StreamOrder::new(&self.stream, lifetimes);
        let scores = call.scores.source.address(&mut streams, BufferName::Scores)?;
        let bias = match &call.bias {
            Some(bias) => bias.source.address(&mut streams, BufferName::Bias)?,
            None => 0,
        };
        let experts = call.experts.source.address(&mut streams, BufferName::Experts)?;
        let weights = call.weights.source.address(&mut streams, BufferName::Weights)?;
        let bytes = |each: u32| 4 * u64::from(tokens) * u64::from(each);
        let written =
            [(BufferName::Experts, experts, bytes(shape.k)), (BufferName::Weights, weights, bytes(shape.k))];
        let of_bias = if bias == 0 { 0 } else { 4 * u64::from(shape.experts) };
        let read = [(BufferName::Scores, scores, bytes(shape.experts)), (BufferName::Bias, bias, of_bias)];
        for &(buffer, address, _) in written.iter().chain(&read) {
            if !address.is_multiple_of(4) {
                return Err(Error::Unaligned { buffer, address, required: 4 });
            }
        }
        no_overlap(&written, &read)?;
        let launch = LaunchShape {
            blocks: tokens.div_ceil(RouteParams::THREADS / 32),
            threads: RouteParams::THREADS,
            shared_bytes: RouteParams::shared_bytes(shape.experts),
            cluster_width: 1,
        };
        let (scales, weight_sum) = (weight_sum.is_some().into(), weight_sum.unwrap_or(0.0));
        let params =
            RouteParams { scores, bias, experts, weights, shape, tokens, scales, weight_sum, reserved: 0 };
        streams.begin()?;
        // SAFETY: the launch has the shape that the kernel was compiled for, and the memory it asks for. The buffers are aligned, long enough and
        // apart from each other. `streams` keeps their order and lifetimes, or the caller promises them.
        unsafe { function.launch(&self.stream, (launch, false), &params) }
    }
}
