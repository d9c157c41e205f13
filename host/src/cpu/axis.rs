//! Segments along an axis of an array, whose outputs lie element by element beside each other. They are written as ordinary rows first.

use super::parallel::Pool;
use super::select_rows;
use crate::call::{Call, KthOut, PayloadOut};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use crate::requirement::Contract;
use crate::validate::{HostShape, OutputRows};
use bytemuck::Zeroable;
use cluster_topk_abi::params::Axis;

/// The most segments whose items are copied together.
const TILE: usize = 64;

/// The places of items in outputs along an axis.
#[derive(Clone, Copy)]
struct Places {
    axis: Axis,
    segments: usize,
    /// Items of a row.
    row: usize,
    pitch: u64,
    /// Whether the call writes every item of every row.
    are_all_written: bool,
}

impl Places {
    /// Calls `each` with the element of every item in an ordinary output and in this one.
    #[inline(always)]
    fn each(self, mut each: impl FnMut(usize, usize)) {
        let inner = self.axis.inner as usize;
        let mut segment = 0;
        while segment < self.segments {
            // The items of adjacent segments share cache lines in this output.
            let adjacent = (inner - segment % inner).min(TILE);
            let first = self.axis.first_item(segment as u64, self.pitch) as usize;
            for item in 0..self.row {
                for offset in 0..adjacent {
                    each((segment + offset) * self.row + item, first + item * inner + offset);
                }
            }
            segment += adjacent;
        }
    }

    /// Ordinary rows for `out`, whose elements are `width` `T`s each. They hold its elements, unless the call overwrites all of them.
    fn rows<T: Zeroable + Copy>(self, out: &[T], width: usize) -> Vec<T> {
        let mut rows = vec![T::zeroed(); self.segments * self.row * width];
        if !self.are_all_written {
            self.each(|to, from| copy(&mut rows, to, out, from, width));
        }
        rows
    }

    /// Writes ordinary rows back.
    #[inline(always)]
    fn write<T: Copy>(self, rows: &[T], out: &mut [T], width: usize) {
        self.each(|from, to| copy(out, to, rows, from, width));
    }
}

/// Copies an element of `width` `T`s.
#[inline(always)]
fn copy<T: Copy>(out: &mut [T], to: usize, input: &[T], from: usize, width: usize) {
    out[to * width..][..width].copy_from_slice(&input[from * width..][..width]);
}

/// Serves a call along an axis as one with ordinary rows. What is not written stays as it was.
pub(super) fn run<'i, K: Key>(
    call: Call<'i, '_, K, HostMemory>,
    shape: &HostShape<'i>,
    contract: Contract,
    workers: (&Pool, usize),
) {
    let row = if call.fill.is_some() { shape.max_k } else { shape.max_k.min(shape.max_size) };
    // With one item for each segment, the outputs are ordinary rows already.
    if row == 1 && shape.output.pitch == 1 && shape.keys_output.pitch == 1 {
        return select_rows(call, shape, contract, workers);
    }
    // A deferred `k` may be below its bound.
    let fills_rows = shape.has_one_k() && shape.segment(0).k as u64 >= row;
    let places = Places {
        axis: shape.axis,
        segments: shape.num_segments,
        row: row as usize,
        pitch: shape.output.pitch,
        are_all_written: fills_rows && (call.fill.is_some() || call.eligible.mask.is_none()),
    };
    let places_of_keys = Places { pitch: shape.keys_output.pitch, ..places };
    let rows = OutputRows { pitch: row, elements: (places.segments * places.row) as u128 };
    let mut shape = *shape;
    (shape.output, shape.keys_output, shape.axis) = (rows, rows, Axis::NONE);

    let Call { keys, form, element_stride, direction, k, eligible, index_map, fill, .. } = call;
    let (mut keys_out, mut kth) = (call.keys_out, call.kth);
    let mut key_rows = keys_out.as_deref().map(|out| places_of_keys.rows(out, 1));
    let (pitch, keys_pitch, workspace) = (None, None, None);
    macro_rules! ordinary {
        ($payload:expr) => {
            let kth = KthOut {
                keys: kth.keys.as_deref_mut(),
                better: kth.better.as_deref_mut(),
                ties: kth.ties.as_deref_mut(),
            };
            let call = Call {
                keys,
                form,
                element_stride,
                direction,
                k,
                keys_out: key_rows.as_deref_mut(),
                payload: $payload,
                kth,
                eligible,
                index_map,
                pitch,
                keys_pitch,
                fill,
                workspace,
            };
            select_rows(call, &shape, contract, workers);
        };
    }
    macro_rules! with_payload {
        ($rows:ident => $payload:expr, $out:expr, $width:expr) => {{
            let mut $rows = places.rows(&$out[..], $width);
            ordinary!($payload);
            places.write(&$rows, $out, $width);
        }};
    }
    match call.payload {
        PayloadOut::None => {
            ordinary!(PayloadOut::None);
        }
        PayloadOut::Index(IndexOut::U32(out)) => {
            with_payload!(rows => PayloadOut::Index(IndexOut::U32(&mut rows[..])), out, 1);
        }
        PayloadOut::Index(IndexOut::I32(out)) => {
            with_payload!(rows => PayloadOut::Index(IndexOut::I32(&mut rows[..])), out, 1);
        }
        PayloadOut::Index(IndexOut::I64(out)) => {
            with_payload!(rows => PayloadOut::Index(IndexOut::I64(&mut rows[..])), out, 1);
        }
        PayloadOut::Values { width, input, output } => {
            with_payload!(rows => PayloadOut::Values { width, input, output: &mut rows[..] }, output, width);
        }
    }
    if let (Some(rows), Some(out)) = (&key_rows, &mut keys_out) {
        places_of_keys.write(rows, out, 1);
    }
}
