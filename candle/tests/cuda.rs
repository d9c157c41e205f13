//! CUDA tensors against the same tensors on the CPU. Skipped where there is no GPU.
#![cfg(feature = "cuda")]

use candle_core::{DType, Device, Result, Tensor};
use cluster_topk_candle::{Sampler, TopK, cluster_topk::Direction};

/// Devices with a stream of their own, and with the default stream of the thread.
fn devices() -> Vec<Device> {
    match Device::new_cuda_with_stream(0).and_then(|own| Ok(vec![own, Device::new_cuda(0)?])) {
        Ok(devices) => devices,
        Err(why_not) => {
            println!("skipped: {why_not}");
            Vec::new()
        }
    }
}

fn check(top: &TopK, keys: &Tensor, k: usize) -> Result<()> {
    let expected = top.largest(&keys.to_device(&Device::Cpu)?, k)?;
    let (values, indices) = top.largest(keys, k)?;
    assert_eq!((values.dims(), indices.dims()), (expected.0.dims(), expected.1.dims()));
    let flat = |tensor: &Tensor| tensor.to_device(&Device::Cpu)?.flatten_all();
    assert_eq!(flat(&indices)?.to_vec1::<u32>()?, flat(&expected.1)?.to_vec1::<u32>()?, "{keys:?}, k = {k}");
    let numbers = |tensor: &Tensor| flat(tensor)?.to_dtype(DType::F64)?.to_vec1::<f64>();
    assert_eq!(numbers(&values)?, numbers(&expected.0)?, "{keys:?}, k = {k}");
    Ok(())
}

#[test]
fn results_are_those_of_the_cpu() -> Result<()> {
    let top = TopK::new();
    for device in devices() {
        // The work before and after the call is candle's, on its own stream: nothing waits for the device in
        // between.
        let keys = Tensor::randn(0f32, 40.0, (6, 50_000), &device)?.abs()?;
        for dtype in [DType::U8, DType::U32, DType::I64, DType::BF16, DType::F16, DType::F32, DType::F64] {
            let keys = keys.to_dtype(dtype)?;
            for k in [0, 1, 50, 5000] {
                check(&top, &keys, k)?;
            }
            check(&top, &keys.narrow(1, 100, 3000)?, 50)?;
            check(&top, &keys.narrow(0, 1, 2)?.narrow(1, 0, 9)?.t()?, 2)?;
        }
        println!("{}", top.plan(Direction::Largest, &keys, 50)?);
    }
    Ok(())
}

#[test]
fn tokens_are_those_of_the_cpu() -> Result<()> {
    let top = TopK::new();
    let samplers = Vec::from_iter((0..6).map(|seed| Sampler { top_p: 0.9, ..Sampler::new(50, seed) }));
    let mask =
        cluster_topk_candle::cluster_topk::MaskBits::from_bools((0..50_000).map(|token| token % 3 > 0));
    for device in devices() {
        let logits =
            Tensor::randn(0f32, 1.0, (6, 2, 50_000), &device)?.to_dtype(DType::BF16)?.narrow(1, 1, 1)?;
        let tokens = |logits| top.sample(logits, &samplers, Some(&mask))?.flatten_all()?.to_vec1::<u32>();
        assert_eq!(tokens(&logits)?, tokens(&logits.to_device(&Device::Cpu)?)?);
    }
    Ok(())
}

/// Tensors are dropped while their calls are under way, and their memory is given to the next ones.
#[test]
fn memory_is_reused_in_order() -> Result<()> {
    let top = TopK::new();
    for device in devices() {
        let mut best = Vec::new();
        for i in 0..200u32 {
            let keys = Tensor::full(i, (64, 20_000), &device)?;
            best.push(top.largest(&keys, 3)?.0);
        }
        for (i, best) in (0u32..).zip(best) {
            assert_eq!(best.to_vec2::<u32>()?, vec![vec![i; 3]; 64]);
        }
    }
    Ok(())
}
