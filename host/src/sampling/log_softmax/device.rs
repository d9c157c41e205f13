//! The best log-probabilities of logits in device memory: a selection, and a kernel that adds up each row.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::LogSoftmaxTopK;
use crate::composite::{Outline, composite};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, Lifetimes, Scratch, Search, SearchKernels};
use crate::key::KeyType;
use crate::logit::Logit;
use crate::payload::Index;
use crate::requirement::Contract;
use crate::sampling::SPEC;
use crate::sampling::device::{masked, vocabulary};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{LogSoftmaxParams, PassedLogit};

/// The launch that adds up `[rows, length]` logits and writes log-probabilities.
pub(in crate::sampling) fn summation<K: Logit>(gpu: &Gpu, dimensions: [usize; 2]) -> Search {
    let width = K::TYPE.width();
    let kernels = SearchKernels {
        for_teams: kernel_for!(width, "draw", "_short_log_softmax"),
        for_blocks: kernel_for!(width, "draw", "_log_softmax"),
        for_clusters: kernel_for!(width, "draw_cluster", "_log_softmax"),
    };
    gpu.summation(kernels, dimensions)
}

composite!(
    [K: Logit, I: Index] LogSoftmaxTopK<'_, '_, K, I, DeviceMemory>;
    ['o, K: Logit, I: Index] LogSoftmaxTopK<'_, 'o, K, I, DeviceMemory>: 'o
);

impl<'i, K: Logit, I: Index> LogSoftmaxTopK<'i, '_, K, I, DeviceMemory> {
    fn outline(&self, gpu: &Gpu, _: Contract) -> Result<Outline<'i, K>, Error> {
        let dimensions @ [rows, _] = self.checked()?;
        // It stands in for the caller's buffer, so it counts towards no workspace.
        let indices = { Scratch::NONE }.take::<I>(rows * self.k);
        let mut scratch = Scratch::NONE;
        let first = scratch.serve(gpu, self.candidates.tokens(self.k, indices.view_mut()), &SPEC)?;
        let log_softmax = Some(summation::<K>(gpu, dimensions));
        Ok(Outline {
            spec: SPEC,
            first,
            later: Vec::new(),
            kernels: [None; 3],
            log_softmax,
            workspace_bytes: scratch.used,
        })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, _: Contract, lifetimes: Lifetimes) -> Result<(), Error> {
        let dimensions @ [rows, _] = self.checked()?;
        if rows == 0 {
            return gpu.check_capture(lifetimes);
        }
        let (whole_rows, sum) = (self.candidates.logits.lower(), summation::<K>(gpu, dimensions));
        let mut launch = gpu.beside(sum.kernel, lifetimes)?;
        let mut scratch = launch.scratch(&mut self.workspace)?;
        let indices = launch.write(BufferName::Tokens, &mut self.indices, rows * self.k)?;
        let selection = scratch.serve(gpu, self.candidates.tokens(self.k, indices.view_mut()), &SPEC)?;
        let unmasked = vocabulary(&whole_rows, dimensions, &mut launch)?;
        let params = LogSoftmaxParams {
            logit_rows: masked(unmasked, launch.mask(&self.candidates.mask, dimensions)?),
            ids: 0,
            id_pitch: 0,
            temperature: self.temperature.lower_float(&mut launch, BufferName::Temperatures, rows)?,
            tokens: indices.address,
            log_probabilities: launch
                .write(BufferName::LogProbabilities, &mut self.log_probabilities, rows * self.k)?
                .address,
            log_sum_exps: match &mut self.log_sum_exps {
                Some(out) => launch.write(BufferName::LogSumExps, out, rows)?.address,
                None => 0,
            },
            k: self.k as u32,
            words_per_token: size_of::<I>() as u32 / 4,
            first_id: 0,
            passed_logit: PassedLogit::None,
            is_bf16: (K::TYPE == KeyType::BF16).into(),
            reserved: 0,
        };
        launch.begin(&scratch)?;
        // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
        unsafe { gpu.select(selection, &SPEC, lifetimes) }?;
        // SAFETY: behind the selection. `checked` has found all buffers and the mask long enough.
        unsafe { sum.launch(&launch, params) }
    }
}
