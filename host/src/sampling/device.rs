//! Sampling from logits in device memory: a selection into the workspace, and a kernel that draws.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::parameter::Place;
use super::{Candidates, Parameter, Rule, SPEC, Sampling, Shape, Survivors};
use crate::call::{Call, Form};
use crate::composite::{Outline, composite};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{Beside, DeviceMemory, DeviceView, Gpu, Lifetimes, Scratch};
use crate::key::KeyType;
use crate::logit::Logit;
use crate::memory::Memory;
use crate::requirement::Contract;
use crate::validate::row_elements;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{DrawParams, Eligibility, RowParameter, ScalarSource, TableRows, Vocabulary};
use cluster_topk_abi::plan::KernelName;

impl<'i, K: Logit> Candidates<'i, K, DeviceMemory> {
    /// The selection into parts of the workspace, and the addresses of its logits and tokens.
    fn planned(
        self,
        gpu: &Gpu,
        shape: Shape,
        scratch: &mut Scratch,
    ) -> Result<(Call<'i, 'static, K, DeviceMemory>, [u64; 2]), Error> {
        let all = shape.rows.saturating_mul(shape.selected());
        let (logits, tokens) = (scratch.take(all), scratch.take(all));
        let call = scratch.serve(
            gpu,
            self.selection(shape.selected(), logits.view_mut(), tokens.view_mut()),
            &SPEC,
        )?;
        Ok((call, [logits.address, tokens.address]))
    }
}

/// Where a kernel finds rows that [`dimensions`](crate::rows::dimensions) has checked, without a mask.
pub(super) fn vocabulary<'s, K: Logit>(
    (logits, form, stride): &'s (DeviceView<'_, K>, Form<'_, DeviceMemory>, usize),
    [rows, length]: [usize; 2],
    launch: &mut Beside<'s>,
) -> Result<Vocabulary, Error> {
    let Form::Rows { pitch, starts, .. } = form else { return Err(Error::NotRows) };
    let (pitch, length) = (pitch.unwrap_or(length) as u64, length as u64);
    let elements = match starts {
        Some(_) => DeviceMemory::view_len(logits),
        None => row_elements(rows as u64, pitch, length, *stride) as usize,
    };
    let starts = match starts {
        Some(starts) => launch.sequence(BufferName::Starts, starts, rows)?,
        None => ScalarSource::immediate(0),
    };
    Ok(Vocabulary {
        logits: launch.read(BufferName::Keys, logits, elements)?,
        elements: elements as u64,
        pitch,
        stride: *stride as u64,
        starts,
        mask: 0,
        mask_rows: TableRows::SHARED,
        length,
    })
}

/// The same rows under a mask. One without a row is not read: the selection or the filter leaves no token
/// where a map names one.
pub(super) const fn masked(vocabulary: Vocabulary, eligible: Eligibility) -> Vocabulary {
    let mask = if eligible.rows.count > 0 { eligible.mask } else { 0 };
    Vocabulary { mask, mask_rows: eligible.rows, ..vocabulary }
}

composite!([K: Logit] Sampling<'_, '_, K, DeviceMemory>; ['o, K: Logit] Sampling<'_, 'o, K, DeviceMemory>: 'o);

impl<'i, K: Logit> Sampling<'i, '_, K, DeviceMemory> {
    const LOG_SOFTMAX: KernelName = kernel_for!(K::TYPE.width(), "draw", "_log_softmax");

    const fn kernel(shape: Shape) -> KernelName {
        match shape.is_sorted {
            true => kernel_for!(K::TYPE.width(), "draw", "_sorted"),
            false => kernel_for!(K::TYPE.width(), "draw", "_unsorted"),
        }
    }

    fn outline(&self, gpu: &Gpu, _: Contract) -> Result<Outline<'i, K>, Error> {
        let (shape, mut scratch) = (self.checked()?, Scratch::NONE);
        let (first, _) = self.candidates.planned(gpu, shape, &mut scratch)?;
        let kernels =
            [Some(Self::kernel(shape)), self.wants_log_softmax().then_some(Self::LOG_SOFTMAX), None];
        Ok(Outline { spec: SPEC, first, later: Vec::new(), kernels, workspace_bytes: scratch.used })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, _: Contract, lifetimes: Lifetimes) -> Result<(), Error> {
        let shape @ Shape { rows, length, max_k, .. } = self.checked()?;
        if rows == 0 {
            return gpu.check_capture(lifetimes);
        }
        let (whole_rows, wants_log_softmax) = (self.candidates.logits.lower(), self.wants_log_softmax());
        let mut launch = gpu.beside(Self::kernel(shape), lifetimes)?;
        if wants_log_softmax {
            // A kernel that cannot be loaded must fail the call before anything is written.
            gpu.prepare_kernel(Self::LOG_SOFTMAX)?;
        }
        let mut scratch = launch.scratch(&mut self.workspace)?;
        let (selection, [logits, candidates]) = self.candidates.planned(gpu, shape, &mut scratch)?;
        let [survivors, probabilities] = match &mut self.survivors {
            Some(Survivors { tokens, probabilities }) => [
                launch.write(BufferName::Survivors, tokens, rows * max_k)?.address,
                launch.write(BufferName::Probabilities, probabilities, rows * max_k)?.address,
            ],
            None => [0; 2],
        };
        let (k, [temperature, min_p, top_p]) = self.rule.lower(&mut launch, rows)?;
        let unmasked = vocabulary(&whole_rows, [rows, length], &mut launch)?;
        let params = DrawParams {
            logits,
            candidates,
            tokens: launch.write(BufferName::Tokens, &mut self.tokens, rows)?.address,
            survivors,
            probabilities,
            log_probabilities: match &mut self.log_probabilities {
                Some((_, out)) => launch.write(BufferName::LogProbabilities, out, rows)?.address,
                None => 0,
            },
            vocabulary: masked(unmasked, launch.mask(&self.candidates.mask, [rows, length])?),
            k,
            seed: self.seed.lower(&mut launch, BufferName::Seeds, rows, u64::from)?,
            position: self.position.lower(&mut launch, BufferName::Positions, rows, u64::from)?,
            temperature,
            min_p,
            top_p,
            max_k: max_k as u32,
            pitch: shape.selected() as u32,
            threads: (max_k as u32).next_multiple_of(32).clamp(32, DrawParams::THREADS),
            is_bf16: (K::TYPE == KeyType::BF16).into(),
        };
        launch.begin(&scratch)?;
        // SAFETY: the caller's promise. The launch whose workspace the selection uses has begun.
        unsafe { gpu.select(selection, &SPEC, lifetimes) }?;
        let shared = if shape.is_sorted { DrawParams::REDUCTION_BYTES } else { DrawParams::SHARED_BYTES };
        // SAFETY: a block for each row, behind the selection of its candidates. `checked` has found all
        // buffers long enough.
        unsafe { launch.launch(rows as u32, [params.threads, shared], &params) }?;
        if wants_log_softmax {
            launch.turn_to(Self::LOG_SOFTMAX)?;
            let params = DrawParams { threads: DrawParams::THREADS, ..params };
            // SAFETY: as above, behind the draw.
            unsafe { launch.launch(rows as u32, [params.threads, DrawParams::REDUCTION_BYTES], &params) }?;
        }
        Ok(())
    }
}

impl Rule<'_, DeviceMemory> {
    /// `k`, and temperature, min-p and top-p.
    pub(super) fn lower<'s>(
        &'s self,
        launch: &mut Beside<'s>,
        rows: usize,
    ) -> Result<(ScalarSource, [RowParameter; 3]), Error> {
        let float = |value: f32| value.to_bits().into();
        let floats = [
            self.temperature.lower(launch, BufferName::Temperatures, rows, float)?,
            self.min_p.lower(launch, BufferName::MinPs, rows, float)?,
            self.top_p.lower(launch, BufferName::TopPs, rows, float)?,
        ];
        Ok((launch.number(BufferName::Ks, &self.k, rows)?, floats))
    }
}

impl<T: Copy> Parameter<'_, T, DeviceMemory> {
    fn lower<'s>(
        &'s self,
        launch: &mut Beside<'s>,
        name: BufferName,
        rows: usize,
        bits: fn(T) -> u64,
    ) -> Result<RowParameter, Error> {
        let (view, count, step) = match &self.0 {
            Place::Immediate(value) => return Ok(RowParameter { address: 0, step: 0, bits: bits(*value) }),
            Place::Shared(view) => (view, 1, 0),
            Place::Rows(view) => (view, rows, size_of::<T>() as u64),
        };
        Ok(RowParameter { address: launch.read(name, view, count)?, step, bits: 0 })
    }
}
