//! The best log-probabilities of logits in device memory: a selection, and a kernel that adds up each row.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::LogSoftmaxTopK;
use crate::composite::{JobPlan, impl_composite_job};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, LaunchMode, WholeRowKernels, WholeRowLaunch, WorkspaceAllocator};
use crate::key::KeyType;
use crate::logit::Logit;
use crate::payload::Index;
use crate::requirement::Contract;
use crate::sampling::SELECTION_SPEC;
use crate::sampling::device::{lower_logit_rows, with_mask};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{LogSoftmaxParams, PassedLogit};

/// The launch that adds up `[rows, length]` logits and writes log-probabilities.
pub(in crate::sampling) fn log_softmax_launch<K: Logit>(gpu: &Gpu, dimensions: [usize; 2]) -> WholeRowLaunch {
    let width = K::TYPE.width();
    let kernels = WholeRowKernels {
        team_kernel: kernel_for!(width, "draw", "_short_log_softmax"),
        block_kernel: kernel_for!(width, "draw", "_log_softmax"),
        cluster_kernel: kernel_for!(width, "draw_cluster", "_log_softmax"),
    };
    gpu.plan_row_sums(kernels, dimensions)
}

impl_composite_job!(
    [K: Logit, I: Index] LogSoftmaxTopK<'_, '_, K, I, DeviceMemory>;
    ['o, K: Logit, I: Index] LogSoftmaxTopK<'_, 'o, K, I, DeviceMemory>: 'o
);

impl<'i, K: Logit, I: Index> LogSoftmaxTopK<'i, '_, K, I, DeviceMemory> {
    fn job_plan(&self, gpu: &Gpu, _: Contract) -> Result<JobPlan<'i, K>, Error> {
        let dimensions @ [rows, _] = self.validate()?;
        // It stands in for the caller's buffer, so it counts towards no workspace.
        let indices = { WorkspaceAllocator::NONE }.allocate::<I>(rows * self.k);
        let mut scratch = WorkspaceAllocator::NONE;
        let first_selection = scratch.attach_workspace(
            gpu,
            self.input.index_selection_call(self.k, indices.view_mut()),
            &SELECTION_SPEC,
        )?;
        let log_softmax = Some(log_softmax_launch::<K>(gpu, dimensions));
        Ok(JobPlan {
            spec: SELECTION_SPEC,
            first_selection,
            later_selections: Vec::new(),
            auxiliary_kernels: [None; 3],
            log_softmax,
            workspace_bytes: scratch.used_bytes,
        })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, _: Contract, lifetimes: LaunchMode) -> Result<(), Error> {
        let dimensions @ [rows, _] = self.validate()?;
        if rows == 0 {
            return gpu.check_capture_state(lifetimes);
        }
        let (whole_rows, sum) = (self.input.logits.lower(), log_softmax_launch::<K>(gpu, dimensions));
        let mut launch = gpu.begin_launch(sum.kernel, lifetimes)?;
        let mut scratch = launch.bind_workspace(&mut self.workspace)?;
        let indices = launch.bind_output(BufferName::Tokens, &mut self.indices, rows * self.k)?;
        let selection = scratch.attach_workspace(
            gpu,
            self.input.index_selection_call(self.k, indices.view_mut()),
            &SELECTION_SPEC,
        )?;
        let unmasked = lower_logit_rows(&whole_rows, dimensions, &mut launch)?;
        let params = LogSoftmaxParams {
            logit_rows: with_mask(unmasked, launch.bind_mask(&self.input.mask, dimensions)?),
            ids: 0,
            id_pitch: 0,
            temperature: self.temperature.lower_float(&mut launch, BufferName::Temperatures, rows)?,
            tokens: indices.address,
            log_probabilities: launch
                .bind_output(BufferName::LogProbabilities, &mut self.log_probabilities, rows * self.k)?
                .address,
            log_sum_exps: match &mut self.log_sum_exps {
                Some(out) => launch.bind_output(BufferName::LogSumExps, out, rows)?.address,
                None => 0,
            },
            k: self.k as u32,
            words_per_token: size_of::<I>() as u32 / 4,
            first_id: 0,
            passed_logit: PassedLogit::None,
            is_bf16: (K::TYPE == KeyType::BF16).into(),
            reserved: 0,
        };
        launch.finish_binding(&scratch)?;
        // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
        unsafe { gpu.enqueue_selection(selection, &SELECTION_SPEC, lifetimes) }?;
        // SAFETY: behind the selection. `validate` has found all buffers and the mask long enough.
        unsafe { sum.launch(&launch, params) }
    }
}
