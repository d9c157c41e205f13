//! Selection and sampling for tensors in host memory.

use crate::rows::TensorCall;
use crate::sample::SamplerBatch;
use crate::{Error, dispatch_dtype};
use candle_core::{CpuStorage, Device, Tensor, WithDType};
use cluster_topk::{Env, Key, Logit, Plan, try_filled_vec};

pub(crate) fn select(call: &TensorCall, keys: &CpuStorage) -> Result<(Tensor, Tensor), Error> {
    dispatch_dtype!(call, keys, CpuStorage, keys => select_typed(call, keys))
}

pub(crate) fn plan(call: &TensorCall, keys: &CpuStorage) -> Result<Plan, Error> {
    dispatch_dtype!(call, keys, CpuStorage, keys => {
        let (mut values, mut indices) = allocate_outputs(call)?;
        let request = call.request(&keys[call.start_offset..], &mut values, &mut indices);
        Ok(request.plan(&Env::cpu().require_contract(call.contract)?)?)
    })
}

fn select_typed<K: Key + WithDType>(call: &TensorCall, keys: &[K]) -> Result<(Tensor, Tensor), Error> {
    let (mut values, mut indices) = allocate_outputs(call)?;
    let request = call.request(&keys[call.start_offset..], &mut values, &mut indices);
    request.run(&Env::cpu().require_contract(call.contract)?)?;
    let values = Tensor::from_vec(values, call.output_shape.clone(), &Device::Cpu)?;
    let indices = Tensor::from_vec(indices, call.output_shape.clone(), &Device::Cpu)?;
    Ok((values, indices))
}

pub(crate) fn sample<K: Logit>(batch: &SamplerBatch<'_>, logits: &[K]) -> Result<Tensor, Error> {
    let mut tokens = try_filled_vec(0, batch.output_shape.elem_count())?;
    let mask = batch.mask.map(|mask| mask.mask());
    let rows = batch.call.segments(&logits[batch.call.start_offset..]);
    batch
        .build_sampling(
            rows,
            &batch.ks,
            batch.seeds_and_positions.each_ref(),
            batch.float_parameters.each_ref(),
            mask,
            &mut tokens,
        )
        .run(&Env::cpu())?;
    // A row without a token gets −1, which becomes `u32::MAX`.
    Ok(Tensor::from_vec(
        tokens.into_iter().map(i32::cast_unsigned).collect(),
        batch.output_shape.clone(),
        &Device::Cpu,
    )?)
}

/// Allocates the output buffers. For a broadcast tensor, they can be much larger than the input's storage.
fn allocate_outputs<K: Key>(call: &TensorCall) -> Result<(Vec<K>, Vec<u32>), Error> {
    let count = call.output_shape.elem_count();
    Ok((try_filled_vec(K::zeroed(), count)?, try_filled_vec(0, count)?))
}
