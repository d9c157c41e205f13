//! Token sampling from logits.

use crate::rows::TensorCall;
use crate::{Error, TopK, cpu};
use candle_core::{CpuStorage, D, DType, Shape, Storage, Tensor};
use cluster_topk::args::{Argument, Deferred, Number};
use cluster_topk::memory::{Input, Memory, Output};
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Draw, IntoParameter, Parameter, Sampling, sample};
use cluster_topk::{Direction, Logit, Mask, MaskBits};

/// The sampling parameters for one row, or for a whole batch.
///
/// See [`cluster_topk::sampling`] for how the parameters are applied.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sampler {
    /// The number of tokens that top-k keeps. Top-k is disabled if `k` is 0 or exceeds the row length.
    pub k: usize,
    /// The temperature that the logits are divided by. A temperature of 0 selects greedy decoding.
    pub temperature: f32,
    /// The min-p threshold: the lowest probability that a token needs to be kept, as a fraction of the
    /// highest probability.
    pub min_p: f32,
    /// The top-p threshold, as a fraction of the probability mass that remains after top-k and min-p.
    ///
    /// This differs from candle's own sampler, which measures top-p against the whole vocabulary. As in
    /// candle, a value of 0 disables top-p.
    pub top_p: f32,
    /// The random seed of the row's sequence.
    ///
    /// If one sampler is used for several rows, its seed is combined with the row index, so each row gets an
    /// independent random stream. See [`Draw`].
    pub seed: u64,
    /// The position of the token in its sequence. The random numbers depend only on the position and the
    /// [`seed`](Self::seed), not on earlier calls.
    pub position: u64,
}

impl Sampler {
    /// Creates a top-k sampler with temperature 1 and position 0. Min-p and top-p are disabled.
    #[must_use]
    pub const fn new(k: usize, seed: u64) -> Self {
        Self { k, temperature: 1.0, min_p: 0.0, top_p: 1.0, seed, position: 0 }
    }
}

impl TopK {
    /// Samples one token from each row of `logits`. If you pass a `mask`, only the tokens that it allows can
    /// be sampled.
    ///
    /// Pass either one sampler per row, or a single sampler for all rows. With one sampler per row, the token
    /// of a row does not depend on the other rows.
    ///
    /// `logits` must be an `f32`, `f16` or `bf16` tensor of shape (…, n). The result is a `u32` tensor of
    /// shape (…) on the same device. A row that has no allowed token yields `u32::MAX`. The sampled tokens
    /// are the same on every device and under every contract.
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
    /// Returns an [`Error`] if `logits` or a sampler is invalid.
    pub fn sample(
        &self,
        logits: &Tensor,
        samplers: &[Sampler],
        mask: Option<&MaskBits>,
    ) -> Result<Tensor, Error> {
        let batch = &SamplerBatch::new(self, logits, samplers, mask)?;
        let dtype = logits.dtype();
        if batch.output_shape.elem_count() == 0 {
            return Ok(Tensor::zeros(batch.output_shape.clone(), DType::U32, logits.device())?);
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

/// The samplers of a call, stored as one array per parameter.
pub(crate) struct SamplerBatch<'m> {
    /// The layout of the rows of logits. Its `k` and output shape are not used.
    pub(crate) call: TensorCall,
    /// The shape of the output tensor, which is that of the logits without the last dimension.
    pub(crate) output_shape: Shape,
    /// The largest `k` of any sampler. A sampler that disables top-k counts as having the row length.
    max_k: usize,
    /// Each sampler's `k`, which is the row length if top-k is disabled. For empty rows it is 1, because a
    /// per-row `k` is declared to be at least 1.
    pub(crate) ks: Vec<u64>,
    pub(crate) seeds_and_positions: [Vec<u64>; 2],
    /// The temperatures, the min-p thresholds and the top-p thresholds.
    pub(crate) float_parameters: [Vec<f32>; 3],
    pub(crate) mask: Option<&'m MaskBits>,
}

impl<'m> SamplerBatch<'m> {
    fn new(
        top_k: &TopK,
        logits: &Tensor,
        samplers: &[Sampler],
        mask: Option<&'m MaskBits>,
    ) -> Result<Self, Error> {
        fn collect_field<T>(samplers: &[Sampler], field: fn(&Sampler) -> T) -> Vec<T> {
            samplers.iter().map(field).collect()
        }
        // Sampling only uses the call's row layout.
        let unused_k = 0;
        let call = TensorCall::new(top_k.contract, Direction::Largest, logits, unused_k)?;
        let output_shape = Shape::from(&logits.dims()[..logits.rank() - 1]);
        let rows = output_shape.elem_count();
        if samplers.len() != rows && samplers.len() != 1 {
            return Err(Error::Samplers { samplers: samplers.len(), rows });
        }
        let length = logits.dim(D::Minus1)?;
        let effective_k = |sampler: &Sampler| if sampler.k == 0 { length } else { sampler.k.min(length) };
        let max_k = samplers.iter().map(effective_k).max().unwrap_or(0);
        let ks = samplers.iter().map(|sampler| effective_k(sampler).max(1) as u64).collect();
        let seeds_and_positions = [
            collect_field(samplers, |sampler| sampler.seed),
            collect_field(samplers, |sampler| sampler.position),
        ];
        let float_parameters = [
            collect_field(samplers, |sampler| sampler.temperature),
            collect_field(samplers, |sampler| sampler.min_p),
            // candle disables top-p with 0, and `cluster-topk` with 1.
            collect_field(samplers, |sampler| if sampler.top_p == 0.0 { 1.0 } else { sampler.top_p }),
        ];

        // Validate the parameters by sampling from empty rows on the CPU. The CPU engine rejects invalid
        // values even if there are no logits, whereas a GPU would silently clamp them.
        let (draw, mut tokens) = (Draw { seed: 0, position: 0 }, vec![0; samplers.len()]);
        let [temperatures, min_ps, top_ps] = float_parameters.each_ref().map(DeferredSequence::new);
        let (row_length, k) = (0, 0);
        let validation = sample(Segments::rows(&[0f32; 0], samplers.len(), row_length), k, draw, &mut tokens);
        validation.temperature(temperatures).min_p(min_ps).top_p(top_ps).run(&Env::cpu())?;
        Ok(Self { call, output_shape, max_k, ks, seeds_and_positions, float_parameters, mask })
    }

    /// Returns whether a single sampler applies to all rows.
    fn has_single_sampler(&self) -> bool {
        self.ks.len() == 1
    }

    /// Converts a parameter's array into either one value for all rows, or one value per row.
    fn to_parameter<'i, T: Number, M: Memory>(
        &self,
        values: impl Input<'i, Elem = T, Memory = M>,
    ) -> Parameter<'i, T, M> {
        if self.has_single_sampler() {
            Deferred::new(values).into_parameter()
        } else {
            DeferredSequence::new(values).into_parameter()
        }
    }

    /// Builds the sampling request. `ks`, `seeds_and_positions` and `float_parameters` must be this batch's
    /// arrays of the same names, or copies of them, in the same memory space as the logits.
    pub(crate) fn build_sampling<'i, 'o, K: Logit, M: Memory>(
        &self,
        logits: Segments<'i, K, M, usize>,
        ks: impl Input<'i, Elem = u64, Memory = M>,
        seeds_and_positions: [impl Input<'i, Elem = u64, Memory = M>; 2],
        float_parameters: [impl Input<'i, Elem = f32, Memory = M>; 3],
        mask: Option<Mask<'i, M>>,
        tokens: impl Output<'o, Elem = i32, Memory = M>,
    ) -> Sampling<'i, 'o, K, M> {
        let [seed, position] = seeds_and_positions.map(|values| self.to_parameter(values));
        let [temperature, min_p, top_p] = float_parameters.map(|values| self.to_parameter(values));
        let k = if self.has_single_sampler() {
            // `lower` gives both branches the same type.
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
