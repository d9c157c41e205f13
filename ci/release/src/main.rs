//! Compares a selection with a stable sort: on the engine that the argument names, or of a candle tensor.

use candle_core::{Device, Tensor};
use cluster_topk::cudarc::driver::CudaContext;
use cluster_topk::{Gpu, prelude::*};
use cluster_topk_candle::TopK;

const ROWS: usize = 2;
const LENGTH: usize = 20_011;
const K: usize = 50;

/// The selected keys and their indices, row after row.
type Answer = (Vec<f32>, Vec<u32>);
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn by_sorting(keys: &[f32]) -> Answer {
    let best_of = |row: &[f32]| {
        let mut items: Vec<(f32, u32)> = row.iter().copied().zip(0..).collect();
        items.sort_by(|a, b| b.0.total_cmp(&a.0));
        items.truncate(K);
        items
    };
    keys.chunks(LENGTH).flat_map(best_of).unzip()
}

fn on_cpu(keys: &[f32]) -> Result<Answer> {
    let (mut best, mut indices) = (vec![0.0; ROWS * K], vec![0u32; ROWS * K]);
    max_keys_and_indices(Segments::rows(keys, ROWS, LENGTH), K, &mut best, &mut indices).run(&Env::cpu())?;
    Ok((best, indices))
}

fn on_gpu(keys: &[f32]) -> Result<Answer> {
    let stream = CudaContext::new(0)?.new_stream()?;
    let env = Env::gpu(Gpu::on(stream.clone())?);
    let keys = stream.clone_htod(keys)?;
    let mut best = stream.alloc_zeros::<f32>(ROWS * K)?;
    let mut indices = stream.alloc_zeros::<u32>(ROWS * K)?;
    let request = max_keys_and_indices(Segments::rows(&keys, ROWS, LENGTH), K, &mut best, &mut indices);
    let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env)?.max(1))?;
    request.workspace(&mut workspace).run(&env)?;
    Ok((stream.clone_dtoh(&best)?, stream.clone_dtoh(&indices)?))
}

fn with_candle(keys: &[f32]) -> Result<Answer> {
    let (best, indices) = TopK::new().largest(&Tensor::from_slice(keys, (ROWS, LENGTH), &Device::Cpu)?, K)?;
    Ok((best.flatten_all()?.to_vec1()?, indices.flatten_all()?.to_vec1()?))
}

fn main() -> Result<()> {
    // Each key occurs about 20 times in a row, so the tie-break decides which are the last to be selected.
    let keys: Vec<f32> = (0..ROWS * LENGTH).map(|place| (place * 7919 % 1009) as f32 - 500.0).collect();
    let answer = match std::env::args().nth(1).as_deref() {
        Some("cpu") => on_cpu(&keys)?,
        Some("gpu") => on_gpu(&keys)?,
        Some("candle") => with_candle(&keys)?,
        _ => return Err("usage: released cpu | gpu | candle".into()),
    };
    assert_eq!(answer, by_sorting(&keys));
    println!("as a stable sort");
    Ok(())
}
