//! Arrays on the CPU that are alike, as one array.

use crate::argument::Object;
use crate::array::Device;
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype;
use crate::error::catch_panic;
use crate::framework::Framework;
use cluster_topk::KeyType;
use cluster_topk::memory::{HostMemory, Input, Output};
use pyo3::prelude::*;
use pyo3::types::PyList;

/// The `stack` of the parts, which with its checks takes far less time than a framework's functions take to
/// start. It is None unless all are contiguous arrays on the CPU, with one dtype and one shape of at least one
/// dimension: `_functions/parts.py` then joins them, or says what is wrong.
#[pyfunction]
pub(crate) fn stack_alike<'py>(
    adapter: &Object<'py>,
    parts: Bound<'py, PyList>,
) -> PyResult<Option<Object<'py>>> {
    catch_panic(|| {
        let Ok((framework, first)) =
            Framework::from_first_array(adapter, "a part", &parts.get_item(0)?, &KeyType::ALL)
        else {
            return Ok(None);
        };
        if first.device != Device::Cpu || first.shape.is_empty() || first.contiguous_buffer.is_none() {
            return Ok(None);
        }
        let count = parts.len();
        let stack = framework.allocate(&[&[count], &first.shape[..]].concat(), first.dtype, None)?;
        // SAFETY: a new array on the CPU.
        let mut rest =
            unsafe { HostMemory::borrow_output::<u8>(as_byte_buffer(stack.buffer)) }.into_view_mut();
        // One at a time, since the descriptions of many parts would take memory that may be missing.
        for nth in 0..count {
            let Ok(part) = framework.import("a part", parts.get_item(nth)?, &[first.dtype]) else {
                return Ok(None);
            };
            let Some(buffer) = part.contiguous_buffer.filter(|_| part.shape == first.shape) else {
                return Ok(None);
            };
            // SAFETY: the array is on the CPU and alive, and this thread has the GIL.
            let bytes = unsafe { HostMemory::borrow_input::<u8>(as_byte_buffer(buffer)) }.into_view();
            rest.split_off_mut(..bytes.len()).expect("each part has its place").copy_from_slice(bytes);
        }
        Ok(Some(stack.array.object))
    })
}

const fn as_byte_buffer(buffer: Buffer) -> Buffer {
    Buffer { len: buffer.len * dtype::size(buffer.dtype), dtype: KeyType::U8, ..buffer }
}
