//! Filtering logits in device memory, by one kernel.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::{Filtering, Rows, Shape};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, Lifetimes, Scratch, Search, SearchKernels};
use crate::job::job;
use crate::key::KeyType;
use crate::logit::Logit;
use crate::plan::Plan;
use crate::sampling::device::{masked, plan_of_search, vocabulary};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{FilterParams, LogitRows, ScalarSource, TableRows};

job!(['o, K: Logit, R, A, D, B] Filtering<'_, 'o, K, DeviceMemory>: 'o, DeviceMemory, Env<Gpu, R, A, D, B>, prepare, capture);

#[allow(clippy::missing_errors_doc, reason = "those of `Job`")]
impl<K: Logit> Filtering<'_, '_, K, DeviceMemory> {
    fn search(&self, gpu: &Gpu, Shape { rows, length, max_k, .. }: Shape) -> Search {
        let width = K::TYPE.width();
        let kernels = SearchKernels {
            for_teams: kernel_for!(width, "draw", "_short_filter"),
            for_blocks: kernel_for!(width, "draw", "_filter"),
            for_clusters: kernel_for!(width, "draw_cluster", "_filter"),
        };
        gpu.search(kernels, [rows, length], self.rule.bisects::<K>(length, max_k))
    }

    /// Describes what `run` would do, and why. See [`Job::plan`](crate::Job::plan).
    pub fn plan<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<Plan, Error> {
        let shape @ Shape { rows, length, max_k, pitch, .. } = self.checked()?;
        let of_gpu = self.search(&env.engine, shape).describe(&env.engine);
        let reason = "logits are filtered where their buffers are";
        Ok(plan_of_search::<K>(of_gpu, [rows, length, max_k, pitch], reason))
    }

    /// Loads the kernels for all filtering calls on logits of this size. See
    /// [`Job::prepare`](crate::Job::prepare).
    pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        self.search(&env.engine, self.checked()?).prepare(&env.engine)
    }

    /// Enqueues the work on the stream of `env`. See [`Job::run`](crate::Job::run).
    ///
    /// It returns the same errors as on host memory, as far as the host can detect them. No output is written
    /// in that case.
    pub fn run<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.enqueue(&env.engine, Lifetimes::Ordered) }
    }

    /// Records the call into the CUDA graph that is being captured. See
    /// [`Job::capture`](crate::Job::capture).
    ///
    /// # Safety
    ///
    /// The same conditions apply as for [`Request::capture`](crate::Request::capture).
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.enqueue(&env.engine, Lifetimes::Captured) }
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, lifetimes: Lifetimes) -> Result<(), Error> {
        let shape @ Shape { rows, length, max_k, pitch, written } = self.checked()?;
        if written == 0 {
            return gpu.check_capture(lifetimes);
        }
        let apart = if let Rows::Apart(logits) = self.logits { Some(logits.lower()) } else { None };
        let search = self.search(gpu, shape);
        let mut launch = gpu.beside(search.kernel, lifetimes)?;
        search.load(gpu)?;
        let out = launch.write(BufferName::Filtered, &mut self.out, written)?.address;
        let of_output = LogitRows {
            address: out,
            buffer_len: written as u64,
            pitch: pitch as u64,
            stride: 1,
            row_starts: ScalarSource::immediate(0),
            mask: 0,
            mask_rows: TableRows::SHARED,
            row_length: length as u64,
        };
        let given = match &apart {
            Some(logits) => vocabulary(logits, [rows, length], &mut launch)?,
            None => of_output,
        };
        let eligible = launch.mask(&self.mask, [rows, length])?;
        let (k, float_parameters) = self.rule.lower(&mut launch, rows)?;
        let mut impossible = [0; 4];
        impossible[..size_of::<K>()].copy_from_slice(bytemuck::bytes_of(&K::IMPOSSIBLE));
        let params = FilterParams {
            logit_rows: masked(given, eligible),
            out,
            out_pitch: pitch as u64,
            k,
            float_parameters,
            max_k: max_k as u32,
            keeps_ties: self.keeps_ties.into(),
            is_bf16: (K::TYPE == KeyType::BF16).into(),
            neg_infinity_bits: u32::from_le_bytes(impossible),
            is_top_p_over_vocabulary: self.rule.needs_vocabulary().into(),
        };
        launch.begin(&Scratch::NONE)?;
        // SAFETY: `checked` has found all buffers long enough, and each
        // row of the mask to cover the logits; `begin` the output apart from other logits.
        unsafe { search.launch(&launch, params) }
    }
}
