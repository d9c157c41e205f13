//! Builds packed masks, in which each 32-bit *word* holds the bits of 32 keys. A framework's own functions
//! would take many times as long. The Python callers, mostly in `_functions/masks.py`, have already checked
//! the arguments.
//!
//! `adapter` is always the Python object that imports and allocates the arrays of the caller's
//! [framework](crate::framework).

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

/// Packs booleans that are on the CPU into a mask. `bytes` is a uint8 view of the booleans.
#[pyfunction]
pub(crate) fn pack_mask<'py>(adapter: &Object<'py>, bytes: &Object<'py>) -> PyResult<Object<'py>> {
    let (argument_name, key_count) = ("allowed", None);
    build_mask_on_cpu(adapter, (argument_name, bytes), key_count, |bytes, length, words| {
        // SAFETY: `build_mask_on_cpu` passes the memory of a live uint8 array on the CPU, and the GIL is
        // held.
        let bytes = unsafe { HostMemory::borrow_input::<u8>(bytes) }.into_view();
        pack_on_cpu(bytes, length, words);
    })
}

/// Packs rows of `length` one-byte booleans into `words`. `length` must not be 0. Each row starts a new word,
/// and key `i` of a row is bit `i % 32` of its word `i / 32`.
pub(crate) fn pack_on_cpu(bytes: &[u8], length: usize, words: &mut [u32]) {
    dispatch!(Level::new(), simd => pack_rows(simd, bytes, length, words));
}

/// Implements [`pack_on_cpu`]. It is always inlined, so that it is compiled with the SIMD features that
/// `dispatch!` enables.
#[inline(always)]
fn pack_rows<S: Simd>(simd: S, bytes: &[u8], length: usize, words: &mut [u32]) {
    for (row, words) in bytes.chunks(length).zip(words.chunks_mut(length.div_ceil(32))) {
        let (full_chunks, tail) = row.as_chunks::<32>();
        for (word, bytes) in words.iter_mut().zip(full_chunks) {
            // The comparison sets a bit for each zero byte, so invert the result.
            *word = !u8x32::from_slice(simd, bytes).simd_eq(0).to_bitmask() as u32;
        }
        if let Some(last) = words.get_mut(full_chunks.len()) {
            *last = tail.iter().rev().fold(0, |bits, &byte| bits << 1 | u32::from(byte != 0));
        }
    }
}

/// Packs booleans that are on a GPU into a mask. `bytes` is a uint8 view of the booleans. This takes one
/// launch, after a copy if the kernel cannot read the view in place.
///
/// Returns `None` if the kernel cannot run: if the library does not support the GPU, driver or stream, or if
/// the stream is being captured and the kernel is not loaded yet.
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
            // The caller falls back to the framework's functions. A selection with this mask needs an engine
            // too, and so will report the error.
            Err(error) if error.is_instance_of::<PyException>(framework.py()) => return Ok(None),
            // An error that is not an `Exception`, such as a `KeyboardInterrupt`, must not be swallowed.
            Err(interruption) => return Err(interruption),
        };
        if boolean_rows(&array).is_none() {
            array = framework.contiguous_copy(&array)?.array;
        }
        let (booleans, layout) = boolean_rows(&array).expect("a copy is contiguous");
        let (&length, batch_shape) = array.shape.split_last().expect("it has a dimension");
        let words = framework.allocate(&append_dim(batch_shape, length.div_ceil(32)), KeyType::I32, None)?;
        let output = words.buffer;
        let launch = || {
            // SAFETY: `array` is a live uint8 array on the engine's GPU. The framework writes and frees its
            // arrays in the order of its current stream, which is the engine's stream.
            let booleans = unsafe { DeviceMemory::borrow_input::<u8>(booleans) };
            // SAFETY: `words` is a new array on the engine's GPU, and is freed in the order of the engine's
            // stream. Its int32 elements can be written as `u32`.
            let output = unsafe { DeviceMemory::borrow_output::<u32>(output) };
            // SAFETY: during a capture, the graph needs the engine and the arrays to outlive it. The engine
            // is never dropped, and the framework and the user keep a graph's arrays alive, as for the
            // framework's own kernels.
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

/// Returns the memory and layout of `array`, or `None` if the kernel cannot read it in place. The kernel
/// takes two batch dimensions, so this looks for a split of the array's batch dimensions into an outer and an
/// inner range, each of which can be flattened into one dimension. A contiguous array always has such a
/// split, even after any one dimension has been moved to the end.
fn boolean_rows(array: &Array<'_>) -> Option<(Buffer, BooleanRows)> {
    let (buffer, last) = (array.buffer?, array.shape.len() - 1);
    (0..=last).rev().find_map(|split| {
        let [outer, inner, row_dim] = [0..split, split..last, last..last + 1];
        let shape = [&outer, &inner, &row_dim].map(|dims| array.shape[dims.clone()].iter().product());
        let strides =
            [array.merged_stride(outer)?, array.merged_stride(inner)?, array.merged_stride(row_dim)?];
        Some((buffer, BooleanRows { shape, strides }))
    })
}

/// Builds a mask on the CPU for rows of `length` keys, from each row's token ids. If `allowed` is true, only
/// those tokens are allowed. Otherwise all the other tokens are. Ids outside the row are ignored.
#[pyfunction]
pub(crate) fn token_mask<'py>(
    adapter: &Object<'py>,
    tokens: &Object<'py>,
    length: usize,
    allowed: bool,
) -> PyResult<Object<'py>> {
    build_mask_on_cpu(adapter, ("tokens", tokens), Some(length), |tokens, tokens_per_row, words| {
        let pitch = length.div_ceil(32);
        let background = if allowed { 0 } else { u32::MAX };
        for (row, words) in words.chunks_mut(pitch).enumerate() {
            words.fill(background);
            // Clear the bits past the end of the row.
            words[pitch - 1] >>= 32 * pitch - length;
            with_type!(tokens.dtype, T in integers => {
                // SAFETY: `build_mask_on_cpu` passes the memory of a live array on the CPU, and the GIL is
                // held. `T` is the array's dtype.
                let tokens = &unsafe { HostMemory::borrow_input::<T>(tokens) }.into_view()[row * tokens_per_row..][..tokens_per_row];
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

/// Flattens nested lists of int32 words into a `bytearray`. `shape` must have at least one dimension. Returns
/// `None` if the lists have a different shape, or contain anything but Python `int`s that fit in int32. It
/// may also return `None` if `shape` contains a 0.
#[pyfunction]
pub(crate) fn bytes_of_words<'py>(
    words: &Object<'py>,
    shape: Vec<usize>,
) -> PyResult<Option<Bound<'py, PyByteArray>>> {
    let byte_count = element_count(&shape).saturating_mul(size_of::<i32>());
    let mut is_valid = false;
    let elements = PyByteArray::new_with(words.py(), byte_count.min(isize::MAX as usize), |bytes| {
        is_valid = copy_words(words, &shape, bytes.as_chunks_mut().0).is_some();
        Ok(())
    })?;
    Ok(is_valid.then_some(elements))
}

/// Copies the nested lists `words` to `out`, recursively. Returns `None` if the lists do not have this
/// `shape`, or contain anything but Python `int`s that fit in int32.
fn copy_words(words: &Object<'_>, shape: &[usize], out: &mut [[u8; 4]]) -> Option<()> {
    let (&count, inner_shape) = shape.split_first()?;
    if !inner_shape.is_empty() {
        let mut out_chunks = out.chunks_mut(element_count(inner_shape).max(1));
        let parts = words.cast::<PySequence>().ok().filter(|parts| parts.len().ok() == Some(count))?;
        return (0..count)
            .try_for_each(|i| copy_words(&parts.get_item(i).ok()?, inner_shape, out_chunks.next()?));
    }
    let row = words.cast::<PyList>().ok().filter(|row| row.len() == count)?;
    // Nearly all words of a typical row are 0 or −1, and CPython has a single object for each of those
    // values. So convert a word only if its object differs from the previous one.
    let mut previous_object = ptr::null_mut();
    let mut word_bytes = [0; 4];
    for (i, out_word) in out.iter_mut().enumerate() {
        // An iterator would update each object's reference count, which would take most of the time.
        // SAFETY: `row` is a live list, and the GIL is held. The borrowed pointer is only compared.
        let object = unsafe { ffi::PyList_GetItem(row.as_ptr(), i as ffi::Py_ssize_t) };
        if object != previous_object {
            let word: i32 = row.get_item(i).ok()?.cast_exact::<PyInt>().ok()?.extract().ok()?;
            previous_object = object;
            word_bytes = word.to_ne_bytes();
        }
        *out_word = word_bytes;
    }
    Some(())
}

/// Allocates a mask with one row for each row of `array`, and has `write` fill it unless it is empty.
///
/// If `key_count` is given, `array` holds token ids, and each row of the mask has that many bits. Otherwise
/// `array` holds booleans as uint8, and the mask has one bit for each. Error messages call the array `name`.
///
/// `write` receives the contiguous host memory of `array`, the length of its rows, and the mask's words.
fn build_mask_on_cpu<'py>(
    adapter: &Object<'py>,
    (name, array): (&'static str, &Object<'py>),
    key_count: Option<usize>,
    write: impl FnOnce(Buffer, usize, &mut [u32]),
) -> PyResult<Object<'py>> {
    catch_panic(|| {
        let (framework, array) = Framework::from_first_array(
            adapter,
            name,
            array,
            if key_count.is_some() { dtype::INTEGER_DTYPES } else { &[KeyType::U8] },
        )?;
        assert!(framework.device == Device::Cpu, "{name} is not on the CPU");
        let input = framework.make_contiguous(array)?;
        let (&length, batch_shape) = input.array.shape.split_last().expect("it has a dimension");
        let words = framework.allocate(
            &append_dim(batch_shape, key_count.unwrap_or(length).div_ceil(32)),
            KeyType::I32,
            None,
        )?;
        if words.buffer.len > 0 {
            // SAFETY: `words` is a new array on the CPU. Its int32 elements can be written as `u32`.
            let output = unsafe { HostMemory::borrow_output::<u32>(words.buffer) }.into_view_mut();
            write(input.buffer, length, output);
        }
        Ok(words.array.object)
    })
}
