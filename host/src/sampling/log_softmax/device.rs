//! `log_softmax_topk` in device memory. A selection writes the indices of the `k` largest logits, and then
//! one kernel sums the exponentials of each row and writes the log-probabilities.
#![allow(unsafe_code, reason = "launching a kernel and capturing a graph are unsafe")]

use super::LogSoftmaxTopK;
use crate::composite::{JobPlan, impl_composite_job};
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

/// Plans the launch of the log-softmax kernel. `dimensions` is `[rows, length]`.
pub(in crate::sampling) fn log_softmax_launch<K: Logit>(gpu: &Gpu, dimensions: [usize; 2]) -> WholeRowLaunch {
    let width = K::TYPE.width();
    let kernels = WholeRowKernels {
        team_kernel: kernel_for!(width, "draw", "_short_log_softmax"),
        block_kernel: kernel_for!(width, "draw", "_log_softmax"),
        cluster_kernel: kernel_for!(width, "draw_cluster", "_log_softmax"),
    };
    gpu.plan_row_sums(kernels, dimensions)
}

impl_composite_job!(['o, K: Logit, I: Index] LogSoftmaxTopK<'_, 'o, K, I, DeviceMemory>: 'o);

impl<'i, K: Logit, I: Index> LogSoftmaxTopK<'i, '_, K, I, DeviceMemory> {
    /// Returns the selection, kernel and workspace size of the call.
    fn job_plan(&self, gpu: &Gpu, _: Contract) -> Result<JobPlan<'i, K>, Error> {
        let dimensions @ [rows, _] = self.validate()?;
        // A placeholder for the caller's index buffer. It has its own allocator, so that it does not count
        // towards the workspace.
        let mut placeholders = WorkspaceAllocator::NONE;
        let indices = placeholders.allocate::<I>(rows * self.k);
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

    /// Validates the call, and enqueues its kernels.
    ///
    /// # Safety
    ///
    /// If `launch_mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    unsafe fn enqueue(mut self, gpu: &Gpu, _: Contract, launch_mode: LaunchMode) -> Result<(), Error> {
        let dimensions @ [rows, _] = self.validate()?;
        if rows == 0 {
            return gpu.check_capture_state(launch_mode);
        }
        let lowered_logits = self.input.logits.lower();
        let log_softmax = log_softmax_launch::<K>(gpu, dimensions);
        let mut launch = gpu.begin_launch(log_softmax.kernel, launch_mode)?;
        let mut scratch = launch.bind_workspace(&mut self.workspace)?;
        let indices = launch.bind_output(BufferName::Tokens, &mut self.indices, rows * self.k)?;
        let selection = scratch.attach_workspace(
            gpu,
            self.input.index_selection_call(self.k, indices.view_mut()),
            &SELECTION_SPEC,
        )?;
        let unmasked_rows = lower_logit_rows(&lowered_logits, dimensions, &mut launch)?;
        let params = LogSoftmaxParams {
            logit_rows: with_mask(unmasked_rows, launch.bind_mask(&self.input.mask, dimensions)?),
            // The tokens are column indices, so there are no ids.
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
        // SAFETY: the caller guarantees the conditions for a capture. `launch` has finished binding the
        // buffers that the selection uses, and is still alive.
        unsafe { gpu.enqueue_selection(selection, &SELECTION_SPEC, launch_mode) }?;
        // SAFETY: the log-softmax is the current kernel of `launch`, and runs after the selection has written
        // the tokens. `validate` has checked the lengths of all buffers and of the mask.
        unsafe { log_softmax.launch(&launch, params) }
    }
}
