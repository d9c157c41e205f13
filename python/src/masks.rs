//! Masks from booleans, and on the CPU from ids and from lists of words. A framework's own functions take many times as long.
//! `_functions/masks.py` has checked the arguments.

use crate::argument::Object;
use crate::array::{Array, Device};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::{self, with_type};
use crate::engine::{Engine, with_context_restored};
use crate::error::{catch_panic, to_py_err};
use crate::framework::Framework;
use crate::inputs::{append_dim, element_count};
use cluster_topk::gpu::{BooleanRows, DeviceMemory};
use cluster_topk::memory::{HostMemory, Input, Output};
use cluster_topk::{Error, KeyType};
use fearless_simd::{Level, Simd, SimdBase, SimdMask, dispatch, u8x32};
use pyo3::exceptions::PyException;
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::{PyByteArray, PyInt, PyList, PySequence};
use std::ptr;

/// The words for booleans, which are given as `bytes`.
#[pyfunction]
pub(crate) fn pack_mask<'py>(adapter: &Object<'py>, bytes: &Object<'py>) -> PyResult<Object<'py>> {
    build_mask_on_cpu(adapter, ("allowed", bytes), None, |bytes, length, words| {
        // SAFETY: as `build_mask_on_cpu` says; the caller has made them bytes.
        let bytes = unsafe { HostMemory::borrow_input::<u8>(bytes) }.into_view();
        pack_on_cpu(bytes, length, words);
    })
}

/// Writes the words of rows of `length` booleans.
pub(crate) fn pack_on_cpu(bytes: &[u8], length: usize, words: &mut [u32]) {
    dispatch!(Level::new(), simd => pack_rows(simd, bytes, length, words));
}

#[inline(always)]
fn pack_rows<S: Simd>(simd: S, bytes: &[u8], length: usize, words: &mut [u32]) {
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

/// The same on a GPU, in one launch. None where the kernel cannot run: on a GPU, driver or stream that no
/// engine serves, and in a capture that comes before it is loaded.
#[pyfunction]
pub(crate) fn pack_mask_on_gpu<'py>(
    adapter: &Object<'py>,
    bytes: &Object<'py>,
) -> PyResult<Option<Object<'py>>> {
    catch_panic(|| {
        let (framework, mut array) = Framework::from_first_array(adapter, "allowed", bytes, &[KeyType::U8])?;
        let gpu = match Engine::for_call(&framework) {
            Ok(Engine::Gpu(gpu)) => gpu,
            Ok(Engine::Cpu(_)) => panic!("allowed is not on a GPU"),
            // A selection would report the cause. A mask can be made without an engine.
            Err(error) if error.is_instance_of::<PyException>(framework.py()) => return Ok(None),
            Err(interruption) => return Err(interruption),
        };
        if boolean_rows(&array).is_none() {
            array = framework.contiguous_copy(&array)?.array;
        }
        let (booleans, layout) = boolean_rows(&array).expect("a copy is contiguous");
        let (&length, rows) = array.shape.split_last().expect("it has a dimension");
        let words = framework.allocate(&append_dim(rows, length.div_ceil(32)), KeyType::I32, None)?;
        let output = words.buffer;
        let launch = || {
            // SAFETY: the array holds bytes on this GPU. The framework uses and frees its arrays in the order
            // of its current stream, which is the engine's.
            let booleans = unsafe { DeviceMemory::borrow_input::<u8>(booleans) };
            // SAFETY: likewise, and the array is new. Words with a sign have the same bits.
            let output = unsafe { DeviceMemory::borrow_output::<u32>(output) };
            // SAFETY: the engine is never dropped. The framework and the user keep the arrays of a graph, as
            // for the framework's kernels.
            unsafe { gpu.pack_mask(booleans, layout, output) }
        };
        match framework.py().detach(|| with_context_restored(launch)) {
            Ok(()) => Ok(Some(words.array.object)),
            Err(
                Error::NotPrepared
                | Error::PerThreadStream { .. }
                | Error::Jit { .. }
                | Error::FaultyCompiler { .. },
            ) => Ok(None),
            Err(error) => Err(to_py_err(error)),
        }
    })
}

/// The memory of an array and its rows, if two strides give the begin of each. So they do for a contiguous
/// array of which any dimension was moved to the end.
fn boolean_rows(array: &Array<'_>) -> Option<(Buffer, BooleanRows)> {
    let (buffer, last) = (array.buffer?, array.shape.len() - 1);
    (0..=last).rev().find_map(|split| {
        let [outer, inner, along] = [0..split, split..last, last..last + 1];
        let shape = [&outer, &inner, &along].map(|dims| array.shape[dims.clone()].iter().product());
        let strides = [array.merged_stride(outer)?, array.merged_stride(inner)?, array.merged_stride(along)?];
        Some((buffer, BooleanRows { shape, strides }))
    })
}

/// The words for rows of `length` keys, of which the `tokens` are `allowed` or the others are.
#[pyfunction]
pub(crate) fn token_mask<'py>(
    adapter: &Object<'py>,
    tokens: &Object<'py>,
    length: usize,
    allowed: bool,
) -> PyResult<Object<'py>> {
    build_mask_on_cpu(adapter, ("tokens", tokens), Some(length), |tokens, count, words| {
        let pitch = length.div_ceil(32);
        let others = if allowed { 0 } else { u32::MAX };
        for (row, words) in words.chunks_mut(pitch).enumerate() {
            words.fill(others);
            words[pitch - 1] >>= 32 * pitch - length;
            with_type!(tokens.dtype, T in integers => {
                // SAFETY: as `build_mask_on_cpu` says; the buffer has chosen the type.
                let tokens = &unsafe { HostMemory::borrow_input::<T>(tokens) }.into_view()[row * count..][..count];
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

/// The int32 in nested lists of this `shape`, which has a dimension. None if they have another, or hold
/// anything else.
#[pyfunction]
pub(crate) fn bytes_of_words<'py>(
    words: &Object<'py>,
    shape: Vec<usize>,
) -> PyResult<Option<Bound<'py, PyByteArray>>> {
    let bytes = element_count(&shape).saturating_mul(size_of::<i32>());
    let mut is_whole = false;
    let elements = PyByteArray::new_with(words.py(), bytes.min(isize::MAX as usize), |bytes| {
        is_whole = copy_words(words, &shape, bytes.as_chunks_mut().0).is_some();
        Ok(())
    })?;
    Ok(is_whole.then_some(elements))
}

fn copy_words(words: &Object<'_>, shape: &[usize], out: &mut [[u8; 4]]) -> Option<()> {
    let (&count, inner) = shape.split_first()?;
    if !inner.is_empty() {
        let mut outs = out.chunks_mut(element_count(inner).max(1));
        let parts = words.cast::<PySequence>().ok().filter(|parts| parts.len().ok() == Some(count))?;
        return (0..count).try_for_each(|nth| copy_words(&parts.get_item(nth).ok()?, inner, outs.next()?));
    }
    let row = words.cast::<PyList>().ok().filter(|row| row.len() == count)?;
    // Nearly all words of a row are one object, which is read once.
    let mut before = (ptr::null_mut(), [0; 4]);
    for (nth, to) in out.iter_mut().enumerate() {
        // SAFETY: it is a list. Unlike an iterator, this counts no reference, which would take most of the time.
        let word = unsafe { ffi::PyList_GetItem(row.as_ptr(), nth as ffi::Py_ssize_t) };
        if word != before.0 {
            let number: i32 = row.get_item(nth).ok()?.cast_exact::<PyInt>().ok()?.extract().ok()?;
            before = (word, number.to_ne_bytes());
        }
        *to = before.1;
    }
    Some(())
}

/// A mask with a row for each of an array's, and a bit for each of its elements or for `keys` keys. Unless it
/// is empty, `write` gets the array as live and contiguous host memory, the length of its rows, and the
/// words.
fn build_mask_on_cpu<'py>(
    adapter: &Object<'py>,
    (name, array): (&'static str, &Object<'py>),
    keys: Option<usize>,
    write: impl FnOnce(Buffer, usize, &mut [u32]),
) -> PyResult<Object<'py>> {
    catch_panic(|| {
        let (framework, array) = Framework::from_first_array(
            adapter,
            name,
            array,
            if keys.is_some() { dtype::INTEGER_DTYPES } else { &[KeyType::U8] },
        )?;
        assert!(framework.device == Device::Cpu, "{name} is not on the CPU");
        let given = framework.make_contiguous(array)?;
        let (&length, rows) = given.array.shape.split_last().expect("it has a dimension");
        let words =
            framework.allocate(&append_dim(rows, keys.unwrap_or(length).div_ceil(32)), KeyType::I32, None)?;
        if words.buffer.len > 0 {
            // SAFETY: a new array on the CPU; words with a sign have the same bits.
            write(
                given.buffer,
                length,
                unsafe { HostMemory::borrow_output::<u32>(words.buffer) }.into_view_mut(),
            );
        }
        Ok(words.array.object)
    })
}
