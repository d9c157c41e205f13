//! A call whose buffers are in host memory, run on the GPU: everything is copied there, and the outputs back.
#![allow(unsafe_code, reason = "typed views of byte buffers in device memory; see the argument there")]

use crate::args::{IntView, Lowered, Source};
use crate::call::{Call, Eligible, Form, IndexMap, KthOut, Pages, PayloadOut, Spec};
use crate::error::Error;
use crate::gpu::driver::memory::{DeviceMemory, DeviceView, DeviceViewMut};
use crate::gpu::driver::{self, failed};
use crate::gpu::{Gpu, Lifetimes};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use crate::table::{Mask, PageTable};
use crate::validate::HostShape;
use bytemuck::Pod;
use cudarc::driver::{CudaSlice, DevicePtr};

/// Device copies of host buffers, alive until the results are back.
///
/// Dropping it waits for the stream: copies to and from pinned memory go on after the driver has returned,
/// and the caller's borrows end with the call, whether it fails or not.
struct Staging<'g, 'o> {
    gpu: &'g Gpu,
    buffers: Vec<CudaSlice<u8>>,
    /// The host's outputs, each with the index of its copy.
    outputs: Vec<(usize, &'o mut [u8])>,
}

impl Drop for Staging<'_, '_> {
    fn drop(&mut self) {
        // If that fails, the context is lost and its work is over.
        let _ = driver::wait_for(self.gpu.stream());
    }
}

impl<'o> Staging<'_, 'o> {
    /// Keeps a buffer; its device address.
    fn keep(&mut self, buffer: CudaSlice<u8>) -> u64 {
        let address = buffer.device_ptr(self.gpu.stream()).0;
        self.buffers.push(buffer);
        address
    }

    /// Copies `data` to the device; the copy's address.
    fn copy<T: Pod>(&mut self, data: &[T]) -> Result<u64, Error> {
        let bytes: &[u8] = bytemuck::must_cast_slice(data);
        // The driver refuses to allocate nothing.
        let copy = self.gpu.upload(if bytes.is_empty() { &[0] } else { bytes })?;
        Ok(self.keep(copy))
    }

    fn input<T: Pod>(&mut self, data: &[T]) -> Result<DeviceView<'static, T>, Error> {
        let address = self.copy(data)?;
        // SAFETY: the copy is as long as the data, aligned as every allocation of the driver is, to 256
        // bytes, and kept by `self` until the stream has been waited for.
        Ok(unsafe { DeviceView::from_raw(address, data.len()) })
    }

    /// Outputs are copied in both directions, so that elements which the call does not write keep their
    /// values.
    fn output<T: Pod>(&mut self, data: &'o mut [T]) -> Result<DeviceViewMut<'static, T>, Error> {
        let address = self.copy(data)?;
        let len = data.len();
        self.outputs.push((self.buffers.len() - 1, bytemuck::must_cast_slice_mut(data)));
        // SAFETY: as for inputs, and the copy is handed out once.
        Ok(unsafe { DeviceViewMut::from_raw(address, len) })
    }

    /// Enqueues the copies of all outputs back to the host.
    fn copy_back(&mut self) -> Result<(), Error> {
        for (copy, bytes) in &mut self.outputs {
            if !bytes.is_empty() {
                let copied = self.gpu.stream().memcpy_dtoh(&self.buffers[*copy], *bytes);
                copied.map_err(failed("cuMemcpyDtoHAsync"))?;
            }
        }
        Ok(())
    }

    /// A workspace of `bytes` bytes, not initialised; none for 0.
    fn workspace(&mut self, bytes: u64) -> Result<Option<DeviceViewMut<'static, u8>>, Error> {
        if bytes == 0 {
            return Ok(None);
        }
        // Where it does not fit the address space, it does not fit the device.
        let len = usize::try_from(bytes).unwrap_or(usize::MAX);
        // SAFETY: the kernels write what they read of a workspace.
        let buffer = unsafe { self.gpu.stream().alloc::<u8>(len) }.map_err(failed("cuMemAllocAsync"))?;
        let address = self.keep(buffer);
        // SAFETY: as for outputs; the buffer is `len` bytes long.
        Ok(Some(unsafe { DeviceViewMut::from_raw(address, len) }))
    }

    fn integers(&mut self, view: IntView<'_, HostMemory>) -> Result<IntView<'static, DeviceMemory>, Error> {
        Ok(match view {
            IntView::I8(view) => IntView::I8(self.input(view)?),
            IntView::I16(view) => IntView::I16(self.input(view)?),
            IntView::I32(view) => IntView::I32(self.input(view)?),
            IntView::I64(view) => IntView::I64(self.input(view)?),
            IntView::Isize(view) => IntView::Isize(self.input(view)?),
            IntView::U8(view) => IntView::U8(self.input(view)?),
            IntView::U16(view) => IntView::U16(self.input(view)?),
            IntView::U32(view) => IntView::U32(self.input(view)?),
            IntView::U64(view) => IntView::U64(self.input(view)?),
            IntView::Usize(view) => IntView::Usize(self.input(view)?),
        })
    }

    fn optional(
        &mut self,
        view: Option<IntView<'_, HostMemory>>,
    ) -> Result<Option<IntView<'static, DeviceMemory>>, Error> {
        view.map(|view| self.integers(view)).transpose()
    }

    fn indices(&mut self, out: IndexOut<'o, HostMemory>) -> Result<IndexOut<'static, DeviceMemory>, Error> {
        Ok(match out {
            IndexOut::U32(out) => IndexOut::U32(self.output(out)?),
            IndexOut::I32(out) => IndexOut::I32(self.output(out)?),
            IndexOut::I64(out) => IndexOut::I64(self.output(out)?),
        })
    }

    fn number(&mut self, number: &Lowered<'_, HostMemory>) -> Result<Lowered<'static, DeviceMemory>, Error> {
        let source = match number.source {
            Source::Immediate(value) => Source::Immediate(value),
            Source::Deferred(view) => Source::Deferred(self.integers(view)?),
            Source::Sequence(view) => Source::Sequence(self.integers(view)?),
        };
        Ok(Lowered { source, lo: number.lo, hi: number.hi })
    }

    fn form(&mut self, form: Form<'_, HostMemory>) -> Result<Form<'static, DeviceMemory>, Error> {
        Ok(match form {
            Form::Rows { count, size, pitch, starts, rule } => {
                Form::Rows { count, size: self.number(&size)?, pitch, starts: self.optional(starts)?, rule }
            }
            Form::Axis { outer, length, inner, element_stride, max_length } => {
                Form::Axis { outer, length, inner, element_stride, max_length }
            }
            Form::Ragged { offsets, max_length } => {
                Form::Ragged { offsets: self.integers(offsets)?, max_length }
            }
            Form::Windows { begins, ends, max_length } => {
                Form::Windows { begins: self.integers(begins)?, ends: self.integers(ends)?, max_length }
            }
        })
    }

    fn payload(
        &mut self,
        payload: PayloadOut<'_, 'o, HostMemory>,
    ) -> Result<PayloadOut<'static, 'static, DeviceMemory>, Error> {
        Ok(match payload {
            PayloadOut::None => PayloadOut::None,
            PayloadOut::Index(out) => PayloadOut::Index(self.indices(out)?),
            PayloadOut::Values { width, input, output } => {
                PayloadOut::Values { width, input: self.input(input)?, output: self.output(output)? }
            }
        })
    }

    fn eligible(
        &mut self,
        eligible: Eligible<'_, HostMemory>,
    ) -> Result<Eligible<'static, DeviceMemory>, Error> {
        let Eligible { mask, first, last, nans, skips_negative_infinity, by_magnitude } = eligible;
        let mask = match mask {
            Some(Mask { words, rows, row_map, .. }) => {
                let (words, row_map) = (self.integers(words)?, self.optional(row_map)?);
                // Its lengths were checked on the host.
                Some(Mask { words, rows, row_map, lengths: None, row_lengths: &[] })
            }
            None => None,
        };
        Ok(Eligible { mask, first, last, nans, skips_negative_infinity, by_magnitude })
    }

    fn index_map(&mut self, map: IndexMap<'_, HostMemory>) -> Result<IndexMap<'static, DeviceMemory>, Error> {
        let offset = map.offset.map(|offset| self.number(&offset)).transpose()?;
        let pages = match map.pages {
            Some(Pages { table: PageTable { entries, rows, row_map }, page_size }) => Some(Pages {
                table: PageTable { entries: self.integers(entries)?, rows, row_map: self.optional(row_map)? },
                page_size,
            }),
            None => None,
        };
        Ok(IndexMap { offset, pages, is_unsigned: map.is_unsigned })
    }
}

/// Runs a call that `shape` was resolved from, and waits for it.
pub(crate) fn run<K: Key>(
    gpu: &Gpu,
    call: Call<'_, '_, K, HostMemory>,
    shape: &HostShape<'_>,
    spec: &Spec,
) -> Result<(), Error> {
    // Before the copies, which a capture would record, and the wait, which would end it.
    gpu.check_capture(Lifetimes::Ordered)?;
    if !shape.writes_rows() {
        if let Some(counts) = call.item_counts {
            counts.iter_mut().take(shape.num_segments).for_each(|count| *count = 0);
        }
        return Ok(());
    }
    // The copy has tighter bounds, which must not change what is filled.
    let filling = call.fill().into();
    let mut staging = Staging { gpu, buffers: Vec::new(), outputs: Vec::new() };
    let mut call = Call {
        keys: staging.input(call.keys)?,
        form: shape.tighten(staging.form(call.form)?),
        element_stride: call.element_stride,
        direction: call.direction,
        k: staging.number(&call.k)?,
        keys_out: call.keys_out.map(|out| staging.output(out)).transpose()?,
        payload: staging.payload(call.payload)?,
        raw_indices: call.raw_indices.map(|out| staging.indices(out)).transpose()?,
        item_counts: call.item_counts.map(|out| staging.output(out)).transpose()?,
        kth: KthOut {
            keys: call.kth.keys.map(|out| staging.output(out)).transpose()?,
            better: call.kth.better.map(|out| staging.output(out)).transpose()?,
            ties: call.kth.ties.map(|out| staging.output(out)).transpose()?,
        },
        eligible: staging.eligible(call.eligible)?,
        index_map: staging.index_map(call.index_map)?,
        pitch: call.pitch,
        keys_pitch: call.keys_pitch,
        filling,
        fills_to_pitch: call.fills_to_pitch,
        workspace: None,
    };
    call.workspace = staging.workspace(gpu.workspace_bytes(&call, spec)?)?;
    gpu.run(call, spec)?;
    staging.copy_back()?;
    driver::wait_for(gpu.stream())
}
