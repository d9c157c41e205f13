//! Group-limited expert routing on the GPU: one kernel.
#![allow(unsafe_code, reason = "a launch is unsafe; see the argument there")]

use super::beside::Scratch;
use crate::call::RouteCall;
use crate::error::{BufferName, Error};
use crate::gpu::driver::stream_order::Lifetimes;
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::KeyType;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{RouteParams, ScalarSource};
use cluster_topk_abi::plan::KernelName;

const fn kernel(scores: KeyType) -> KernelName {
    kernel_for!(scores.width(), "route")
}

impl Gpu {
    /// Loads the kernel, so that calls can be captured.
    pub(crate) fn prepare_routing(&self, scores: KeyType) -> Result<(), Error> {
        self.prepare_kernel(kernel(scores))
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
        let RouteCall { shape, tokens, rule, score_type, .. } = call;
        if tokens == 0 || shape.k == 0 {
            return self.check_capture(lifetimes);
        }
        let of_all = |each: u32| tokens as usize * each as usize;
        let mut launch = self.beside(kernel(score_type), lifetimes)?;
        let width = score_type.width().bytes() as usize;
        let params = RouteParams {
            scores: launch.read_as(BufferName::Scores, &call.scores, [of_all(shape.experts), width])?,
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
            experts: launch.write(BufferName::Experts, &mut call.experts, of_all(shape.k))?.address,
            weights: launch.write(BufferName::Weights, &mut call.weights, of_all(shape.k))?.address,
            shape,
            rule,
            tokens,
            reserved: 0,
        };
        launch.begin(&Scratch::NONE)?;
        let block = [RouteParams::THREADS, RouteParams::shared_bytes(shape.experts)];
        // SAFETY: a warp for each token, with the memory that the kernel asks for. A `RouteCall` has buffers that are long enough.
        unsafe { launch.launch(tokens.div_ceil(RouteParams::THREADS / 32), block, &params) }
    }
}
