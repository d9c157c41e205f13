//! Copies tensors on the calling thread. torch's own copy uses several threads for some shapes for which its
//! `topk` does not. Our kernel must not use threads for those shapes: see
//! [`is_parallel_in_torch`](super::cpu_engine::is_parallel_in_torch).

use super::stable_abi::TorchError;
use super::tensor::Tensor;
use crate::dtype;
use cluster_topk::KeyType;
use std::ptr;

/// Copies the elements of the non-empty tensor `from` to `to`.
///
/// # Safety
///
/// Both tensors must be on the CPU, and have the same shape and this `dtype`. Their storages must hold all of
/// their elements. Nothing else may write the elements of `from`, or read or write the storage of `to`.
pub(super) unsafe fn copy_on_this_thread(
    to: &Tensor,
    from: &Tensor,
    dtype: KeyType,
) -> Result<(), TorchError> {
    let copy = match dtype::size(dtype) {
        1 => copy_elements::<1>,
        2 => copy_elements::<2>,
        4 => copy_elements::<4>,
        _ => copy_elements::<8>,
    };
    // Only the writable address of `to` is needed, so ask for a buffer of length 0.
    let (target, source) = (to.output_buffer(0, dtype)?.address, from.address()?);
    // SAFETY: the caller guarantees that all elements of both tensors are in live host memory, that nothing
    // writes those of `from`, and that nothing else uses those of `to`. torch's strides are never negative,
    // and `copy` was chosen for the size of the elements.
    unsafe { copy(to.shape()?, (target, to.strides()?), (source, from.strides()?)) };
    Ok(())
}

/// Copies a strided array whose elements have `BYTES` bytes each. `to` and `from` each consist of an address,
/// which need not be aligned, and the strides in elements.
///
/// # Safety
///
/// The strides must not be negative, and every element of both arrays must be in live host memory. Nothing
/// else may write the elements of `from`, or use those of `to`.
unsafe fn copy_elements<const BYTES: usize>(shape: &[usize], to: (usize, &[i64]), from: (usize, &[i64])) {
    let address_of =
        |(address, strides): (usize, &[i64]), i: usize| address + i * strides[0] as usize * BYTES;
    let copy_one = |target: usize, source: usize| {
        // SAFETY: `source` is an element of `from`, which the caller guarantees to be alive. A byte array
        // needs no alignment.
        let element = unsafe { ptr::with_exposed_provenance::<[u8; BYTES]>(source).read() };
        // SAFETY: `target` is an element of `to`, to which the caller guarantees exclusive access.
        unsafe { ptr::with_exposed_provenance_mut::<[u8; BYTES]>(target).write(element) };
    };
    match *shape {
        [] => copy_one(to.0, from.0),
        [length] => (0..length).for_each(|i| copy_one(address_of(to, i), address_of(from, i))),
        [length, ref inner_shape @ ..] => {
            for i in 0..length {
                let (to, from) = ((address_of(to, i), &to.1[1..]), (address_of(from, i), &from.1[1..]));
                // SAFETY: these are subarrays of `to` and `from`, so the caller's guarantees cover their
                // elements.
                unsafe { copy_elements::<BYTES>(inner_shape, to, from) };
            }
        }
    }
}
