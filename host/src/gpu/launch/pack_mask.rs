//! The launch that makes the words of a mask from booleans in device memory.
//!
//! Public for the Python package only: it changes without notice.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::kernel_launch::WorkspaceAllocator;
use crate::error::{BufferName, Error};
use crate::gpu::driver::{self, stream_order::LaunchMode};
use crate::gpu::{DeviceMemory, Gpu};
use crate::memory::{Input, Output};
use crate::validate::{check_buffer_len, checked_segment_count};
use cluster_topk_abi::MAX_GRID_BLOCKS;
use cluster_topk_abi::params::{AxisStrides, PackMaskParams};
use cluster_topk_abi::plan::KernelName;

const KERNEL: KernelName = KernelName { module: "pack_mask_32", entry: "pack_mask_32" };

/// How booleans lie in their buffer: as an array of three dimensions, with its rows along the last.
#[derive(Clone, Copy, Debug)]
pub struct BooleanRows {
    /// The length of each dimension.
    pub shape: [usize; 3],
    /// The bytes from one of its elements to the next.
    pub strides: [usize; 3],
}

impl Gpu {
    /// Enqueues a launch that writes the words of each row, one row behind the other. A byte is true unless
    /// it is 0. If the stream is being captured, the launch joins the graph.
    ///
    /// # Errors
    ///
    /// Those of [`Request::run`](crate::Request::run) about buffers and the driver, and
    /// [`Error::NotPrepared`] in a capture if the kernel is not loaded.
    ///
    /// # Safety
    ///
    /// In a capture, that of [`Request::capture`](crate::Request::capture).
    #[doc(hidden)]
    pub unsafe fn pack_mask<'a>(
        &self,
        booleans: impl Input<'a, Elem = u8, Memory = DeviceMemory>,
        BooleanRows { shape, strides }: BooleanRows,
        words: impl Output<'a, Elem = u32, Memory = DeviceMemory>,
    ) -> Result<(), Error> {
        if shape.contains(&0) {
            return Ok(());
        }
        let (booleans, mut words) = (booleans.into_view(), words.into_view_mut());
        let [outer, inner, length] = shape.map(|length| length as u128);
        let count = (outer * inner).saturating_mul(length.div_ceil(32));
        let to_last =
            shape.iter().zip(strides).map(|(&length, stride)| (length as u128 - 1) * stride as u128);
        let reached = to_last.fold(1, u128::saturating_add);
        check_buffer_len(BufferName::Mask, reached, booleans.len)?;
        check_buffer_len(BufferName::Mask, count, words.len)?;
        let inner = checked_segment_count(inner as i128, 1)?;
        // No device has the memory for more words than a grid has threads.
        let blocks = (count as u64).div_ceil(PackMaskParams::THREADS.into()).min(MAX_GRID_BLOCKS);

        let is_captured = driver::is_capturing(&self.stream)?;
        let mut launch =
            self.begin_launch(KERNEL, if is_captured { LaunchMode::Captured } else { LaunchMode::Eager })?;
        let [outer_stride, inner_stride, stride] = strides.map(|stride| stride as u64);
        let params = PackMaskParams {
            booleans: launch.bind_input(BufferName::Mask, &booleans, reached as usize)?,
            readable_bytes: reached as u64,
            axis: AxisStrides { outer_stride, inner_stride, inner_size: inner as u32, reserved: 0 },
            stride,
            rows: outer as u64 * inner,
            length: length as u64,
            mask_out: launch.bind_output(BufferName::Mask, &mut words, count as usize)?.address,
        };
        launch.finish_binding(&WorkspaceAllocator::NONE)?;
        // SAFETY: a thread for each word, and both buffers were found long enough. The caller has promised
        // what a graph needs.
        unsafe { launch.launch(blocks as u32, [PackMaskParams::THREADS, 0], &params) }
    }
}
