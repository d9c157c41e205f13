//! Launches the kernel that packs booleans in device memory into a bitmask.
//!
//! This API is public only for the Python package, and may change without notice.
#![allow(unsafe_code, reason = "launches a kernel, possibly into a graph")]

use super::kernel_launch::WorkspaceAllocator;
use crate::error::{BufferName, Error};
use crate::gpu::driver::{self, stream_order::LaunchMode};
use crate::gpu::{DeviceMemory, Gpu};
use crate::memory::{Input, Output};
use crate::table::BooleanRows;
use crate::validate::{check_buffer_len, checked_segment_count};
use cluster_topk_abi::MAX_GRID_BLOCKS;
use cluster_topk_abi::params::PackMaskParams;
use cluster_topk_abi::plan::KernelName;

const KERNEL: KernelName = KernelName { module: "pack_mask_32", entry: "pack_mask_32" };

impl Gpu {
    /// Enqueues a kernel that packs each row of `booleans` into 32-bit words, and stores the rows
    /// consecutively in `words`. Any nonzero byte counts as true. If the stream is being captured, the launch
    /// is added to the graph.
    ///
    /// # Errors
    ///
    /// Returns the buffer and driver errors of [`Request::run`](crate::Request::run). During a capture,
    /// returns [`Error::NotPrepared`] if the kernel is not loaded yet.
    ///
    /// # Safety
    ///
    /// During a capture, the conditions of [`Request::capture`](crate::Request::capture) apply.
    #[doc(hidden)]
    pub unsafe fn pack_mask<'a>(
        &self,
        booleans: impl Input<'a, Elem = u8, Memory = DeviceMemory>,
        layout: BooleanRows,
        words: impl Output<'a, Elem = u32, Memory = DeviceMemory>,
    ) -> Result<(), Error> {
        if layout.shape.contains(&0) {
            return Ok(());
        }
        let (booleans, mut words) = (booleans.into_view(), words.into_view_mut());
        // There are `outer * inner` rows of `length` booleans.
        let [outer, inner, length] = layout.shape.map(|length| length as u128);
        let word_count = (outer * inner).saturating_mul(length.div_ceil(32));
        let required_bytes = layout.required_bytes();
        check_buffer_len(BufferName::Mask, required_bytes, booleans.len)?;
        check_buffer_len(BufferName::Mask, word_count, words.len)?;
        // A width of 1 checks only the general limit of 2^31 − 1.
        let cluster_width = 1;
        let inner = checked_segment_count(inner as i128, cluster_width)?;
        // `MAX_GRID_BLOCKS` is never reached: no device has enough memory for more words than a grid has
        // threads.
        let blocks = (word_count as u64).div_ceil(PackMaskParams::THREADS.into()).min(MAX_GRID_BLOCKS);

        let is_captured = driver::is_capturing(&self.stream)?;
        let mut launch =
            self.begin_launch(KERNEL, if is_captured { LaunchMode::Captured } else { LaunchMode::Eager })?;
        let params = PackMaskParams {
            booleans: launch.bind_input(BufferName::Mask, &booleans, required_bytes as usize)?,
            readable_bytes: required_bytes as u64,
            axis: layout.row_starts(),
            stride: layout.strides[2] as u64,
            rows: outer as u64 * inner,
            length: length as u64,
            mask_out: launch.bind_output(BufferName::Mask, &mut words, word_count as usize)?.address,
        };
        launch.finish_binding(&WorkspaceAllocator::NONE)?;
        let shared_bytes = 0;
        // SAFETY: `finish_binding` has succeeded, each word has a thread, and both buffers were checked to be
        // long enough. The caller guarantees what a capture requires.
        unsafe { launch.launch(blocks as u32, [PackMaskParams::THREADS, shared_bytes], &params) }
    }
}
