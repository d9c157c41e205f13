//! Packed rows in host memory.

use super::{Packing, PackingShape, class_selection_call, selection_spec};
use crate::args::{Argument, DeferredSequence};
use crate::cpu::{try_filled_vec, try_reserve};
use crate::env::{Engine, Env};
use crate::error::{BufferName, Error};
use crate::job::impl_job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::segments::Segments;
use crate::table::table_row_index;
use crate::validate::{HostSegment, HostShape, check_buffer_len};
use cluster_topk_abi::params::Eligibility;

impl_job!(['o, K: Key, E: Engine<HostMemory>, R, A, D, B] Packing<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

impl<K: Key> Packing<'_, '_, K, HostMemory> {
    /// Returns the [plan](crate::Job::plan) that a single selection over all segments would have.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        self.resolve_segments().and_then(|_| env.engine.plan(&self.whole_call, &selection_spec(env.contract)))
    }

    /// Selects the items on the engine of `env`, and packs them on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRagged`], or an error of [`Request::run`](crate::Request::run). No output is
    /// written in that case.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let ((shape, segments, offsets), stride) = (self.resolve_segments()?, self.whole_call.element_stride);
        // A later class may fail, so the outputs are written last.
        let mut indices = try_filled_vec(0u32, offsets[shape.segment_count])?;
        for lengths in shape.length_classes() {
            let is_listed = |one: &HostSegment| one.k > 0 && lengths.contains(&one.len);
            let class = || segments.iter().zip(&offsets).filter(|(one, _)| is_listed(one));
            let count = class().count();
            let (mut begins, mut ends, mut ks) =
                (try_filled_vec(0, count)?, try_filled_vec(0, count)?, try_filled_vec(0, count)?);
            for (at, (one, _)) in class().enumerate() {
                (begins[at], ends[at], ks[at]) = (one.start / stride, one.start / stride + one.len, one.k);
            }
            let Some(&pitch) = ks.iter().max() else { continue };
            let (windows, mut rows) = (
                Segments::windows(self.whole_call.keys, &begins, &ends),
                try_filled_vec(0, ks.len() * pitch)?,
            );
            let ks = DeferredSequence::new(&ks).bounds(0..=pitch).lower();
            let mut mask_rows = Vec::new();
            if let Some(mask) = &self.whole_call.eligibility.mask {
                let numbers = (0..shape.segment_count).filter(|&number| is_listed(&segments[number]));
                try_reserve(&mut mask_rows, count)?;
                mask_rows.extend(numbers.map(|number| table_row_index(&mask.row_map, number) as i64));
            }
            let mask =
                self.whole_call.eligibility.mask.map(|mask| mask.shorten_lifetime().remap_rows(&mask_rows));
            env.engine.run(
                class_selection_call(&self.whole_call, windows, ks, mask, &mut rows),
                &selection_spec(env.contract),
            )?;
            for ((segment, &first), row) in class().zip(rows.chunks(pitch)) {
                indices[first..][..segment.k].copy_from_slice(&row[..segment.k]);
            }
        }
        for (&HostSegment { start, k, .. }, &first) in segments.iter().zip(&offsets) {
            for (at, &index) in (first..).zip(&indices[first..][..k]) {
                self.keys_out[at] = self.whole_call.keys[start + index as usize * stride];
                self.indices_out[at] =
                    i64::from(index) + if self.has_global_indices { (start / stride) as i64 } else { 0 };
            }
        }
        self.offsets_out.iter_mut().zip(offsets).for_each(|(to, offset)| *to = offset as i64);
        Ok(())
    }

    /// Checks the call. Returns its segments, each with the number of its items as `k`, and the offsets of
    /// their rows.
    fn resolve_segments(&self) -> Result<(PackingShape, Vec<HostSegment>, Vec<usize>), Error> {
        let (shape, resolved) = (self.validate()?, HostShape::resolve(&self.whole_call)?);
        let mut segments = try_filled_vec(HostSegment { start: 0, len: 0, k: 0 }, shape.segment_count)?;
        let mut offsets = try_filled_vec(0, shape.segment_count + 1)?;
        resolved.look_up_segments(0, &mut segments);
        for (number, segment) in segments.iter_mut().enumerate() {
            segment.k = segment.k.min(segment.len);
            // The row of the mask has been checked only if there may be items.
            let mask = self.whole_call.eligibility.mask.filter(|_| segment.k > 0);
            if let Some(words) = mask.and_then(|mask| mask.words_for_segment(number)) {
                segment.k = segment.k.min(count_allowed_keys(words, segment.len));
            }
            offsets[number + 1] = offsets[number] + segment.k;
        }
        check_buffer_len(BufferName::KeysOut, offsets[shape.segment_count] as u128, self.keys_out.len())?;
        check_buffer_len(
            BufferName::IndicesOut,
            offsets[shape.segment_count] as u128,
            self.indices_out.len(),
        )?;
        Ok((PackingShape { max_len: resolved.max_segment_size as usize, ..shape }, segments, offsets))
    }
}

/// How many of the first `length` bits are set.
fn count_allowed_keys(words: &[u32], length: usize) -> usize {
    let words = (0..).zip(&words[..length.div_ceil(32)]);
    words
        .map(|(nth, &word)| Eligibility::clip_mask_word(word, nth, 0, length as u32).count_ones() as usize)
        .sum()
}
