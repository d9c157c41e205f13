//! Rows by `begins` and `ends` whose workspace would be far larger than their keys.
//!
//! Such rows may overlap. So where a GPU copies their keys, each row gets room for the longest that is
//! allowed. These calls wait for the lengths, and take the rows in groups, each with its own longest row.

use super::ragged::Ragged;
use super::rows::Rows;
use super::selection::Selection;
use crate::buffer::Buffer;
use crate::dtype::{self, with_type};
use crate::engine::keeping_context;
use crate::error::raised;
use bytemuck::{cast_slice, cast_slice_mut};
use cluster_topk::cudarc::driver::{DriverError, result};
use cluster_topk::{Gpu, filled};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::ops::Range;

/// A group may have room for so many keys however few `x` has. To copy them takes longer than a launch.
const LEAST_ROOM: usize = 1 << 21;

/// The most bytes that a copy takes for a key and its index.
const BYTES_OF_A_KEY: usize = 12;

/// Neighbouring rows.
pub(super) struct Group {
    pub(super) rows: Range<usize>,
    pub(super) longest: usize,
}

impl Selection<'_> {
    /// For how many keys a group has room.
    fn room(&self) -> usize {
        LEAST_ROOM.max(2 * self.keys.len)
    }

    /// Whether its rows are windows that exceed the room of one group, and so does their `workspace`.
    pub(super) fn needs_groups(&self, workspace: usize) -> bool {
        let Some(ragged) = self.ragged.filter(|ragged| ragged.windows().is_some()) else { return false };
        let all_keys = ragged.count().saturating_mul(self.most_keys_of_a_row());
        all_keys > self.room() && workspace / BYTES_OF_A_KEY > self.room()
    }

    /// As the call states it.
    pub(super) fn most_keys_of_a_row(&self) -> usize {
        let (Rows::Pitched { length, .. } | Rows::Axis { shape: [_, length, _], .. }) = self.rows;
        let bound = self.ragged.map_or(self.tables.lengths.map(|lengths| lengths.most), Ragged::max_length);
        bound.unwrap_or(length).min(length)
    }

    /// The groups of a call that [needs them](Self::needs_groups). It waits for the engine's stream.
    ///
    /// # Safety
    ///
    /// The buffers lie on the engine's device, and are alive.
    pub(super) unsafe fn groups(&self, py: Python<'_>, gpu: &Gpu) -> PyResult<Vec<Group>> {
        let [begins, ends] = self.ragged.and_then(Ragged::windows).expect("only windows need groups");
        let read = |buffer: Buffer| {
            let mut words = filled(0u64, buffer.len).map_err(raised)?;
            // SAFETY: the caller's promise.
            let copied = py.detach(|| keeping_context(|| Ok(unsafe { download(gpu, buffer, &mut words) })));
            copied.map_err(raised)?.map_err(|error| {
                PyRuntimeError::new_err(format!("the lengths of the rows cannot be read: {error}"))
            })?;
            PyResult::Ok(
                move |row: usize| with_type!(buffer.dtype, T in [I64 i64, I32 i32, U64 u64] => i128::from(cast_slice::<u64, T>(&words)[row])),
            )
        };
        let (rows, begin, end) = (begins.len.min(ends.len), read(begins)?, read(ends)?);
        // As a kernel clamps them, or more.
        let most = self.most_keys_of_a_row() as i128;
        let lengths = (0..rows).map(|row| (end(row) - begin(row)).clamp(0, most) as usize);
        Ok(grouped(lengths, self.room()))
    }

    /// Calls `work` with the selection of a group's rows.
    pub(super) fn with_group<T>(&self, group: &Group, work: impl FnOnce(&Selection<'_>) -> T) -> T {
        let first = group.rows.start;
        work(&Selection {
            ragged: self.ragged.map(|ragged| ragged.part(group.rows.clone()).cut_to(group.longest)),
            tables: &self.tables.skip(first),
            outputs: &self.outputs.skip(first, self.pitch.unwrap_or(self.k)),
            ..*self
        })
    }
}

/// The fewest groups of which each has at most `room` keys, if all its rows count as its longest.
fn grouped(lengths: impl Iterator<Item = usize>, room: usize) -> Vec<Group> {
    let mut groups = Vec::<Group>::new();
    for (row, length) in lengths.enumerate() {
        match groups.last_mut() {
            Some(last) if (last.rows.len() + 1).saturating_mul(last.longest.max(length)) <= room => {
                *last = Group { rows: last.rows.start..row + 1, longest: last.longest.max(length) };
            }
            _ => groups.push(Group { rows: row..row + 1, longest: length }),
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
