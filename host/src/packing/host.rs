//! Packed output in host memory. Each [length class](super#cost) gets one selection, which writes only
//! indices. The keys are gathered at the end.

use super::{Packing, PackingShape, class_selection_call, selection_spec};
use crate::args::{Argument, DeferredSequence};
use crate::cpu::{try_filled_vec, try_reserve};
use crate::env::Engine;
use crate::error::{BufferName, Error};
use crate::job::impl_host_job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::requirement::Contract;
use crate::segments::Segments;
use crate::table::table_row_index;
use crate::validate::{HostSegment, HostShape, check_buffer_len};
use cluster_topk_abi::params::Eligibility;

impl_host_job! {
    ['o, K: Key] Packing<'_, 'o, K, HostMemory>: 'o;

    /// Returns the [plan](crate::Job::plan) that a single selection over all segments would have.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    fn plan;

    /// Selects the items on the engine of `env`, and packs them on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRagged`], or an error of [`Request::run`](crate::Request::run). No output is
    /// written in that case.
    fn run;
}

impl<K: Key> Packing<'_, '_, K, HostMemory> {
    fn plan_on(&self, engine: &impl Engine<HostMemory>, contract: Contract) -> Result<Plan, Error> {
        self.resolve_segments()?;
        engine.plan(&self.whole_call, &selection_spec(contract))
    }

    fn run_on(self, engine: &impl Engine<HostMemory>, contract: Contract) -> Result<(), Error> {
        let (shape, segments, offsets) = self.resolve_segments()?;
        let stride = self.whole_call.element_stride;
        // Collect the indices in a temporary buffer, so that no output is written if a later class fails.
        let mut packed_indices = try_filled_vec(0u32, offsets[shape.segment_count])?;
        for lengths in shape.length_classes() {
            let is_in_class = |segment: &HostSegment| segment.k > 0 && lengths.contains(&segment.len);
            let class_segments = || segments.iter().zip(&offsets).filter(|(segment, _)| is_in_class(segment));
            let count = class_segments().count();
            let mut begins = try_filled_vec(0, count)?;
            let mut ends = try_filled_vec(0, count)?;
            let mut ks = try_filled_vec(0, count)?;
            for (i, (segment, _)) in class_segments().enumerate() {
                // `start` counts elements of the buffer, but the offsets that `Segments::windows` takes count
                // keys, which are `stride` elements apart.
                let begin = segment.start / stride;
                (begins[i], ends[i], ks[i]) = (begin, begin + segment.len, segment.k);
            }
            let Some(&pitch) = ks.iter().max() else { continue };
            let windows = Segments::windows(self.whole_call.keys, &begins, &ends);
            let mut class_indices = try_filled_vec(0, ks.len() * pitch)?;
            let ks = DeferredSequence::new(&ks).bounds(0..=pitch).lower();
            // The class numbers its segments from 0, so it needs its own map to the rows of the mask.
            let mut mask_rows = Vec::new();
            if let Some(mask) = &self.whole_call.eligibility.mask {
                let segment_indices = (0..shape.segment_count).filter(|&i| is_in_class(&segments[i]));
                try_reserve(&mut mask_rows, count)?;
                mask_rows.extend(segment_indices.map(|i| table_row_index(&mask.row_map, i) as i64));
            }
            let mask =
                self.whole_call.eligibility.mask.map(|mask| mask.shorten_lifetime().remap_rows(&mask_rows));
            engine.run(
                class_selection_call(&self.whole_call, windows, ks, mask, &mut class_indices),
                &selection_spec(contract),
            )?;
            for ((segment, &offset), row) in class_segments().zip(class_indices.chunks(pitch)) {
                packed_indices[offset..][..segment.k].copy_from_slice(&row[..segment.k]);
            }
        }
        // Nothing can fail any more. Gather the keys, and write the outputs.
        for (&HostSegment { start, k, .. }, &offset) in segments.iter().zip(&offsets) {
            for (slot, &index) in (offset..).zip(&packed_indices[offset..][..k]) {
                self.keys_out[slot] = self.whole_call.keys[start + index as usize * stride];
                self.indices_out[slot] =
                    i64::from(index) + if self.has_global_indices { (start / stride) as i64 } else { 0 };
            }
        }
        self.offsets_out.iter_mut().zip(offsets).for_each(|(out, offset)| *out = offset as i64);
        Ok(())
    }

    /// Validates the call, and returns its shape, its segments and the offsets of the packed rows. Each
    /// segment's `k` is reduced to the number of items that the segment actually yields.
    fn resolve_segments(&self) -> Result<(PackingShape, Vec<HostSegment>, Vec<usize>), Error> {
        let (shape, resolved) = (self.validate()?, HostShape::resolve(&self.whole_call)?);
        let mut segments = try_filled_vec(HostSegment { start: 0, len: 0, k: 0 }, shape.segment_count)?;
        let mut offsets = try_filled_vec(0, shape.segment_count + 1)?;
        resolved.look_up_segments(0, &mut segments);
        for (i, segment) in segments.iter_mut().enumerate() {
            segment.k = segment.k.min(segment.len);
            // A segment's mask row has been validated only if the segment can yield items.
            let mask = self.whole_call.eligibility.mask.filter(|_| segment.k > 0);
            if let Some(words) = mask.and_then(|mask| mask.words_for_segment(i)) {
                segment.k = segment.k.min(count_allowed_keys(words, segment.len));
            }
            offsets[i + 1] = offsets[i] + segment.k;
        }
        let total_items = offsets[shape.segment_count] as u128;
        check_buffer_len(BufferName::KeysOut, total_items, self.keys_out.len())?;
        check_buffer_len(BufferName::IndicesOut, total_items, self.indices_out.len())?;
        Ok((PackingShape { max_len: resolved.max_segment_size as usize, ..shape }, segments, offsets))
    }
}

/// Counts the set bits among the first `length` bits of a mask row.
fn count_allowed_keys(words: &[u32], length: usize) -> usize {
    let words = (0..).zip(&words[..length.div_ceil(32)]);
    words
        .map(|(word_index, &word)| {
            Eligibility::clip_mask_word(word, word_index, 0, length as u32).count_ones() as usize
        })
        .sum()
}
