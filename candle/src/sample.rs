//! From logits to tokens.

use crate::rows::Call;
use crate::{Error, TopK, cpu};
use candle_core::{CpuStorage, D, DType, Shape, Storage, Tensor};
use cluster_topk::args::{Argument, Deferred, Number};
use cluster_topk::memory::{Input, Memory, Output};
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Draw, IntoParameter, Parameter, Sampling, sample};
use cluster_topk::{Direction, Logit, Mask, MaskBits};

/// How the token of one row is drawn, or those of a whole batch. [`cluster_topk::sampling`] has the rules.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sampler {
    /// The number of candidates. A 0, or more than the row has, turns top-k off.
    pub k: usize,
    /// What the logits are divided by; 0 is greedy.
    pub temperature: f32,
    /// The least probability that survives, relative to the largest.
    pub min_p: f32,
    /// The share of the remaining probability that survives; candle's own sampler takes that of the whole
    /// vocabulary. As there, a 0 turns top-p off.
    pub top_p: f32,
    /// The seed of the row's sequence. That of a single sampler for several rows is [the batch's](Draw).
    pub seed: u64,
    /// The position of the token in its sequence. The random numbers depend only on this and the seed.
    pub position: u64,
}

impl Sampler {
    /// Top-k alone, at temperature 1 and position 0.
    #[must_use]
    pub const fn new(k: usize, seed: u64) -> Self {
        Self { k, temperature: 1.0, min_p: 0.0, top_p: 1.0, seed, position: 0 }
    }
}

impl TopK {
    /// Draws a token for each row of `logits`, among the tokens that `mask` allows. There is one sampler for
    /// each row, whose token then depends on no other row, or a single one for all.
    ///
    /// For `f32`, `f16` or `bf16` logits of shape (…, n) the tokens are `u32` of shape (…), on the same
    /// device. A row without an allowed token gives `u32::MAX`. The tokens are the same on every device
    /// and under every contract.
    ///
    /// ```
    /// use candle_core::{Device, Tensor};
    /// use cluster_topk_candle::{Sampler, TopK};
    ///
    /// let logits = Tensor::new(&[[0.1f32, 9.0, 0.4], [0.7, 0.2, 0.8]], &Device::Cpu)?;
    /// let samplers = [Sampler { top_p: 0.9, ..Sampler::new(3, 17) }, Sampler { temperature: 0.0, ..Sampler::new(2, 4) }];
    /// assert_eq!(TopK::new().sample(&logits, &samplers, None)?.to_vec1::<u32>()?, [1, 2]);
    /// # Ok::<(), candle_core::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error`] says what is wrong with `logits` or a sampler.
    pub fn sample(
        &self,
        logits: &Tensor,
        samplers: &[Sampler],
        mask: Option<&MaskBits>,
    ) -> Result<Tensor, Error> {
        let batch = &Batch::new(self, logits, samplers, mask)?;
        let dtype = logits.dtype();
        if batch.shape.elem_count() == 0 {
            return Ok(Tensor::zeros(batch.shape.clone(), DType::U32, logits.device())?);
        }
        match &*logits.storage_and_layout().0 {
            Storage::Cpu(CpuStorage::F32(logits)) => cpu::sample(batch, logits),
            Storage::Cpu(CpuStorage::F16(logits)) => cpu::sample(batch, logits),
            Storage::Cpu(CpuStorage::BF16(logits)) => cpu::sample(batch, logits),
            Storage::Cpu(_) => Err(Error::DType { dtype }),
            #[cfg(feature = "cuda")]
            Storage::Cuda(storage) => {
                use candle_core::cuda_backend::CudaStorageSlice::{BF16, F16, F32};
                match &storage.slice {
                    F32(logits) => crate::cuda::sample(batch, &self.engines, &storage.device, logits),
                    F16(logits) => crate::cuda::sample(batch, &self.engines, &storage.device, logits),
                    BF16(logits) => crate::cuda::sample(batch, &self.engines, &storage.device, logits),
                    _ => Err(Error::DType { dtype }),
                }
            }
            other => Err(Error::Device { device: other.device().location() }),
        }
    }
}

/// The samplers of a call, with an array for each parameter.
pub(crate) struct Batch<'m> {
    pub(crate) call: Call,
    /// The shape of the tokens.
    pub(crate) shape: Shape,
    max_k: usize,
    pub(crate) ks: Vec<u64>,
    /// Seeds and positions.
    pub(crate) integers: [Vec<u64>; 2],
    /// Temperatures, min-p and top-p.
    pub(crate) floats: [Vec<f32>; 3],
    pub(crate) mask: Option<&'m MaskBits>,
}

impl<'m> Batch<'m> {
    fn new(
        top: &TopK,
        logits: &Tensor,
        samplers: &[Sampler],
        mask: Option<&'m MaskBits>,
    ) -> Result<Self, Error> {
        fn each<T>(samplers: &[Sampler], field: fn(&Sampler) -> T) -> Vec<T> {
            samplers.iter().map(field).collect()
        }
        let call = Call::new(top.contract, Direction::Largest, logits, 0)?;
        let shape = Shape::from(&logits.dims()[..logits.rank() - 1]);
        let rows = shape.elem_count();
        if samplers.len() != rows && samplers.len() != 1 {
            return Err(Error::Samplers { samplers: samplers.len(), rows });
        }
        let length = logits.dim(D::Minus1)?;
        let candidates = |sampler: &Sampler| if sampler.k == 0 { length } else { sampler.k.min(length) };
        let max_k = samplers.iter().map(candidates).max().unwrap_or(0);
        let ks = samplers.iter().map(|sampler| candidates(sampler).max(1) as u64).collect();
        let integers = [each(samplers, |row| row.seed), each(samplers, |row| row.position)];
        let floats = [
            each(samplers, |row| row.temperature),
            each(samplers, |row| row.min_p),
            each(samplers, |row| if row.top_p == 0.0 { 1.0 } else { row.top_p }),
        ];

        // A GPU would clamp wrong parameters. The CPU engine refuses them, also for rows without logits.
        let (draw, mut tokens) = (Draw { seed: 0, position: 0 }, vec![0; samplers.len()]);
        let [temperatures, min_ps, top_ps] = floats.each_ref().map(DeferredSequence::new);
        let empty = sample(Segments::rows(&[0f32; 0], samplers.len(), 0), 0, draw, &mut tokens);
        empty.temperature(temperatures).min_p(min_ps).top_p(top_ps).run(&Env::cpu())?;
        Ok(Self { call, shape, max_k, ks, integers, floats, mask })
    }

    /// Whether one sampler serves all rows.
    fn is_single(&self) -> bool {
        self.ks.len() == 1
    }

    fn parameter<'i, T: Number, M: Memory>(
        &self,
        numbers: impl Input<'i, Elem = T, Memory = M>,
    ) -> Parameter<'i, T, M> {
        if self.is_single() {
            Deferred::new(numbers).into_parameter()
        } else {
            DeferredSequence::new(numbers).into_parameter()
        }
    }

    /// The call, for copies of the arrays in the memory of the logits.
    pub(crate) fn sampling<'i, 'o, K: Logit, M: Memory>(
        &self,
        logits: Segments<'i, K, M, usize>,
        ks: impl Input<'i, Elem = u64, Memory = M>,
        integers: [impl Input<'i, Elem = u64, Memory = M>; 2],
        floats: [impl Input<'i, Elem = f32, Memory = M>; 3],
        mask: Option<Mask<'i, M>>,
        tokens: impl Output<'o, Elem = i32, Memory = M>,
    ) -> Sampling<'i, 'o, K, M> {
        let ([seed, position], [temperature, min_p, top_p]) =
            (integers.map(|each| self.parameter(each)), floats.map(|each| self.parameter(each)));
        let k = if self.is_single() {
            self.max_k.lower()
        } else {
            DeferredSequence::new(ks).bounds(1..=self.max_k.max(1)).lower()
        };
        let sampling = sample(logits, k, Draw { seed, position }, tokens);
        let sampling = sampling.temperature(temperature).min_p(min_p).top_p(top_p);
        match mask {
            Some(mask) => sampling.mask(mask),
            None => sampling,
        }
    }
}
