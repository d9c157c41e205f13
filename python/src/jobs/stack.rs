//! A fast way to stack the *parts* that are passed to `merge`, if they are on the CPU. Each part is an array
//! with one of the lists to merge for every row.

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

/// Stacks `parts`, which must not be empty, along a new first dimension. For small parts, checking and
/// copying them here takes far less time than calling the framework's own functions.
///
/// Returns `None` unless all parts are contiguous CPU arrays with the same dtype and the same shape, of at
/// least one dimension. `_functions/parts.py` then joins the parts itself, or reports what is wrong.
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
        // SAFETY: `stack` is a new array on the CPU, and any element can be written as bytes.
        let mut unwritten =
            unsafe { HostMemory::borrow_output::<u8>(as_byte_buffer(stack.buffer)) }.into_view_mut();
        // Import one part at a time, because holding an imported `Array` for each of very many parts could
        // exhaust the memory.
        for i in 0..count {
            let Ok(part) = framework.import("a part", parts.get_item(i)?, &[first.dtype]) else {
                return Ok(None);
            };
            let Some(buffer) = part.contiguous_buffer.filter(|_| part.shape == first.shape) else {
                return Ok(None);
            };
            // SAFETY: `part` is a live array on the CPU, and the GIL is held.
            let bytes = unsafe { HostMemory::borrow_input::<u8>(as_byte_buffer(buffer)) }.into_view();
            unwritten
                .split_off_mut(..bytes.len())
                .expect("the stack has space for every part")
                .copy_from_slice(bytes);
        }
        Ok(Some(stack.array.object))
    })
}

const fn as_byte_buffer(buffer: Buffer) -> Buffer {
    Buffer { len: buffer.len * dtype::size(buffer.dtype), dtype: KeyType::U8, ..buffer }
}
