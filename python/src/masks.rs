//! Masks from booleans and from ids on the CPU, where a framework's own functions take many times as long.
//! `_functions/masks.py` has checked the arguments.

use crate::argument::Object;
use crate::array::Device;
use crate::buffer::{Addressed, Buffer};
use crate::dtype::{self, with_type};
use crate::error::without_panic;
use crate::framework::Framework;
use crate::inputs::with_last;
use cluster_topk::KeyType;
use cluster_topk::memory::{HostMemory, Input, Output};
use fearless_simd::{Level, Simd, SimdBase, SimdMask, dispatch, u8x32};
use pyo3::prelude::*;

/// The words for booleans, which are given as `bytes`.
#[pyfunction]
pub(crate) fn pack_mask<'py>(adapter: &Object<'py>, bytes: &Object<'py>) -> PyResult<Object<'py>> {
    mask(adapter, ("allowed", bytes), None, |bytes, length, words| {
        // SAFETY: as `mask` says; the caller has made them bytes.
        let bytes = unsafe { HostMemory::read::<u8>(bytes) }.into_view();
        dispatch!(Level::new(), simd => pack(simd, bytes, length, words));
    })
}

#[inline(always)]
fn pack<S: Simd>(simd: S, bytes: &[u8], length: usize, words: &mut [u32]) {
    for (row, words) in bytes.chunks(length).zip(words.chunks_mut(length.div_ceil(32))) {
        let (whole, rest) = row.as_chunks::<32>();
        for (word, bytes) in words.iter_mut().zip(whole) {
            *word = !u8x32::from_slice(simd, bytes).simd_eq(0).to_bitmask() as u32;
        }
        if let Some(last) = words.get_mut(whole.len()) {
            *last = rest.iter().rev().fold(0, |bits, &byte| bits << 1 | u32::from(byte != 0));
        }
    }
}

/// The words for rows of `length` keys, of which the `tokens` are `allowed` or the others are.
#[pyfunction]
pub(crate) fn token_mask<'py>(
    adapter: &Object<'py>,
    tokens: &Object<'py>,
    length: usize,
    allowed: bool,
) -> PyResult<Object<'py>> {
    mask(adapter, ("tokens", tokens), Some(length), |tokens, count, words| {
        let pitch = length.div_ceil(32);
        let others = if allowed { 0 } else { u32::MAX };
        for (row, words) in words.chunks_mut(pitch).enumerate() {
            words.fill(others);
            words[pitch - 1] >>= 32 * pitch - length;
            with_type!(tokens.dtype, T in integers => {
                // SAFETY: as `mask` says; the buffer has chosen the type.
                let tokens = &unsafe { HostMemory::read::<T>(tokens) }.into_view()[row * count..][..count];
                let indices = tokens.iter().filter_map(|&token| usize::try_from(i128::from(token)).ok());
                for index in indices.filter(|&index| index < length) {
                    let bit = 1 << (index % 32);
                    if allowed {
                        words[index / 32] |= bit;
                    } else {
                        words[index / 32] &= !bit;
                    }
                }
            });
        }
    })
}

/// A mask with a row for each of an array's, and a bit for each of its elements or for `keys` keys. Unless it
/// is empty, `write` gets the array as live and contiguous host memory, the length of its rows, and the
/// words.
fn mask<'py>(
    adapter: &Object<'py>,
    (name, array): (&'static str, &Object<'py>),
    keys: Option<usize>,
    write: impl FnOnce(Buffer, usize, &mut [u32]),
) -> PyResult<Object<'py>> {
    without_panic(|| {
        let (framework, array) = Framework::of(
            adapter,
            name,
            array,
            if keys.is_some() { dtype::INTEGERS } else { &[KeyType::U8] },
        )?;
        assert!(framework.device == Device::Cpu, "{name} is not on the CPU");
        let given = framework.contiguous(array)?;
        let (&length, rows) = given.array.shape.split_last().expect("it has a dimension");
        let words =
            framework.allocate(&with_last(rows, keys.unwrap_or(length).div_ceil(32)), KeyType::I32, None)?;
        if words.buffer.len > 0 {
            // SAFETY: a new array on the CPU; words with a sign have the same bits.
            write(given.buffer, length, unsafe { HostMemory::written::<u32>(words.buffer) }.into_view_mut());
        }
        Ok(words.array.object)
    })
}
