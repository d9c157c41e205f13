//! Uses the GPU for a call whose buffers are in host memory. Every buffer is *staged*, which means copied to
//! the device, and the outputs are copied back afterwards.
#![allow(unsafe_code, reason = "creates typed views of byte buffers in device memory")]

use crate::args::{ArgSource, IntView, LoweredArg};
use crate::call::{
    Call, EligibilityOptions, EnvSpec, IndexMap, KthOut, PageMapping, PayloadOut, SegmentLayout,
};
use crate::error::Error;
use crate::gpu::driver::memory::{DeviceMemory, DeviceView, DeviceViewMut};
use crate::gpu::driver::{self, driver_error};
use crate::gpu::{Gpu, LaunchMode};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use crate::table::{Mask, PageTable};
use crate::validate::HostShape;
use bytemuck::Pod;
use cudarc::driver::{CudaSlice, DevicePtr};

/// Owns the device copies of a call's host buffers. The views that its methods return claim to be `'static`,
/// but must not be used after this value has been dropped.
///
/// Dropping it waits for the stream. Copies to and from pinned host memory continue after the driver call has
/// returned, and they must not outlive the caller's borrows, even if the call fails.
struct StagingBuffers<'g, 'o> {
    gpu: &'g Gpu,
    buffers: Vec<CudaSlice<u8>>,
    /// Each output on the host, together with the index of its device copy in `buffers`.
    outputs: Vec<(usize, &'o mut [u8])>,
}

impl Drop for StagingBuffers<'_, '_> {
    fn drop(&mut self) {
        // If the wait fails, the context is lost and none of its work is still running.
        let _ = driver::synchronize(self.gpu.stream());
    }
}

impl<'o> StagingBuffers<'_, 'o> {
    /// Takes ownership of a buffer, and returns its device address.
    fn keep_alive(&mut self, buffer: CudaSlice<u8>) -> u64 {
        let address = buffer.device_ptr(self.gpu.stream()).0;
        self.buffers.push(buffer);
        address
    }

    /// Copies `data` to the device, and returns the address of the copy.
    fn upload<T: Pod>(&mut self, data: &[T]) -> Result<u64, Error> {
        let bytes: &[u8] = bytemuck::must_cast_slice(data);
        // The driver rejects allocations of 0 bytes.
        let copy = self.gpu.upload(if bytes.is_empty() { &[0] } else { bytes })?;
        Ok(self.keep_alive(copy))
    }

    fn stage_input<T: Pod>(&mut self, data: &[T]) -> Result<DeviceView<'static, T>, Error> {
        let address = self.upload(data)?;
        // SAFETY: the copy holds all of `data`, and the driver aligns every allocation to 256 bytes. `self`
        // frees the copy only after waiting for the stream.
        Ok(unsafe { DeviceView::from_raw(address, data.len()) })
    }

    /// Copies an output to the device, and registers it for [`copy_back`](Self::copy_back). The old contents
    /// are needed on the device so that elements which the call does not write keep their values.
    fn stage_output<T: Pod>(&mut self, data: &'o mut [T]) -> Result<DeviceViewMut<'static, T>, Error> {
        let address = self.upload(data)?;
        let len = data.len();
        self.outputs.push((self.buffers.len() - 1, bytemuck::must_cast_slice_mut(data)));
        // SAFETY: the copy has `len` elements, is aligned to 256 bytes, and is freed only after `self` has
        // waited for the stream. No other view of it is created.
        Ok(unsafe { DeviceViewMut::from_raw(address, len) })
    }

    /// Enqueues the copies of all outputs back to the host.
    fn copy_back(&mut self) -> Result<(), Error> {
        for (buffer_index, bytes) in &mut self.outputs {
            if !bytes.is_empty() {
                let copied = self.gpu.stream().memcpy_dtoh(&self.buffers[*buffer_index], *bytes);
                copied.map_err(driver_error("cuMemcpyDtoHAsync"))?;
            }
        }
        Ok(())
    }

    /// Allocates an uninitialised workspace of `bytes` bytes. Returns `None` if `bytes` is 0.
    fn allocate_workspace(&mut self, bytes: u64) -> Result<Option<DeviceViewMut<'static, u8>>, Error> {
        if bytes == 0 {
            return Ok(None);
        }
        // A size that overflows `usize` cannot fit on the device either, so let the allocation fail.
        let len = usize::try_from(bytes).unwrap_or(usize::MAX);
        // SAFETY: kernels never read a part of the workspace that the call has not written first.
        let buffer =
            unsafe { self.gpu.stream().alloc::<u8>(len) }.map_err(driver_error("cuMemAllocAsync"))?;
        let address = self.keep_alive(buffer);
        // SAFETY: the buffer has `len` bytes, and is freed only after `self` has waited for the stream. No
        // other view of it is created.
        Ok(Some(unsafe { DeviceViewMut::from_raw(address, len) }))
    }

    fn stage_integers(
        &mut self,
        view: IntView<'_, HostMemory>,
    ) -> Result<IntView<'static, DeviceMemory>, Error> {
        Ok(match view {
            IntView::I8(view) => IntView::I8(self.stage_input(view)?),
            IntView::I16(view) => IntView::I16(self.stage_input(view)?),
            IntView::I32(view) => IntView::I32(self.stage_input(view)?),
            IntView::I64(view) => IntView::I64(self.stage_input(view)?),
            IntView::Isize(view) => IntView::Isize(self.stage_input(view)?),
            IntView::U8(view) => IntView::U8(self.stage_input(view)?),
            IntView::U16(view) => IntView::U16(self.stage_input(view)?),
            IntView::U32(view) => IntView::U32(self.stage_input(view)?),
            IntView::U64(view) => IntView::U64(self.stage_input(view)?),
            IntView::Usize(view) => IntView::Usize(self.stage_input(view)?),
        })
    }

    fn stage_optional_integers(
        &mut self,
        view: Option<IntView<'_, HostMemory>>,
    ) -> Result<Option<IntView<'static, DeviceMemory>>, Error> {
        view.map(|view| self.stage_integers(view)).transpose()
    }

    fn stage_indices(
        &mut self,
        out: IndexOut<'o, HostMemory>,
    ) -> Result<IndexOut<'static, DeviceMemory>, Error> {
        Ok(match out {
            IndexOut::U32(out) => IndexOut::U32(self.stage_output(out)?),
            IndexOut::I32(out) => IndexOut::I32(self.stage_output(out)?),
            IndexOut::I64(out) => IndexOut::I64(self.stage_output(out)?),
        })
    }

    fn stage_argument(
        &mut self,
        argument: &LoweredArg<'_, HostMemory>,
    ) -> Result<LoweredArg<'static, DeviceMemory>, Error> {
        let source = match argument.source {
            ArgSource::Immediate(value) => ArgSource::Immediate(value),
            ArgSource::Deferred(view) => ArgSource::Deferred(self.stage_integers(view)?),
            ArgSource::Sequence(view) => ArgSource::Sequence(self.stage_integers(view)?),
        };
        Ok(LoweredArg { source, lo: argument.lo, hi: argument.hi })
    }

    fn stage_segments(
        &mut self,
        layout: SegmentLayout<'_, HostMemory>,
    ) -> Result<SegmentLayout<'static, DeviceMemory>, Error> {
        Ok(match layout {
            SegmentLayout::Rows { count, size, pitch, starts, size_rule } => SegmentLayout::Rows {
                count,
                size: self.stage_argument(&size)?,
                pitch,
                starts: self.stage_optional_integers(starts)?,
                size_rule,
            },
            SegmentLayout::Axis { outer, length, inner, element_stride, max_length } => {
                SegmentLayout::Axis { outer, length, inner, element_stride, max_length }
            }
            SegmentLayout::Ragged { offsets, max_length } => {
                SegmentLayout::Ragged { offsets: self.stage_integers(offsets)?, max_length }
            }
            SegmentLayout::Windows { begins, ends, max_length } => SegmentLayout::Windows {
                begins: self.stage_integers(begins)?,
                ends: self.stage_integers(ends)?,
                max_length,
            },
        })
    }

    fn stage_payload(
        &mut self,
        payload: PayloadOut<'_, 'o, HostMemory>,
    ) -> Result<PayloadOut<'static, 'static, DeviceMemory>, Error> {
        Ok(match payload {
            PayloadOut::None => PayloadOut::None,
            PayloadOut::Index(out) => PayloadOut::Index(self.stage_indices(out)?),
            PayloadOut::Values { width, input, output } => PayloadOut::Values {
                width,
                input: self.stage_input(input)?,
                output: self.stage_output(output)?,
            },
        })
    }

    fn stage_eligibility(
        &mut self,
        eligibility: EligibilityOptions<'_, HostMemory>,
    ) -> Result<EligibilityOptions<'static, DeviceMemory>, Error> {
        let EligibilityOptions {
            mask,
            always_first,
            always_last,
            nan_order,
            skips_negative_infinity,
            by_magnitude,
        } = eligibility;
        let mask = match mask {
            Some(Mask { words, rows, row_map, .. }) => {
                let (words, row_map) = (self.stage_integers(words)?, self.stage_optional_integers(row_map)?);
                // The copy omits the segment lengths that the mask was built for, which the host has already
                // validated. That validation also rejects a mask of booleans.
                Some(Mask { words, rows, row_map, length_range: None, row_lengths: &[], booleans: None })
            }
            None => None,
        };
        Ok(EligibilityOptions {
            mask,
            always_first,
            always_last,
            nan_order,
            skips_negative_infinity,
            by_magnitude,
        })
    }

    fn stage_index_map(
        &mut self,
        map: IndexMap<'_, HostMemory>,
    ) -> Result<IndexMap<'static, DeviceMemory>, Error> {
        let offset = map.offset.map(|offset| self.stage_argument(&offset)).transpose()?;
        let pages = match map.pages {
            Some(PageMapping { table: PageTable { entries, rows, row_map }, page_size }) => {
                Some(PageMapping {
                    table: PageTable {
                        entries: self.stage_integers(entries)?,
                        rows,
                        row_map: self.stage_optional_integers(row_map)?,
                    },
                    page_size,
                })
            }
            None => None,
        };
        Ok(IndexMap { offset, pages, is_unsigned: map.is_unsigned })
    }
}

/// Copies the host buffers of `call` to the GPU, runs the call there, and waits until the results have been
/// copied back. `shape` must have been resolved from `call`.
pub(crate) fn run<K: Key>(
    gpu: &Gpu,
    call: Call<'_, '_, K, HostMemory>,
    shape: &HostShape<'_>,
    spec: &EnvSpec,
) -> Result<(), Error> {
    // Reject a stream that is being captured before enqueuing anything. The capture would record the copies,
    // and the final wait would invalidate it.
    gpu.check_capture_state(LaunchMode::Eager)?;
    // If no output row can receive an item or padding, the call needs no GPU. It only sets the item counts to
    // 0.
    if !shape.writes_rows() {
        if let Some(counts) = call.item_counts {
            counts.iter_mut().take(shape.num_segments).for_each(|count| *count = 0);
        }
        return Ok(());
    }
    // Resolve the padding values while `call` is still whole. Staging moves the outputs out of it.
    let fill_mode = call.effective_fill().into();
    let mut staging = StagingBuffers { gpu, buffers: Vec::new(), outputs: Vec::new() };
    let mut call = Call {
        keys: staging.stage_input(call.keys)?,
        layout: shape.tighten_bounds(staging.stage_segments(call.layout)?),
        element_stride: call.element_stride,
        direction: call.direction,
        k: staging.stage_argument(&call.k)?,
        keys_out: call.keys_out.map(|out| staging.stage_output(out)).transpose()?,
        payload: staging.stage_payload(call.payload)?,
        raw_indices: call.raw_indices.map(|out| staging.stage_indices(out)).transpose()?,
        item_counts: call.item_counts.map(|out| staging.stage_output(out)).transpose()?,
        kth_out: KthOut {
            keys: call.kth_out.keys.map(|out| staging.stage_output(out)).transpose()?,
            better_counts: call.kth_out.better_counts.map(|out| staging.stage_output(out)).transpose()?,
            tie_counts: call.kth_out.tie_counts.map(|out| staging.stage_output(out)).transpose()?,
        },
        eligibility: staging.stage_eligibility(call.eligibility)?,
        index_map: staging.stage_index_map(call.index_map)?,
        output_pitch: call.output_pitch,
        keys_pitch: call.keys_pitch,
        fill_mode,
        fills_to_pitch: call.fills_to_pitch,
        workspace: None,
    };
    call.workspace = staging.allocate_workspace(gpu.workspace_bytes(&call, spec)?)?;
    gpu.run(call, spec)?;
    staging.copy_back()?;
    driver::synchronize(gpu.stream())
}
