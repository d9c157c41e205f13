//! Sampling from CPU tensors. The library tests the draw itself.

use candle_core::{DType, Device, IndexOp, Result, Tensor};
use cluster_topk_candle::cluster_topk::MaskBits;
use cluster_topk_candle::{Error, Sampler, TopK};
use std::assert_matches;
use std::collections::HashSet;

#[test]
fn each_row_has_its_own_sampler_and_mask() -> Result<()> {
    let (top, row) =
        (TopK::new(), Tensor::new(&[[9f32, 0.0, 0.0, 0.0], [1.0, 1.5, 2.0, 1.0]], &Device::Cpu)?);
    let all = Sampler::new(4, 0);
    let samplers =
        [all, Sampler { k: 2, ..all }, Sampler { min_p: 0.5, ..all }, Sampler { top_p: 0.1, ..all }, all];
    let masks = (0..5).map(|row| MaskBits::from_bools([row != 1 && row != 4, row != 4, row != 4, row != 4]));
    let mask = MaskBits::from_iter(masks);
    for dtype in [DType::F32, DType::F16, DType::BF16] {
        let logits = Tensor::stack(&[&row; 5], 0)?.to_dtype(dtype)?.i((.., 1, ..))?;
        let mut seen = [0u32; 5];
        for position in 0..100 {
            let tokens =
                top.sample(&logits, &samplers.map(|sampler| Sampler { position, ..sampler }), Some(&mask))?;
            seen.iter_mut()
                .zip(tokens.to_vec1::<u32>()?)
                .for_each(|(seen, token)| *seen |= 1 << token.min(4));
        }
        assert_eq!(seen, [0b1111, 0b110, 0b110, 0b100, 0b1_0000]);
    }
    Ok(())
}

#[test]
fn a_single_sampler_is_the_batchs_and_one_for_each_row_is_the_rows() -> Result<()> {
    let (top, logits) = (TopK::new(), Tensor::zeros((4, 1000), DType::F32, &Device::Cpu)?);
    let alone = |seed| top.sample(&logits.i(0)?, &[Sampler::new(1000, seed)], None)?.to_scalar::<u32>();
    let of_batch = |seed| top.sample(&logits, &[Sampler::new(1000, seed)], None)?.to_vec1::<u32>();
    let (tokens, of_next_rank) = (of_batch(7)?, of_batch(1 << 32 | 7)?);
    assert_eq!(tokens[0], alone(7)?);
    assert_eq!(tokens.iter().chain(&of_next_rank).collect::<HashSet<_>>().len(), 8);
    for seeds in [[7, 7, 8, 7], [7; 4]] {
        let tokens =
            top.sample(&logits, &seeds.map(|seed| Sampler::new(1000, seed)), None)?.to_vec1::<u32>()?;
        assert_eq!(tokens, seeds.into_iter().map(alone).collect::<Result<Vec<_>>>()?);
    }
    Ok(())
}

#[test]
fn a_k_of_zero_or_beyond_the_row_turns_top_k_off() -> Result<()> {
    let (top, logits) = (TopK::new(), Tensor::zeros((2, 1000), DType::F32, &Device::Cpu)?);
    let tokens = |samplers: &[Sampler]| top.sample(&logits, samplers, None)?.to_vec1::<u32>();
    let beside_a_small_k = |k| tokens(&[Sampler::new(k, 7), Sampler::new(2, 7)]);
    assert!(beside_a_small_k(1000)?[0] >= 2);
    for k in [0, 1001, usize::MAX] {
        assert_eq!(beside_a_small_k(k)?, beside_a_small_k(1000)?);
        assert_eq!(tokens(&[Sampler::new(k, 7)])?, tokens(&[Sampler::new(1000, 7)])?);
    }
    Ok(())
}

#[test]
fn wrong_arguments_are_refused() -> Result<()> {
    let (top, logits, sampler) = (TopK::new(), Tensor::new(&[1f32, 2.0], &Device::Cpu)?, Sampler::new(1, 0));
    assert_eq!(top.sample(&logits, &[sampler], None)?.to_scalar::<u32>()?, 1);
    assert_matches!(top.sample(&logits, &[], None), Err(Error::Samplers { samplers: 0, rows: 1 }));
    assert_matches!(top.sample(&logits, &[Sampler { top_p: 2.0, ..sampler }], None), Err(Error::TopK(_)));
    assert_matches!(top.sample(&logits.to_dtype(DType::F64)?, &[sampler], None), Err(Error::DType { .. }));
    Ok(())
}

#[test]
fn a_top_p_of_0_is_off() {
    let logits = Tensor::zeros((64, 100), candle_core::DType::F32, &Device::Cpu).unwrap();
    let tokens = |top_p| {
        let sampler = Sampler { top_p, ..Sampler::new(0, 7) };
        TopK::new().sample(&logits, &[sampler], None).unwrap().to_vec1::<u32>().unwrap()
    };
    assert_eq!(tokens(0.0), tokens(1.0));
    assert!(tokens(0.0).iter().any(|&token| token != 0));
}
