//! Copies on the calling thread. torch's own copy shares far less work between threads than its `topk` does,
//! and `threads` says why we must not.

use super::stable_abi::TorchError;
use super::tensor::Tensor;
use crate::dtype;
use cluster_topk::KeyType;
use std::ptr;

/// Copies the elements of `from`, of which there are some.
///
/// # Safety
///
/// Both tensors are on the CPU, and have one shape and that dtype. Their storages hold their elements, and
/// nothing else reads or writes that of `to`.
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
    let (target, source) = (to.output_buffer(0, dtype)?.address, from.address()?);
    // SAFETY: the caller's promise.
    unsafe { copy(to.shape()?, (target, to.strides()?), (source, from.strides()?)) };
    Ok(())
}

/// Each array is an address, which need not be aligned, and strides that count elements of so many `BYTES`.
///
/// # Safety
///
/// Every element of both arrays lies in live memory, and nothing else uses those of the first.
unsafe fn copy_elements<const BYTES: usize>(shape: &[usize], to: (usize, &[i64]), from: (usize, &[i64])) {
    let place = |(address, strides): (usize, &[i64]), at: usize| address + at * strides[0] as usize * BYTES;
    let copy_one = |target: usize, source: usize| {
        // SAFETY: it is an element of `from`, and an array of bytes needs no alignment.
        let element = unsafe { ptr::with_exposed_provenance::<[u8; BYTES]>(source).read() };
        // SAFETY: likewise, of `to`.
        unsafe { ptr::with_exposed_provenance_mut::<[u8; BYTES]>(target).write(element) };
    };
    match *shape {
        [] => copy_one(to.0, from.0),
        [length] => (0..length).for_each(|at| copy_one(place(to, at), place(from, at))),
        [length, ref inner @ ..] => {
            for at in 0..length {
                let (to, from) = ((place(to, at), &to.1[1..]), (place(from, at), &from.1[1..]));
                // SAFETY: these are parts of the two arrays.
                unsafe { copy_elements::<BYTES>(inner, to, from) };
            }
        }
    }
}
