//! Sampling from logits in device memory: a selection into the workspace, and the kernel `draw`.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::parameter::Place;
use super::{Candidates, Parameter, SPEC, Sampling, Survivors};
use crate::call::Call;
use crate::env::{Engine, Env};
use crate::error::{BufferName, Error};
use crate::gpu::{Beside, DeviceMemory, Gpu, Lifetimes, Scratch};
use crate::key::KeyType;
use crate::logit::Logit;
use crate::plan::Plan;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{DrawParams, RowParameter};
use cluster_topk_abi::plan::KernelName;

impl<'i, K: Logit> Candidates<'i, K, DeviceMemory> {
    /// The selection into parts of the workspace, and the addresses of its logits and tokens.
    fn planned(
        self,
        gpu: &Gpu,
        [rows, pitch]: [usize; 2],
        scratch: &mut Scratch,
    ) -> Result<(Call<'i, 'static, K, DeviceMemory>, [u64; 2]), Error> {
        let all = rows.saturating_mul(pitch);
        let (logits, tokens) = (scratch.take(all), scratch.take(all));
        let call = scratch.serve(gpu, self.selection(pitch, logits.view_mut(), tokens.view_mut()), &SPEC)?;
        Ok((call, [logits.address, tokens.address]))
    }
}

impl<K: Logit> Sampling<'_, '_, K, DeviceMemory> {
    const KERNEL: KernelName = kernel_for!(K::TYPE.width(), "draw");

    /// The size of the [workspace](Self::workspace) in bytes: the candidates, and what their [selection](crate::Request::workspace_bytes) needs.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about the workspace, the buffers' addresses or the driver.
    pub fn workspace_bytes<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<usize, Error> {
        let mut scratch = Scratch::NONE;
        self.candidates.planned(&env.engine, self.checked()?, &mut scratch)?;
        Ok(scratch.used)
    }

    /// The [plan](crate::Request::plan) of the selection of the candidates.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about the workspace and the buffers' addresses.
    pub fn plan<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<Plan, Error> {
        let (selection, _) = self.candidates.planned(&env.engine, self.checked()?, &mut { Scratch::NONE })?;
        Engine::plan(&env.engine, &selection, &SPEC)
    }

    /// Loads the kernels, as [`Request::prepare`](crate::Request::prepare) does.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about the workspace and the buffers' addresses.
    pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        let (selection, _) = self.candidates.planned(&env.engine, self.checked()?, &mut { Scratch::NONE })?;
        env.engine.prepare(&selection, &SPEC)?;
        env.engine.prepare_kernel(Self::KERNEL)
    }

    /// Enqueues the work on the stream of `env`, whose requirement, target architectures and backend are ignored.
    ///
    /// # Errors
    ///
    /// [`Error::NotRows`], [`Error::BadParameter`], and those of [`Request::run`](crate::Request::run). No output is written then.
    pub fn run<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.enqueue(&env.engine, Lifetimes::Ordered) }
    }

    /// Adds the call to the CUDA graph that the engine's stream is being captured into. To get other tokens from each launch, keep the positions in a
    /// [`Parameter`], and advance them.
    ///
    /// # Errors
    ///
    /// Those of `run` and of [`Request::capture`](crate::Request::capture).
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
        let [rows, pitch] = self.checked()?;
        if rows == 0 {
            return gpu.check_capture(lifetimes);
        }
        let mut launch = gpu.beside(Self::KERNEL, lifetimes)?;
        let mut scratch = launch.scratch(&mut self.workspace)?;
        let (selection, [logits, candidates]) = self.candidates.planned(gpu, [rows, pitch], &mut scratch)?;
        let [survivors, probabilities] = match &mut self.survivors {
            Some(Survivors { tokens, probabilities }) => [
                launch.write(BufferName::Survivors, tokens, rows * pitch)?.address,
                launch.write(BufferName::Probabilities, probabilities, rows * pitch)?.address,
            ],
            None => [0; 2],
        };
        let float = |value: f32| value.to_bits().into();
        let params = DrawParams {
            logits,
            candidates,
            tokens: launch.write(BufferName::Tokens, &mut self.tokens, rows)?.address,
            survivors,
            probabilities,
            k: launch.number(BufferName::Ks, &self.candidates.k, rows)?,
            seed: self.seed.lower(&mut launch, BufferName::Seeds, rows, u64::from)?,
            position: self.position.lower(&mut launch, BufferName::Positions, rows, u64::from)?,
            temperature: self.temperature.lower(&mut launch, BufferName::Temperatures, rows, float)?,
            min_p: self.min_p.lower(&mut launch, BufferName::MinPs, rows, float)?,
            top_p: self.top_p.lower(&mut launch, BufferName::TopPs, rows, float)?,
            pitch: pitch as u32,
            is_bf16: (K::TYPE == KeyType::BF16).into(),
        };
        launch.begin(&scratch)?;
        // SAFETY: the caller's promise. The launch whose workspace the selection uses has begun.
        unsafe { gpu.select(selection, &SPEC, lifetimes) }?;
        // SAFETY: a block for each row, behind the selection of its candidates. `checked` has found all buffers long enough.
        unsafe { launch.launch(rows as u32, [DrawParams::THREADS, DrawParams::SHARED_BYTES], &params) }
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
