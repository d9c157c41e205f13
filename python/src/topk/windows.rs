//! Splits a GPU call into several engine calls, if its workspace would otherwise be far larger than its keys.
//! In this module, a *group* is the range of rows of one engine call, not a group of blocks.
//!
//! This concerns *windows*, the ragged rows that are given by `begins` and `ends`. Windows may overlap, so if
//! the engine copies their keys to the workspace, it reserves the maximum row length for every row. To avoid
//! that, the call synchronises to read the actual lengths, and processes each group with that group's own
//! maximum length. A graph capture cannot synchronise, so a captured call is never split.

use super::ragged::RaggedRows;
use super::request::RawSelection;
use super::rows::RowLayout;
use crate::buffer::Buffer;
use crate::dtype::{self, with_type};
use crate::engine::with_context_restored;
use crate::error::to_py_err;
use bytemuck::{cast_slice, cast_slice_mut};
use cluster_topk::cudarc::driver::{DriverError, result};
use cluster_topk::{Gpu, try_filled_vec};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::ops::Range;

/// The number of keys for which a group may always reserve workspace, however small `x` is. Each group adds
/// launches, so a group should be large enough that copying its keys takes longer than a launch.
const MIN_GROUP_CAPACITY: usize = 1 << 21;

/// The maximum size of a key and its index in the workspace: 8 bytes and 4 bytes.
const WORKSPACE_BYTES_PER_KEY: usize = 12;

/// Consecutive rows that are processed by one engine call.
pub(super) struct WindowGroup {
    pub(super) rows: Range<usize>,
    /// The length of the group's longest row.
    pub(super) max_length: usize,
}

impl RawSelection<'_> {
    /// Returns the maximum number of keys for which one group may reserve workspace: twice the size of `x`,
    /// but at least [`MIN_GROUP_CAPACITY`].
    fn group_capacity(&self) -> usize {
        MIN_GROUP_CAPACITY.max(2 * self.keys.len)
    }

    /// Returns whether the call must be split: its rows are windows, their maximum total length exceeds the
    /// [capacity of one group](Self::group_capacity), and so does the number of keys that fit in
    /// `workspace_bytes`.
    pub(super) fn needs_groups(&self, workspace_bytes: usize) -> bool {
        let Some(ragged) = self.ragged.filter(|ragged| ragged.windows().is_some()) else { return false };
        let max_total_keys = ragged.row_count().saturating_mul(self.max_row_length());
        max_total_keys > self.group_capacity()
            && workspace_bytes / WORKSPACE_BYTES_PER_KEY > self.group_capacity()
    }

    /// Returns the upper bound on the row lengths that follows from the shape of `x` and from `max_length`.
    pub(super) fn max_row_length(&self) -> usize {
        let (RowLayout::Pitched { length, .. } | RowLayout::Axis { shape: [_, length, _], .. }) = self.rows;
        let bound = self
            .ragged
            .map_or(self.row_options.lengths.map(|lengths| lengths.max_length), RaggedRows::max_length);
        bound.unwrap_or(length).min(length)
    }

    /// Splits the rows of a call that [needs groups](Self::needs_groups). This synchronises the engine's
    /// stream.
    ///
    /// # Safety
    ///
    /// The begins and ends must be live buffers on the engine's device.
    pub(super) unsafe fn split_into_groups(&self, py: Python<'_>, gpu: &Gpu) -> PyResult<Vec<WindowGroup>> {
        let [begins, ends] = self.ragged.and_then(RaggedRows::windows).expect("only windows need groups");
        // Copies a buffer to the host, and returns a function from a row to its entry.
        let download_positions = |buffer: Buffer| {
            // One `u64` per entry is large enough, and aligned, for int32, int64 and uint64 alike.
            let mut host_copy = try_filled_vec(0u64, buffer.len).map_err(to_py_err)?;
            // SAFETY: `buffer` holds the begins or the ends, which the caller guarantees to be alive on this
            // device.
            let copied =
                py.detach(|| with_context_restored(|| Ok(unsafe { download(gpu, buffer, &mut host_copy) })));
            copied.map_err(to_py_err)?.map_err(|error| {
                PyRuntimeError::new_err(format!("the lengths of the rows cannot be read: {error}"))
            })?;
            PyResult::Ok(
                move |row: usize| with_type!(buffer.dtype, T in [I64 i64, I32 i32, U64 u64] => i128::from(cast_slice::<u64, T>(&host_copy)[row])),
            )
        };
        let row_count = begins.len.min(ends.len);
        let begin = download_positions(begins)?;
        let end = download_positions(ends)?;
        // A kernel also clamps each begin and end to the array, which can only shorten a row. The lengths
        // computed here are therefore upper bounds on the lengths that the kernel uses.
        let max_length = self.max_row_length() as i128;
        let lengths = (0..row_count).map(|row| (end(row) - begin(row)).clamp(0, max_length) as usize);
        Ok(group_rows(lengths, self.group_capacity()))
    }

    /// Calls `work` with a selection that consists of the rows of `group`.
    pub(super) fn with_group<T>(&self, group: &WindowGroup, work: impl FnOnce(&RawSelection<'_>) -> T) -> T {
        let first_row = group.rows.start;
        work(&RawSelection {
            ragged: self
                .ragged
                .map(|ragged| ragged.slice_rows(group.rows.clone()).clamp_length(group.max_length)),
            row_options: &self.row_options.skip_rows(first_row),
            outputs: &self.outputs.skip_rows(first_row, self.output_pitch.unwrap_or(self.k)),
            ..*self
        })
    }
}

/// Splits the rows into as few groups as possible. In each group of several rows, the number of rows times
/// the maximum length is at most `capacity`.
fn group_rows(lengths: impl Iterator<Item = usize>, capacity: usize) -> Vec<WindowGroup> {
    let mut groups = Vec::<WindowGroup>::new();
    for (row, length) in lengths.enumerate() {
        match groups.last_mut() {
            Some(last) if (last.rows.len() + 1).saturating_mul(last.max_length.max(length)) <= capacity => {
                *last =
                    WindowGroup { rows: last.rows.start..row + 1, max_length: last.max_length.max(length) };
            }
            _ => groups.push(WindowGroup { rows: row..row + 1, max_length: length }),
        }
    }
    groups
}

/// Copies `buffer` to the beginning of `destination`, after all earlier work on the engine's stream.
///
/// # Safety
///
/// `buffer` must be a live buffer on the engine's device.
unsafe fn download(gpu: &Gpu, buffer: Buffer, destination: &mut [u64]) -> Result<(), DriverError> {
    gpu.stream().context().bind_to_thread()?;
    let bytes = &mut cast_slice_mut::<u64, u8>(destination)[..buffer.len * dtype::size(buffer.dtype)];
    // SAFETY: the caller guarantees that `buffer` is alive on this device. `bytes` has the same size, and is
    // not accessed until the stream has been synchronised.
    unsafe { result::memcpy_dtoh_async(bytes, buffer.address as u64, gpu.stream().cu_stream()) }?;
    gpu.stream().synchronize()
}
