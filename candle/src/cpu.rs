//! Tensors in host memory.

use crate::rows::Call;
use crate::sample::Batch;
use crate::{Error, dispatch_dtype};
use candle_core::{CpuStorage, Device, Tensor, WithDType};
use cluster_topk::{Env, Key, Logit, Plan, filled};

pub(crate) fn select(call: &Call, keys: &CpuStorage) -> Result<(Tensor, Tensor), Error> {
    dispatch_dtype!(call, keys, CpuStorage, keys => run(call, keys))
}

pub(crate) fn plan(call: &Call, keys: &CpuStorage) -> Result<Plan, Error> {
    dispatch_dtype!(call, keys, CpuStorage, keys => {
        let (mut values, mut indices) = results(call)?;
        let request = call.request(&keys[call.start..], &mut values, &mut indices);
        Ok(request.plan(&Env::cpu().require_contract(call.contract)?)?)
    })
}

fn run<K: Key + WithDType>(call: &Call, keys: &[K]) -> Result<(Tensor, Tensor), Error> {
    let (mut values, mut indices) = results(call)?;
    let request = call.request(&keys[call.start..], &mut values, &mut indices);
    request.run(&Env::cpu().require_contract(call.contract)?)?;
    let values = Tensor::from_vec(values, call.shape.clone(), &Device::Cpu)?;
    let indices = Tensor::from_vec(indices, call.shape.clone(), &Device::Cpu)?;
    Ok((values, indices))
}

pub(crate) fn sample<K: Logit>(batch: &Batch<'_>, logits: &[K]) -> Result<Tensor, Error> {
    let mut tokens = filled(0, batch.shape.elem_count())?;
    let mask = batch.mask.map(|mask| mask.mask());
    let rows = batch.call.segments(&logits[batch.call.start..]);
    batch
        .sampling(rows, &batch.ks, batch.integers.each_ref(), batch.floats.each_ref(), mask, &mut tokens)
        .run(&Env::cpu())?;
    Ok(Tensor::from_vec(
        tokens.into_iter().map(i32::cast_unsigned).collect(),
        batch.shape.clone(),
        &Device::Cpu,
    )?)
}

/// Allocates the output buffers. For a broadcast tensor, they can be much larger than the input's storage.
fn results<K: Key>(call: &Call) -> Result<(Vec<K>, Vec<u32>), Error> {
    let count = call.shape.elem_count();
    Ok((filled(K::zeroed(), count)?, filled(0, count)?))
}
