//! Selection and sampling for CUDA tensors.
//!
//! candle allocates and frees tensors in stream order, on the stream of their device. The engine normally
//! runs on the same stream, so no synchronization is needed. The exception is a device created by
//! `Device::new_cuda`, which uses the per-thread default stream. An engine rejects that stream because it
//! differs between threads. For such a device, the engine has its own stream, which waits for candle's stream
//! before each call. After the call, candle's stream waits for the engine's. These waits happen on the GPU.
//!
//! `.w()` is candle's method that converts a cudarc error to a candle error.
#![allow(unsafe_code, reason = "passes the raw addresses of candle's buffers to an engine on another stream")]

use crate::rows::TensorCall;
use crate::sample::SamplerBatch;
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
    /// Returns the engine for `device`, and creates it on first use.
    fn get_or_create(&self, device: &CudaDevice) -> Result<Gpu, Error> {
        let mut engines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, gpu)) = engines.iter().find(|(id, _)| *id == device.id()) {
            return Ok(gpu.clone());
        }
        let stream = device.cuda_stream();
        let gpu = match Gpu::on(stream.clone()) {
            Err(cluster_topk::Error::PerThreadStream { .. }) => {
                // Create the stream from a second `CudaContext` object for the same CUDA context. If candle's
                // own object had a second stream, cudarc would start to record events for every operation of
                // candle.
                let context = CudaContext::new(stream.context().ordinal()).w()?;
                Gpu::on(context.new_stream().w()?)
            }
            gpu => gpu,
        }?;
        engines.push((device.id(), gpu.clone()));
        Ok(gpu)
    }
}

pub(crate) fn select(
    call: &TensorCall,
    engines: &EngineCache,
    keys: &CudaStorage,
) -> Result<(Tensor, Tensor), Error> {
    dispatch_dtype!(call, &keys.slice, CudaStorageSlice, elements => select_typed(call, engines, &keys.device, elements))
}

pub(crate) fn plan(call: &TensorCall, engines: &EngineCache, keys: &CudaStorage) -> Result<Plan, Error> {
    let env = Env::gpu(engines.get_or_create(&keys.device)?).require_contract(call.contract)?;
    dispatch_dtype!(call, &keys.slice, CudaStorageSlice, elements => {
        let (mut values, mut indices) = allocate_outputs(call, &keys.device)?;
        let elements = elements.slice(call.start_offset..);
        let request = call.request(&elements, &mut values, &mut indices);
        // Plan with the workspace that a real call would get, because the choice of kernel depends on it.
        Ok(match request.workspace_bytes(&env)? {
            0 => request.plan(&env)?,
            bytes => request.workspace(&mut env.engine().stream().alloc_zeros::<u8>(bytes).w()?).plan(&env)?,
        })
    })
}

fn select_typed<K: Key + CudaDType + DeviceRepr>(
    call: &TensorCall,
    engines: &EngineCache,
    device: &CudaDevice,
    keys: &CudaSlice<K>,
) -> Result<(Tensor, Tensor), Error> {
    let env = Env::gpu(engines.get_or_create(device)?).require_contract(call.contract)?;
    let engine_stream = env.engine().stream();
    let candle_stream = &device.cuda_stream();
    let (mut values, mut indices) = allocate_outputs::<K>(call, device)?;
    let (values_len, indices_len) = (values.len(), indices.len());
    {
        // When a guard is dropped, cudarc can record an event on candle's stream that marks the end of the
        // access to its buffer. The guards live until the end of this block, so the events follow the call.
        let (keys_address, _keys_guard) = keys.device_ptr(candle_stream);
        let (values_address, _values_guard) = values.device_ptr_mut(candle_stream);
        let (indices_address, _indices_guard) = indices.device_ptr_mut(candle_stream);
        // This is a closure because the request is built twice: to size the workspace, and to run.
        let request = || {
            let keys_address = keys_address + (call.start_offset * size_of::<K>()) as u64;
            // SAFETY: the view covers the tensor's storage from the first row to the end, which candle has
            // initialised. The storage is freed in the order of candle's stream, which either is the engine's
            // stream or waits for it.
            let keys = unsafe { DeviceView::<K>::from_raw(keys_address, keys.len() - call.start_offset) };
            // SAFETY: the view covers a new buffer that nothing else can access yet. It is freed in the order
            // of candle's stream, like the keys.
            let values = unsafe { DeviceViewMut::<K>::from_raw(values_address, values_len) };
            // SAFETY: the view covers a new buffer that nothing else can access yet. It is freed in the order
            // of candle's stream, like the keys.
            let indices = unsafe { DeviceViewMut::<u32>::from_raw(indices_address, indices_len) };
            call.request(keys, values, indices)
        };
        let mut workspace = match request().workspace_bytes(&env)? {
            0 => None,
            // SAFETY: kernels never read a part of the workspace that the call has not written first.
            bytes => Some(unsafe { engine_stream.alloc::<u8>(bytes) }.w()?),
        };
        let _join_guard = if engine_stream == candle_stream {
            None
        } else {
            Some(join_streams(engine_stream, candle_stream).w()?)
        };
        match &mut workspace {
            None => request().run(&env)?,
            Some(workspace) => request().workspace(workspace).run(&env)?,
        }
    }
    let is_variable = false;
    let tensor = |storage| {
        Tensor::from_storage(
            Storage::Cuda(storage),
            call.output_shape.clone(),
            BackpropOp::none(),
            is_variable,
        )
    };
    Ok((
        tensor(CudaStorage::wrap_cuda_slice(values, device.clone())),
        tensor(CudaStorage::wrap_cuda_slice(indices, device.clone())),
    ))
}

/// Samples tokens for a non-empty batch.
pub(crate) fn sample<K: Logit + DeviceRepr>(
    batch: &SamplerBatch<'_>,
    engines: &EngineCache,
    device: &CudaDevice,
    logits: &CudaSlice<K>,
) -> Result<Tensor, Error> {
    let env = Env::gpu(engines.get_or_create(device)?);
    let engine_stream = env.engine().stream();
    let candle_stream = &device.cuda_stream();
    let rows = batch.output_shape.elem_count();
    let ks = engine_stream.clone_htod(&batch.ks).w()?;
    let [seeds, positions] =
        batch.seeds_and_positions.each_ref().map(|values| engine_stream.clone_htod(values).w());
    let [temperatures, min_ps, top_ps] =
        batch.float_parameters.each_ref().map(|values| engine_stream.clone_htod(values).w());
    let (seeds_and_positions, float_parameters) = ([seeds?, positions?], [temperatures?, min_ps?, top_ps?]);
    let mask_words = batch.mask.map(|mask| engine_stream.clone_htod(mask.words()).w()).transpose()?;
    // SAFETY: the call writes every element, and nothing reads the buffer before that.
    let mut tokens = unsafe { device.alloc::<u32>(rows) }?;
    {
        // The guards live until the end of this block, so that the events with which cudarc marks the end of
        // each access follow the call.
        let (logits_address, _logits_guard) = logits.device_ptr(candle_stream);
        let (tokens_address, _tokens_guard) = tokens.device_ptr_mut(candle_stream);
        let start_offset = batch.call.start_offset;
        // SAFETY: the view covers the tensor's storage from the first row to the end, which candle has
        // initialised. The storage is freed in the order of candle's stream, which either is the engine's
        // stream or waits for it.
        let logits = unsafe {
            DeviceView::<K>::from_raw(
                logits_address + (start_offset * size_of::<K>()) as u64,
                logits.len() - start_offset,
            )
        };
        // SAFETY: the view covers a new buffer that nothing else can access yet, and that is freed in the
        // order of candle's stream. An `i32` has the same layout as a `u32`, so the −1 of a row without a
        // token reads as `u32::MAX`.
        let tokens = unsafe { DeviceViewMut::<i32>::from_raw(tokens_address, rows) };
        let mask = batch.mask.zip(mask_words.as_ref()).map(|(mask, mask_words)| mask.mask_in(mask_words));
        let sampling = batch.build_sampling(
            batch.call.segments(logits),
            &ks,
            seeds_and_positions.each_ref(),
            float_parameters.each_ref(),
            mask,
            tokens,
        );
        // The workspace has at least one byte, because the driver rejects empty allocations.
        // SAFETY: kernels never read a part of the workspace that the call has not written first.
        let mut workspace =
            unsafe { engine_stream.alloc::<u8>(sampling.workspace_bytes(&env)?.max(1)) }.w()?;
        let _join_guard = if engine_stream == candle_stream {
            None
        } else {
            Some(join_streams(engine_stream, candle_stream).w()?)
        };
        sampling.workspace(&mut workspace).run(&env)?;
    }
    let storage = Storage::Cuda(CudaStorage::wrap_cuda_slice(tokens, device.clone()));
    let is_variable = false;
    Ok(Tensor::from_storage(storage, batch.output_shape.clone(), BackpropOp::none(), is_variable))
}

/// Allocates the output buffers, with at least one element because the driver rejects empty allocations.
fn allocate_outputs<K: Key + DeviceRepr>(
    call: &TensorCall,
    device: &CudaDevice,
) -> Result<(CudaSlice<K>, CudaSlice<u32>), Error> {
    let count = call.output_shape.elem_count().max(1);
    // SAFETY: no row is shorter than `k`, so the call writes every element of the result. Nothing reads the
    // buffer before that.
    let values = unsafe { device.alloc::<K>(count) }?;
    // SAFETY: the call also writes every index of the result before anything reads this buffer.
    let indices = unsafe { device.alloc::<u32>(count) }?;
    Ok((values, indices))
}

/// Makes the engine's stream wait for candle's stream. When the returned guard is dropped, candle's stream
/// waits for the engine's stream, even if the call has failed.
fn join_streams(engine_stream: &CudaStream, candle_stream: &CudaStream) -> Result<impl Sized, DriverError> {
    engine_stream.join(candle_stream)?;
    Ok(DropGuard::new((engine_stream, candle_stream), |(engine_stream, candle_stream)| {
        if candle_stream.join(engine_stream).is_err() {
            // The host waits instead. If that fails too, the context is lost and none of its work is still
            // running.
            let _ = engine_stream.synchronize();
        }
    }))
}
