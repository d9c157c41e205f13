//! CUDA tensors.
//!
//! candle allocates and frees tensors in stream order, on the stream of their device. The engine normally
//! runs on the same stream, so no synchronization is needed. The exception is a device created by
//! `Device::new_cuda`, which uses the per-thread default stream. An engine rejects that stream because it
//! differs between threads. For such a device, the engine has its own stream, and the two streams are
//! synchronized before and after each call.
#![allow(unsafe_code, reason = "addresses of candle's buffers go to an engine on another stream")]

use crate::rows::Call;
use crate::sample::Batch;
use crate::{Error, dispatch_dtype};
use candle_core::cuda_backend::{CudaDType, CudaStorageSlice, DeviceId, WrapErr};
use candle_core::op::BackpropOp;
use candle_core::{CudaDevice, CudaStorage, Storage, Tensor};
use cluster_topk::cudarc::driver::{
    CudaContext, CudaSlice, CudaStream, DevicePtr, DevicePtrMut, DeviceRepr, DriverError,
};
use cluster_topk::gpu::{DeviceView, DeviceViewMut};
use cluster_topk::{Env, Gpu, Key, Logit, Plan};
use std::mem::DropGuard;
use std::sync::{Arc, Mutex, PoisonError};

/// A cache with one engine for each device that has been used.
#[derive(Clone, Debug, Default)]
pub(crate) struct EngineCache(Arc<Mutex<Vec<(DeviceId, Gpu)>>>);

impl EngineCache {
    fn of(&self, device: &CudaDevice) -> Result<Gpu, Error> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, gpu)) = known.iter().find(|(id, _)| *id == device.id()) {
            return Ok(gpu.clone());
        }
        let stream = device.cuda_stream();
        let gpu = match Gpu::on(stream.clone()) {
            Err(cluster_topk::Error::PerThreadStream { .. }) => {
                // From an object of its own: with a second stream in candle's, cudarc would record events for
                // every operation of candle's.
                let context = CudaContext::new(stream.context().ordinal()).w()?;
                Gpu::on(context.new_stream().w()?)
            }
            gpu => gpu,
        }?;
        known.push((device.id(), gpu.clone()));
        Ok(gpu)
    }
}

pub(crate) fn select(call: &Call, engines: &EngineCache, keys: &CudaStorage) -> Result<(Tensor, Tensor), Error> {
    dispatch_dtype!(call, &keys.slice, CudaStorageSlice, elements => run(call, engines, &keys.device, elements))
}

pub(crate) fn plan(call: &Call, engines: &EngineCache, keys: &CudaStorage) -> Result<Plan, Error> {
    let env = Env::gpu(engines.of(&keys.device)?).require_contract(call.contract)?;
    dispatch_dtype!(call, &keys.slice, CudaStorageSlice, elements => {
        let (mut values, mut indices) = results(call, &keys.device)?;
        let elements = elements.slice(call.start..);
        let request = call.request(&elements, &mut values, &mut indices);
        // The same workspace as for a call: the choice of the backend depends on it.
        Ok(match request.workspace_bytes(&env)? {
            0 => request.plan(&env)?,
            bytes => request.workspace(&mut env.engine().stream().alloc_zeros::<u8>(bytes).w()?).plan(&env)?,
        })
    })
}

fn run<K: Key + CudaDType + DeviceRepr>(
    call: &Call,
    engines: &EngineCache,
    device: &CudaDevice,
    keys: &CudaSlice<K>,
) -> Result<(Tensor, Tensor), Error> {
    let env = Env::gpu(engines.of(device)?).require_contract(call.contract)?;
    let (ours, theirs) = (env.engine().stream(), &device.cuda_stream());
    let (mut values, mut indices) = results::<K>(call, device)?;
    let (values_len, indices_len) = (values.len(), indices.len());
    {
        // cudarc's notes of who uses a buffer are made on candle's stream when these are dropped: after the
        // call.
        let (keys_at, _read) = keys.device_ptr(theirs);
        let (values_at, _written) = values.device_ptr_mut(theirs);
        let (indices_at, _written_too) = indices.device_ptr_mut(theirs);
        let request = || {
            let keys_at = keys_at + (call.start * size_of::<K>()) as u64;
            // SAFETY: the rest of the buffer from `start` on, which candle has initialised. It is freed in
            // the order of candle's stream, which is the engine's or waits for it.
            let keys = unsafe { DeviceView::<K>::from_raw(keys_at, keys.len() - call.start) };
            // SAFETY: a whole buffer, which is freed in the same order, and which nobody else knows yet.
            let values = unsafe { DeviceViewMut::<K>::from_raw(values_at, values_len) };
            // SAFETY: as above.
            let indices = unsafe { DeviceViewMut::<u32>::from_raw(indices_at, indices_len) };
            call.request(keys, values, indices)
        };
        let mut workspace = match request().workspace_bytes(&env)? {
            0 => None,
            // SAFETY: the kernels write what they read of a workspace.
            bytes => Some(unsafe { ours.alloc::<u8>(bytes) }.w()?),
        };
        let _joined = if ours == theirs { None } else { Some(joined(ours, theirs).w()?) };
        match &mut workspace {
            None => request().run(&env)?,
            Some(workspace) => request().workspace(workspace).run(&env)?,
        }
    }
    let tensor =
        |storage| Tensor::from_storage(Storage::Cuda(storage), call.shape.clone(), BackpropOp::none(), false);
    Ok((
        tensor(CudaStorage::wrap_cuda_slice(values, device.clone())),
        tensor(CudaStorage::wrap_cuda_slice(indices, device.clone())),
    ))
}

/// Samples tokens for a non-empty batch.
pub(crate) fn sample<K: Logit + DeviceRepr>(
    batch: &Batch<'_>,
    engines: &EngineCache,
    device: &CudaDevice,
    logits: &CudaSlice<K>,
) -> Result<Tensor, Error> {
    let env = Env::gpu(engines.of(device)?);
    let (ours, theirs, rows) = (env.engine().stream(), &device.cuda_stream(), batch.shape.elem_count());
    let ks = ours.clone_htod(&batch.ks).w()?;
    let [seeds, positions] = batch.integers.each_ref().map(|each| ours.clone_htod(each).w());
    let [temperatures, min_ps, top_ps] = batch.floats.each_ref().map(|each| ours.clone_htod(each).w());
    let (integers, floats) = ([seeds?, positions?], [temperatures?, min_ps?, top_ps?]);
    let words = batch.mask.map(|mask| ours.clone_htod(mask.words()).w()).transpose()?;
    // SAFETY: the call writes every element, and none is read before.
    let mut tokens = unsafe { device.alloc::<u32>(rows) }?;
    {
        // As in `run`.
        let (logits_at, _read) = logits.device_ptr(theirs);
        let (tokens_at, _written) = tokens.device_ptr_mut(theirs);
        let start = batch.call.start;
        // SAFETY: as for the keys in `run`.
        let logits = unsafe {
            DeviceView::<K>::from_raw(logits_at + (start * size_of::<K>()) as u64, logits.len() - start)
        };
        // SAFETY: as for the indices there; an `i32` has the layout of a `u32`.
        let tokens = unsafe { DeviceViewMut::<i32>::from_raw(tokens_at, rows) };
        let mask = batch.mask.zip(words.as_ref()).map(|(mask, words)| mask.mask_in(words));
        let sampling = batch.sampling(
            batch.call.segments(logits),
            &ks,
            integers.each_ref(),
            floats.each_ref(),
            mask,
            tokens,
        );
        // SAFETY: the kernels write what they read of a workspace.
        let mut workspace = unsafe { ours.alloc::<u8>(sampling.workspace_bytes(&env)?.max(1)) }.w()?;
        let _joined = if ours == theirs { None } else { Some(joined(ours, theirs).w()?) };
        sampling.workspace(&mut workspace).run(&env)?;
    }
    let storage = Storage::Cuda(CudaStorage::wrap_cuda_slice(tokens, device.clone()));
    Ok(Tensor::from_storage(storage, batch.shape.clone(), BackpropOp::none(), false))
}

/// Allocates the output buffers, with at least one element because the driver rejects empty allocations.
fn results<K: Key + DeviceRepr>(
    call: &Call,
    device: &CudaDevice,
) -> Result<(CudaSlice<K>, CudaSlice<u32>), Error> {
    let count = call.shape.elem_count().max(1);
    // SAFETY: a call writes every element, since no row is shorter than `k`. No element is read before.
    let values = unsafe { device.alloc::<K>(count) }?;
    // SAFETY: as above.
    let indices = unsafe { device.alloc::<u32>(count) }?;
    Ok((values, indices))
}

/// Makes the engine's stream wait for candle's stream. When the returned guard is dropped, candle's stream
/// waits for the engine's stream, even if the call has failed.
fn joined(ours: &CudaStream, theirs: &CudaStream) -> Result<impl Sized, DriverError> {
    ours.join(theirs)?;
    Ok(DropGuard::new((ours, theirs), |(ours, theirs)| {
        if theirs.join(ours).is_err() {
            // If that fails, too, the context is lost and its work is over.
            let _ = ours.synchronize();
        }
    }))
}
