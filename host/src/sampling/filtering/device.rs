//! Filtering logits in device memory, by one kernel.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::{Filtering, FilteringShape, InputRows};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, LaunchMode, WholeRowKernels, WholeRowLaunch, WorkspaceAllocator};
use crate::job::impl_job;
use crate::key::KeyType;
use crate::logit::Logit;
use crate::plan::Plan;
use crate::sampling::device::{cutoff_search_plan, lower_logit_rows, with_mask};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{FilterParams, LogitRows, ScalarSource, TableRows};

impl_job!(['o, K: Logit, R, A, D, B] Filtering<'_, 'o, K, DeviceMemory>: 'o, DeviceMemory, Env<Gpu, R, A, D, B>, prepare, capture);

#[allow(clippy::missing_errors_doc, reason = "those of `Job`")]
impl<K: Logit> Filtering<'_, '_, K, DeviceMemory> {
    fn search_launch(
        &self,
        gpu: &Gpu,
        FilteringShape { rows, length, max_k, .. }: FilteringShape,
    ) -> WholeRowLaunch {
        let width = K::TYPE.width();
        let kernels = WholeRowKernels {
            team_kernel: kernel_for!(width, "draw", "_short_filter"),
            block_kernel: kernel_for!(width, "draw", "_filter"),
            cluster_kernel: kernel_for!(width, "draw_cluster", "_filter"),
        };
        gpu.plan_cutoff_search(kernels, [rows, length], self.filters.bisected_filters::<K>(length, max_k))
    }

    /// Describes what `run` would do, and why. See [`Job::plan`](crate::Job::plan).
    pub fn plan<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<Plan, Error> {
        let shape @ FilteringShape { rows, length, max_k, pitch, .. } = self.validate()?;
        let of_gpu = self.search_launch(&env.engine, shape).describe(&env.engine);
        let reason = "logits are filtered where their buffers are";
        Ok(cutoff_search_plan::<K>(of_gpu, [rows, length, max_k, pitch], reason))
    }

    /// Loads the kernels for all filtering calls on logits of this size. See
    /// [`Job::prepare`](crate::Job::prepare).
    pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        self.search_launch(&env.engine, self.validate()?).prepare(&env.engine)
    }

    /// Enqueues the work on the stream of `env`. See [`Job::run`](crate::Job::run).
    ///
    /// It returns the same errors as on host memory, as far as the host can detect them. No output is written
    /// in that case.
    pub fn run<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.enqueue(&env.engine, LaunchMode::Eager) }
    }

    /// Records the call into the CUDA graph that is being captured. See
    /// [`Job::capture`](crate::Job::capture).
    ///
    /// # Safety
    ///
    /// The same conditions apply as for [`Request::capture`](crate::Request::capture).
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.enqueue(&env.engine, LaunchMode::Captured) }
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, lifetimes: LaunchMode) -> Result<(), Error> {
        let shape @ FilteringShape { rows, length, max_k, pitch, output_len } = self.validate()?;
        if output_len == 0 {
            return gpu.check_capture_state(lifetimes);
        }
        let apart = if let InputRows::OutOfPlace(logits) = self.logits { Some(logits.lower()) } else { None };
        let search = self.search_launch(gpu, shape);
        let mut launch = gpu.begin_launch(search.kernel, lifetimes)?;
        search.load_kernels(gpu)?;
        let out = launch.bind_output(BufferName::Filtered, &mut self.out, output_len)?.address;
        let of_output = LogitRows {
            address: out,
            buffer_len: output_len as u64,
            pitch: pitch as u64,
            stride: 1,
            row_starts: ScalarSource::immediate(0),
            mask: 0,
            mask_rows: TableRows::SHARED,
            row_length: length as u64,
        };
        let given = match &apart {
            Some(logits) => lower_logit_rows(logits, [rows, length], &mut launch)?,
            None => of_output,
        };
        let eligible = launch.bind_mask(&self.mask, [rows, length])?;
        let (k, float_parameters) = self.filters.lower(&mut launch, rows)?;
        let mut impossible = [0; 4];
        impossible[..size_of::<K>()].copy_from_slice(bytemuck::bytes_of(&K::NEG_INFINITY_LOGIT));
        let params = FilterParams {
            logit_rows: with_mask(given, eligible),
            out,
            out_pitch: pitch as u64,
            k,
            float_parameters,
            max_k: max_k as u32,
            keeps_ties: self.keeps_ties.into(),
            is_bf16: (K::TYPE == KeyType::BF16).into(),
            neg_infinity_bits: u32::from_le_bytes(impossible),
            is_top_p_over_vocabulary: self.filters.needs_vocabulary_weight().into(),
        };
        launch.finish_binding(&WorkspaceAllocator::NONE)?;
        // SAFETY: `validate` has found all buffers long enough, and each
        // row of the mask to cover the logits; `finish_binding` the output apart from other logits.
        unsafe { search.launch(&launch, params) }
    }
}
