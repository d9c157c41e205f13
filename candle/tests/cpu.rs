//! CPU tensors of every type and several shapes, against a sort that shares no code with the library.

use candle_core::{D, DType, Device, Result, Tensor, Var};
use cluster_topk::half::{bf16, f16};
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk::{Direction, prelude::*};
use cluster_topk_candle::{Error, TopK, cluster_topk};
use std::assert_matches;
use std::cmp::Ordering;

/// Numbers from −50 to 49 with many ties among them, the same in every run. Types without a sign make 0 of
/// the negative ones.
fn numbers(count: usize) -> Vec<f64> {
    let mut state = 1u64;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % 100
    };
    (0..count).map(|_| next() as f64 - 50.0).collect()
}

/// The indices of the first `k` of a row in the order `compare`, equal ones by index.
fn first_of<T>(row: &[T], k: usize, compare: impl Fn(&T, &T) -> Ordering) -> Vec<u32> {
    let mut indices: Vec<u32> = (0..row.len() as u32).collect();
    indices.sort_by(|&a, &b| compare(&row[a as usize], &row[b as usize]));
    indices.truncate(k);
    indices
}

/// Both directions and several `k`, on a tensor whose elements candle can convert to f64 without loss.
fn check(keys: &Tensor) -> Result<()> {
    let top = TopK::new();
    let length = keys.dim(D::Minus1)?;
    let rows = keys.to_dtype(DType::F64)?.contiguous()?.reshape(((), length))?.to_vec2::<f64>()?;
    let mut shape = keys.dims().to_vec();
    for k in [0, 1, length / 2, length] {
        *shape.last_mut().unwrap() = k;
        let (values, indices) = top.largest(keys, k)?;
        assert_eq!((values.dims(), indices.dims()), (&shape[..], &shape[..]));
        assert_eq!((values.dtype(), indices.dtype()), (keys.dtype(), DType::U32));
        let largest: Vec<u32> = rows.iter().flat_map(|row| first_of(row, k, |a, b| b.total_cmp(a))).collect();
        assert_eq!(indices.flatten_all()?.to_vec1::<u32>()?, largest, "{keys:?}, k = {k}");
        if k > 0 {
            let gathered = keys.contiguous()?.gather(&indices, D::Minus1)?.to_dtype(DType::F64)?;
            let values = values.to_dtype(DType::F64)?;
            assert_eq!(values.flatten_all()?.to_vec1::<f64>()?, gathered.flatten_all()?.to_vec1::<f64>()?);
        }
        let (_, indices) = top.smallest(keys, k)?;
        let smallest: Vec<u32> = rows.iter().flat_map(|row| first_of(row, k, f64::total_cmp)).collect();
        assert_eq!(indices.flatten_all()?.to_vec1::<u32>()?, smallest, "{keys:?}, k = {k}");
    }
    Ok(())
}

#[test]
fn every_type_and_shape() -> Result<()> {
    let types = [
        DType::U8,
        DType::U32,
        DType::I16,
        DType::I32,
        DType::I64,
        DType::BF16,
        DType::F16,
        DType::F32,
        DType::F64,
    ];
    let keys = Tensor::from_vec(numbers(2 * 3 * 500), 2 * 3 * 500, &Device::Cpu)?;
    for dtype in types {
        let keys = keys.to_dtype(dtype)?;
        check(&keys)?;
        check(&keys.reshape((30, 100))?)?;
        check(&keys.reshape((2, 3, 500))?)?;
        check(&keys.reshape((3000, 1))?)?;
    }
    Ok(())
}

#[test]
fn rows_are_read_where_they_are() -> Result<()> {
    let keys = Tensor::from_vec(numbers(2 * 30 * 50), (2, 30, 50), &Device::Cpu)?;
    // A part of every row, some rows, columns, one row for all.
    check(&keys.narrow(2, 7, 20)?)?;
    check(&keys.narrow(0, 1, 1)?.narrow(1, 5, 9)?)?;
    check(&keys.get(1)?.t()?)?;
    check(&keys.get(0)?.narrow(0, 3, 1)?.broadcast_as((4, 50))?)?;
    for refused in
        [keys.transpose(0, 1)?, keys.narrow(1, 0, 7)?, keys.narrow(2, 0, 1)?.broadcast_as((2, 30, 9))?]
    {
        let error = TopK::new().largest(&refused, 1).unwrap_err();
        assert_matches!(error, Error::NotContiguous { .. }, "{error}");
        assert!(error.to_string().contains("`.contiguous()?`"), "{error}");
        check(&refused.contiguous()?)?;
    }
    Ok(())
}

#[test]
fn nans_of_either_sign_are_largest() -> Result<()> {
    let (nan, inf) = (f32::NAN.copysign(1.0), f32::INFINITY);
    let keys = [1.0, -nan, inf, 0.0, nan, -inf, -0.0];
    let best = |keys: &Tensor| TopK::new().largest(keys, 7)?.1.to_vec1::<u32>();
    let expected = [1, 4, 2, 0, 3, 6, 5];
    assert_eq!(best(&Tensor::new(&keys, &Device::Cpu)?)?, expected);
    assert_eq!(best(&Tensor::new(&keys.map(f64::from), &Device::Cpu)?)?, expected);
    assert_eq!(best(&Tensor::new(&keys.map(f16::from_f32), &Device::Cpu)?)?, expected);
    assert_eq!(best(&Tensor::new(&keys.map(bf16::from_f32), &Device::Cpu)?)?, expected);
    Ok(())
}

#[test]
fn contracts_are_kept() -> Result<()> {
    let keys = Tensor::new(&[8u8, 10, 8, 8, 5], &Device::Cpu)?;
    let indices = |top: &TopK| top.largest(&keys, 3)?.1.to_vec1::<u32>();
    assert_eq!(indices(&TopK::new())?, [1, 0, 2]);
    assert_eq!(indices(&TopK::new().require((GpuToGpu, PreferLargerIndex)))?, [1, 2, 3]);
    let chained = TopK::new().require((GpuToGpu, PreferLargerIndex)).require(StableSorted);
    assert_eq!(indices(&chained)?, [1, 2, 3], "the second call keeps the tie-break of the first");
    let mut contract = Contract {
        determinism: Determinism::GpuToGpu,
        tie_break: TieBreak::PreferLargerIndex,
        ordering: OutputOrdering::StableSorted,
    };
    assert_eq!(indices(&TopK::new().require_contract(contract)?)?, [1, 2, 3]);
    contract.determinism = Determinism::RunToRun;
    let refused = TopK::new().require_contract(contract);
    assert_matches!(refused, Err(Error::TopK(cluster_topk::Error::IllegalContract { .. })));
    Ok(())
}

#[test]
fn faults_say_what_to_write() -> Result<()> {
    let top = TopK::new();
    let refused = |keys: &Tensor, k| top.largest(keys, k).unwrap_err();
    let row = Tensor::new(&[1f32, 2.0], &Device::Cpu)?;
    assert_matches!(refused(&row, 3), Error::KTooLarge { k: 3, length: 2 });
    assert_matches!(refused(&row.get(0)?, 1), Error::Scalar);
    assert_matches!(refused(&row.to_dtype(DType::F8E4M3)?, 1), Error::DType { dtype: DType::F8E4M3 });
    let as_candle = candle_core::Error::from(refused(&row, 3)).to_string();
    assert!(as_candle.contains("`k.min(2)`"), "{as_candle}");
    Ok(())
}

#[test]
fn plans_can_be_printed() -> Result<()> {
    let keys = Tensor::zeros((4, 1000), DType::BF16, &Device::Cpu)?;
    let plan = TopK::new().plan(Direction::Smallest, &keys, 5)?;
    assert!(
        plan.to_string().starts_with("request   5 smallest of 4 rows of up to 1000 keys, bf16"),
        "{plan}"
    );
    Ok(())
}

#[test]
fn empty_tensors_have_empty_results() -> Result<()> {
    let top = TopK::new();
    for (shape, k, expected) in [((0, 5), 2, [0, 2]), ((3, 0), 0, [3, 0])] {
        let (values, indices) = top.largest(&Tensor::zeros(shape, DType::F32, &Device::Cpu)?, k)?;
        assert_eq!((values.dims(), indices.dims()), (&expected[..], &expected[..]));
    }
    // An empty part of a part, whose offset lies behind the last element.
    let part = Tensor::zeros((4, 5), DType::F32, &Device::Cpu)?.narrow(1, 3, 2)?.narrow(0, 4, 0)?;
    assert_eq!(top.largest(&part, 1)?.0.dims(), [0, 1]);
    Ok(())
}

#[test]
fn values_carry_the_gradient_of_a_sort() -> Result<()> {
    let (top, weights) = (TopK::new(), Tensor::new(&[1f32, 10.0], &Device::Cpu)?);
    let keys = Var::new(&[[3f32, 9.0, 4.0], [7.0, 1.0, 8.0], [2.0, 6.0, 5.0]], &Device::Cpu)?;
    let gradient = |values: Tensor| {
        let gradients = values.broadcast_mul(&weights)?.sum_all()?.backward()?;
        gradients.get(&keys).expect("the keys have a gradient").to_vec2::<f32>()
    };
    for rows in [keys.as_tensor().clone(), keys.t()?, (keys.as_tensor() * 2.0)?] {
        for (is_ascending, ours) in [(false, top.largest(&rows, 2)?.0), (true, top.smallest(&rows, 2)?.0)] {
            let sorted = rows.contiguous()?.sort_last_dim(is_ascending)?.0.narrow(1, 0, 2)?;
            assert_eq!(ours.to_vec2::<f32>()?, sorted.to_vec2::<f32>()?);
            assert_eq!(gradient(ours)?, gradient(sorted)?);
        }
    }
    assert_eq!(top.largest(&keys, 0)?.0.dims(), [3, 0]);
    Ok(())
}
