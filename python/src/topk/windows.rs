//! Rows by `begins` and `ends` whose workspace would be far larger than their keys.
//!
//! Such rows may overlap. So where a GPU copies their keys, each row gets room for the longest that is
//! allowed. These calls wait for the lengths, and take the rows in groups, each with its own longest row.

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

/// A group may have room for so many keys however few `x` has. To copy them takes longer than a launch.
const MIN_GROUP_CAPACITY: usize = 1 << 21;

/// The most bytes that a copy takes for a key and its index.
const WORKSPACE_BYTES_PER_KEY: usize = 12;

/// Neighbouring rows.
pub(super) struct WindowGroup {
    pub(super) rows: Range<usize>,
    pub(super) max_length: usize,
}

impl RawSelection<'_> {
    /// For how many keys a group has room.
    fn group_capacity(&self) -> usize {
        MIN_GROUP_CAPACITY.max(2 * self.keys.len)
    }

    /// Whether its rows are windows that exceed the room of one group, and so does their `workspace`.
    pub(super) fn needs_groups(&self, workspace: usize) -> bool {
        let Some(ragged) = self.ragged.filter(|ragged| ragged.windows().is_some()) else { return false };
        let all_keys = ragged.row_count().saturating_mul(self.max_row_length());
        all_keys > self.group_capacity() && workspace / WORKSPACE_BYTES_PER_KEY > self.group_capacity()
    }

    /// As the call states it.
    pub(super) fn max_row_length(&self) -> usize {
        let (RowLayout::Pitched { length, .. } | RowLayout::Axis { shape: [_, length, _], .. }) = self.rows;
        let bound = self
            .ragged
            .map_or(self.row_options.lengths.map(|lengths| lengths.max_length), RaggedRows::max_length);
        bound.unwrap_or(length).min(length)
    }

    /// The groups of a call that [needs them](Self::needs_groups). It waits for the engine's stream.
    ///
    /// # Safety
    ///
    /// The buffers lie on the engine's device, and are alive.
    pub(super) unsafe fn split_into_groups(&self, py: Python<'_>, gpu: &Gpu) -> PyResult<Vec<WindowGroup>> {
        let [begins, ends] = self.ragged.and_then(RaggedRows::windows).expect("only windows need groups");
        let read = |buffer: Buffer| {
            let mut words = try_filled_vec(0u64, buffer.len).map_err(to_py_err)?;
            // SAFETY: the caller's promise.
            let copied =
                py.detach(|| with_context_restored(|| Ok(unsafe { download(gpu, buffer, &mut words) })));
            copied.map_err(to_py_err)?.map_err(|error| {
                PyRuntimeError::new_err(format!("the lengths of the rows cannot be read: {error}"))
            })?;
            PyResult::Ok(
                move |row: usize| with_type!(buffer.dtype, T in [I64 i64, I32 i32, U64 u64] => i128::from(cast_slice::<u64, T>(&words)[row])),
            )
        };
        let (rows, begin, end) = (begins.len.min(ends.len), read(begins)?, read(ends)?);
        // As a kernel clamps them, or more.
        let most = self.max_row_length() as i128;
        let lengths = (0..rows).map(|row| (end(row) - begin(row)).clamp(0, most) as usize);
        Ok(group_rows(lengths, self.group_capacity()))
    }

    /// Calls `work` with the selection of a group's rows.
    pub(super) fn with_group<T>(&self, group: &WindowGroup, work: impl FnOnce(&RawSelection<'_>) -> T) -> T {
        let first = group.rows.start;
        work(&RawSelection {
            ragged: self
                .ragged
                .map(|ragged| ragged.slice_rows(group.rows.clone()).clamp_length(group.max_length)),
            row_options: &self.row_options.skip_rows(first),
            outputs: &self.outputs.skip_rows(first, self.output_pitch.unwrap_or(self.k)),
            ..*self
        })
    }
}

/// The fewest groups of which each has at most `room` keys, if all its rows count as its longest.
fn group_rows(lengths: impl Iterator<Item = usize>, room: usize) -> Vec<WindowGroup> {
    let mut groups = Vec::<WindowGroup>::new();
    for (row, length) in lengths.enumerate() {
        match groups.last_mut() {
            Some(last) if (last.rows.len() + 1).saturating_mul(last.max_length.max(length)) <= room => {
                *last =
                    WindowGroup { rows: last.rows.start..row + 1, max_length: last.max_length.max(length) };
            }
            _ => groups.push(WindowGroup { rows: row..row + 1, max_length: length }),
        }
    }
    groups
}

/// Copies a buffer to the front of `words`, once the engine's stream has written it.
///
/// # Safety
///
/// The buffer lies on the engine's device, and is alive.
unsafe fn download(gpu: &Gpu, buffer: Buffer, words: &mut [u64]) -> Result<(), DriverError> {
    gpu.stream().context().bind_to_thread()?;
    let copy = &mut cast_slice_mut::<u64, u8>(words)[..buffer.len * dtype::size(buffer.dtype)];
    // SAFETY: the caller's promise, and the copy is not touched before the stream has been waited for.
    unsafe { result::memcpy_dtoh_async(copy, buffer.address as u64, gpu.stream().cu_stream()) }?;
    gpu.stream().synchronize()
}
