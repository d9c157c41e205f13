//! Filtering logits in device memory: one kernel, and another before it for a mask.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::{Filtering, Rows, Shape};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, Lifetimes, Scratch};
use crate::job::job;
use crate::key::{Direction, KeyType};
use crate::logit::Logit;
use crate::plan::{EnginePlan, Plan};
use crate::sampling::SPEC;
use crate::sampling::device::{masked, vocabulary};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{DrawParams, FilterParams, ScalarSource, TableRows, Vocabulary};
use cluster_topk_abi::plan::{KernelName, LaunchShape};

job!(['o, K: Logit, R, A, D, B] Filtering<'_, 'o, K, DeviceMemory>: 'o, DeviceMemory, Env<Gpu, R, A, D, B>, prepare, capture);

#[allow(clippy::missing_errors_doc, reason = "those of `Job`")]
impl<K: Logit> Filtering<'_, '_, K, DeviceMemory> {
    const KERNEL: KernelName = kernel_for!(K::TYPE.width(), "draw", "_filter");
    const MASK: KernelName = kernel_for!(K::TYPE.width(), "draw", "_mask");

    /// [`Job::plan`](crate::Job::plan).
    pub fn plan<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<Plan, Error> {
        let Shape { rows, length, max_k, pitch, .. } = self.checked()?;
        let shape = LaunchShape::of(rows as u32, DrawParams::THREADS, DrawParams::SHARED_BYTES);
        let words = ["a block per row", "a block searches a row by histograms"];
        let mut of_gpu = env.engine.describe_alone(Self::KERNEL, shape, words, length as u64);
        of_gpu.further_kernels.extend(self.mask.map(|_| Self::MASK.entry));
        Ok(Plan {
            contract: SPEC.contract,
            direction: Direction::Largest,
            key_type: K::TYPE,
            num_segments: rows as u64,
            max_segment_size: length as u64,
            max_length_assumed: false,
            max_k: max_k as u64,
            output_pitch: pitch as u64,
            engine: EnginePlan::Gpu(of_gpu),
            reason: "logits are filtered where their buffers are".into(),
        })
    }

    /// [`Job::prepare`](crate::Job::prepare). One kernel serves all calls with logits of this size, and one
    /// more all masks.
    pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        self.checked()?;
        env.engine.prepare_kernel(Self::KERNEL)?;
        self.mask.map_or(Ok(()), |_| env.engine.prepare_kernel(Self::MASK))
    }

    /// [`Job::run`](crate::Job::run): enqueues the work on the stream of `env`. It has the errors of a job in
    /// host memory that the host can tell, and writes no output then.
    pub fn run<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.enqueue(&env.engine, Lifetimes::Ordered) }
    }

    /// [`Job::capture`](crate::Job::capture).
    ///
    /// # Safety
    ///
    /// That of [`Request::capture`](crate::Request::capture).
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.enqueue(&env.engine, Lifetimes::Captured) }
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, lifetimes: Lifetimes) -> Result<(), Error> {
        let Shape { rows, length, max_k, pitch, written } = self.checked()?;
        if written == 0 {
            return gpu.check_capture(lifetimes);
        }
        let apart = if let Rows::Apart(logits) = self.logits { Some(logits.lower()) } else { None };
        let mut launch = gpu.beside(Self::KERNEL, lifetimes)?;
        let out = launch.write(BufferName::Filtered, &mut self.out, written)?.address;
        let of_output = Vocabulary {
            logits: out,
            elements: written as u64,
            pitch: pitch as u64,
            stride: 1,
            starts: ScalarSource::immediate(0),
            mask: 0,
            mask_rows: TableRows::SHARED,
            length: length as u64,
        };
        let given = match &apart {
            Some(logits) => vocabulary(logits, [rows, length], &mut launch)?,
            None => of_output,
        };
        let eligible = launch.mask(&self.mask, [rows, length])?;
        let (k, floats) = self.rule.lower(&mut launch, rows)?;
        let mut impossible = [0; 4];
        impossible[..size_of::<K>()].copy_from_slice(bytemuck::bytes_of(&K::IMPOSSIBLE));
        let params = FilterParams {
            vocabulary: if self.mask.is_some() { of_output } else { given },
            out,
            out_pitch: pitch as u64,
            k,
            floats,
            max_k: max_k as u32,
            keeps_ties: self.keeps_ties.into(),
            is_bf16: (K::TYPE == KeyType::BF16).into(),
            impossible: u32::from_le_bytes(impossible),
        };
        launch.begin(&Scratch::NONE)?;
        if self.mask.is_some() {
            launch.turn_to(Self::MASK)?;
            let masking = FilterParams { vocabulary: masked(given, eligible), ..params };
            // SAFETY: as for the launch below. `checked` has found that each row of the mask covers the
            // logits.
            unsafe { launch.launch(rows as u32, [DrawParams::THREADS, 0], &masking) }?;
            launch.turn_to(Self::KERNEL)?;
        }
        // SAFETY: a block for each row, as the kernel asks. `checked` has found all buffers long enough, and
        // `begin` the output apart from other logits.
        unsafe { launch.launch(rows as u32, [DrawParams::THREADS, DrawParams::SHARED_BYTES], &params) }
    }
}
