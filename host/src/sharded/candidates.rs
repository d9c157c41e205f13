//! The layout of the *candidate buffer* that the ranks all-reduce, and the two selections of a sharded call.
//! The *local* selection picks the best items of this rank's shard, and the *merge* picks the best of all
//! ranks' candidates.
//!
//! For each segment, the local selection yields a *list* of min(`k`, shard length) items. Normally the whole
//! list becomes the rank's candidates. If the ranks [exchange samples](super#how-it-works) first, only a
//! prefix of the list does, and the length of that prefix depends on the keys.
//!
//! The buffer has one row per segment, which holds the candidates of all ranks in rank order. With samples,
//! the end of a row may be unused, but there are no gaps between the ranks. If each list has its equal keys
//! in index order, so does the whole row. The keys of all rows are stored first, followed by their payloads
//! (values or indices).

use super::terms::{PayloadCode, ShardTerms};
use crate::args::{ArgSource, IntView, LIMIT, LoweredArg};
use crate::call::{Call, EligibilityOptions, Fill, IndexMap, PayloadOut, SegmentLayout};
use crate::cpu::try_filled_vec;
use crate::error::{ArgumentName, BufferName, Error};
use crate::key::Key;
use crate::memory::Memory;
use crate::payload::IndexOut;
use crate::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use crate::validate::{check_buffer_len, checked_output_rows};
use cluster_topk_abi::params::RegularSamples;

/// The alignment of the keys and of the payloads in the candidate buffer, in bytes. The buffer's size is also
/// a multiple of it.
pub(super) const BUFFER_ALIGN: usize = 16;

/// The layout of the candidate buffer. Except for `rank`, it is the same on every rank.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CandidateLayout {
    /// The index of this rank.
    rank: usize,
    segment_count: usize,
    k: usize,
    /// The prefix sums of the ranks' list lengths, ending with their total. Without samples, element `r` is
    /// the column at which the candidates of rank `r` start.
    column_offsets: Vec<usize>,
    /// The index of each shard's first key within the whole segment, followed by the length of the segment.
    shard_offsets: Vec<usize>,
    /// The size of one key, in bytes.
    key_bytes: usize,
    payload: PayloadCode,
    /// How the lists are sampled, or `None` if the ranks do not exchange samples.
    samples: Option<RegularSamples>,
}

/// Returns the size in bytes of an array of `len` elements, rounded up to a multiple of [`BUFFER_ALIGN`].
pub(super) const fn aligned_array_bytes(len: usize, element_bytes: usize) -> usize {
    (len * element_bytes).next_multiple_of(BUFFER_ALIGN)
}

/// Returns the prefix sums of `lengths`, starting with 0 and ending with their total. The sums saturate.
fn prefix_sums(lengths: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut sums = vec![0];
    sums.extend(lengths.scan(0usize, |sum, length| {
        *sum = sum.saturating_add(length);
        Some(*sum)
    }));
    sums
}

impl CandidateLayout {
    /// Computes the layout for `rank`. `all_terms` describes the request of each rank, and the requests must
    /// already have been checked against each other. The ranks will exchange samples first if that saves more
    /// than `bandwidth_delay` bytes.
    pub(super) fn new<K: Key>(
        rank: usize,
        all_terms: &[ShardTerms],
        bandwidth_delay: usize,
    ) -> Result<Self, Error> {
        let shard_offsets = prefix_sums(all_terms.iter().map(ShardTerms::shard_length));
        let column_offsets = prefix_sums(all_terms.iter().map(|terms| terms.shard_length().min(terms.k())));
        let segment_length = shard_offsets[all_terms.len()];
        let full_row_len = column_offsets[all_terms.len()];
        if segment_length as u128 > LIMIT as u128 {
            return Err(Error::OutOfBounds {
                argument: ArgumentName::SegmentSize,
                segment: None,
                lo: 0,
                hi: LIMIT.into(),
                value: segment_length as i128,
            });
        }
        let terms = &all_terms[rank];
        let (segment_count, k, payload) = (terms.segment_count(), terms.k(), terms.payload());
        let total_items = segment_count as u128 * full_row_len as u128;
        // The keys and the payloads are each padded by less than `BUFFER_ALIGN`.
        let max_buffer_bytes =
            total_items * (size_of::<K>() + payload.bytes()) as u128 + 2 * BUFFER_ALIGN as u128;
        // After this check, no offset or size that is computed from the layout can overflow.
        check_buffer_len(BufferName::Workspace, max_buffer_bytes, isize::MAX as usize)?;
        let key_bytes = size_of::<K>();
        let without_samples =
            Self { rank, segment_count, k, column_offsets, shard_offsets, key_bytes, payload, samples: None };
        let samples = without_samples.samples_if_worthwhile(terms.contract().tie_break, bandwidth_delay);
        Ok(Self { samples, ..without_samples })
    }

    /// Returns how the lists would be sampled, if exchanging samples first is possible and saves more than
    /// `bandwidth_delay` bytes. `self` must be the layout without samples.
    fn samples_if_worthwhile(&self, tie_break: TieBreak, bandwidth_delay: usize) -> Option<RegularSamples> {
        let ranks = self.column_offsets.len() - 1;
        // With samples, only a prefix of each list is exchanged. A list has its equal keys in ascending index
        // order, so a prefix could lack exactly the ties that `PreferLargerIndex` asks for.
        if self.total_slots() == 0 || tie_break == TieBreak::PreferLargerIndex {
            return None;
        }
        let samples = RegularSamples::new(u32::try_from(ranks).ok()?, self.k as u32);
        let sample_counts = (0..ranks).map(|rank| samples.count_in_list(self.list_len(rank) as u32) as usize);
        let max_candidates = usize::try_from(samples.max_candidates()).ok()?;
        // The samples must represent at least `k` items, and must make the rows shorter.
        if sample_counts.sum::<usize>() < samples.samples_for_k as usize || max_candidates >= self.row_len() {
            return None;
        }
        let saved_item_bytes = (self.row_len() - max_candidates) * (self.key_bytes + self.payload.bytes());
        let sample_bytes = ranks * samples.max_per_list as usize * self.key_bytes;
        let saved_bytes_per_segment = saved_item_bytes.checked_sub(sample_bytes)?;
        (saved_bytes_per_segment.saturating_mul(self.segment_count) > bandwidth_delay).then_some(samples)
    }

    /// Returns how the lists are sampled, or `None` if the ranks do not exchange samples.
    pub(super) const fn samples(&self) -> Option<RegularSamples> {
        self.samples
    }

    pub(super) const fn rank(&self) -> usize {
        self.rank
    }

    pub(super) const fn segment_count(&self) -> usize {
        self.segment_count
    }

    /// Returns the number of items that `rank` selects from its shard of each segment.
    pub(super) fn list_len(&self, rank: usize) -> usize {
        self.column_offsets[rank + 1] - self.column_offsets[rank]
    }

    /// Returns the [`list_len`](Self::list_len) of every rank.
    pub(super) fn list_lengths(&self) -> Vec<u32> {
        (0..self.column_offsets.len() - 1).map(|rank| self.list_len(rank) as u32).collect()
    }

    /// Returns the number of slots in a row of the buffer, which is the maximum number of candidates of a
    /// segment.
    pub(super) fn row_len(&self) -> usize {
        match self.samples {
            Some(samples) => samples.max_candidates() as usize,
            None => self.column_offsets.last().copied().unwrap_or(0),
        }
    }

    /// Returns the number of slots in all rows together.
    pub(super) fn total_slots(&self) -> usize {
        self.segment_count * self.row_len()
    }

    /// Returns the slot of this rank's first candidate in the first row, or 0 if there are no rows. The
    /// result is only meaningful if the ranks do not exchange samples.
    pub(super) fn first_local_slot(&self) -> usize {
        self.column_offsets[self.rank].min(self.total_slots())
    }

    /// Returns the length of a whole segment, in keys.
    pub(super) fn segment_length(&self) -> usize {
        self.shard_offsets.last().copied().unwrap_or(0)
    }

    /// Returns the index of this rank's first key within the whole segment.
    pub(super) fn first_index(&self) -> usize {
        self.shard_offsets[self.rank]
    }

    pub(super) const fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    pub(super) const fn payload(&self) -> PayloadCode {
        self.payload
    }

    /// Returns the offset of the payloads in the buffer, in bytes.
    pub(super) fn payload_offset(&self) -> usize {
        aligned_array_bytes(self.total_slots(), self.key_bytes)
    }

    /// Returns the size of the buffer, including padding.
    pub(super) fn buffer_bytes(&self) -> usize {
        self.payload_offset() + (self.total_slots() * self.payload.bytes()).next_multiple_of(BUFFER_ALIGN)
    }

    /// Returns the initial contents of the buffer's payloads on rank 0, as 32-bit words. Each slot holds the
    /// offset of the shard that the slot belongs to. The ranks write indices that are relative to their
    /// shards, so the all-reduce adds these offsets, and gives indices within the whole segment.
    ///
    /// Returns `None` on the other ranks, if the payloads are not indices, or if the buffer is empty. It also
    /// returns `None` if the ranks exchange samples. The columns of a rank then depend on the keys, so each
    /// rank adds its own offset.
    pub(super) fn shard_offset_words(&self) -> Result<Option<Vec<u32>>, Error> {
        if self.rank > 0 || !self.payload.is_index() || self.total_slots() == 0 || self.samples.is_some() {
            return Ok(None);
        }
        let mut words = try_filled_vec(0u32, self.total_slots() * self.payload.bytes() / 4)?;
        for row in words.chunks_exact_mut(self.row_len() * self.payload.bytes() / 4) {
            for (&[start, end], shard_offset) in self.column_offsets.array_windows().zip(&self.shard_offsets)
            {
                // An index may have two words, and the offset belongs in the less significant one.
                let low_word = if cfg!(target_endian = "big") { self.payload.bytes() / 4 - 1 } else { 0 };
                for column in start..end {
                    row[column * self.payload.bytes() / 4 + low_word] = *shard_offset as u32;
                }
            }
        }
        Ok(Some(words))
    }

    /// Checks that the call's outputs are long enough for the result of the whole segments. Validating `call`
    /// on the engine is not enough, because `call` describes only this rank's shard.
    pub(super) fn check_output_lengths<K: Key, M: Memory>(
        &self,
        call: &Call<'_, '_, K, M>,
    ) -> Result<(), Error> {
        let segment_count = self.segment_count as u64;
        let segment_length = self.segment_length() as u64;
        let is_padded = call.effective_fill().is_some();
        let output_rows = |name, pitch| {
            checked_output_rows(segment_count, self.k as u64, segment_length, name, pitch, is_padded)
        };
        let output = output_rows(ArgumentName::OutputPitch, call.output_pitch)?;
        let keys_output = output_rows(ArgumentName::KeysPitch, call.keys_pitch.or(call.output_pitch))?;
        if let Some(out) = &call.keys_out {
            check_buffer_len(BufferName::KeysOut, keys_output.required_elements, M::view_mut_len::<K>(out))?;
        }
        match &call.payload {
            PayloadOut::None => Ok(()),
            PayloadOut::Index(out) => {
                check_buffer_len(BufferName::IndicesOut, output.required_elements, out.len())
            }
            PayloadOut::Values { width, output: out, .. } => check_buffer_len(
                BufferName::ValuesOut,
                output.required_elements,
                M::view_mut_len::<u8>(out) / width,
            ),
        }
    }

    /// Builds the selection from this rank's shard, which writes this rank's lists to `keys_out` and
    /// `payload`.
    ///
    /// If the ranks exchange samples, the outputs are separate buffers that hold only this rank's lists.
    /// Otherwise both must be parts of the candidate buffer that start at
    /// [`first_local_slot`](Self::first_local_slot).
    pub(super) fn local_selection_call<'i, 's, K: Key, M: Memory>(
        &self,
        call: &Call<'i, '_, K, M>,
        keys_out: M::ViewMut<'s, K>,
        payload: PayloadOut<'i, 's, M>,
    ) -> Call<'i, 's, K, M> {
        Call {
            element_stride: call.element_stride,
            keys_out: Some(keys_out),
            payload,
            // With samples, this rank adds its shard's offset to the indices. Otherwise the all-reduce adds
            // it, as `shard_offset_words` explains.
            index_map: match self.samples {
                Some(_) if self.payload.is_index() => {
                    let shard_offset = ArgSource::Immediate(self.first_index() as i128);
                    IndexMap { offset: Some(LoweredArg::unbounded(shard_offset)), ..IndexMap::NONE }
                }
                _ => IndexMap::NONE,
            },
            output_pitch: Some(if self.samples.is_some() {
                self.list_len(self.rank)
            } else {
                self.row_len()
            }),
            eligibility: EligibilityOptions::with_nan_order(call.eligibility.nan_order),
            ..Call::new(call.keys, call.layout, call.direction, call.k)
        }
    }

    /// Builds the selection from the candidates of all ranks into the outputs of `call`. `keys` and `payload`
    /// are the two parts of the candidate buffer. The merge copies indices from `payload` as if they were
    /// values, because its own indices would be positions in that buffer.
    ///
    /// If the ranks have exchanged samples, `counts` must hold the number of candidates of each segment.
    pub(super) fn merge_call<'s, 'o, K: Key, M: Memory>(
        &self,
        call: Call<'_, 'o, K, M>,
        keys: M::View<'s, K>,
        payload: M::View<'s, u8>,
        counts: Option<M::View<'s, u32>>,
    ) -> Call<'s, 'o, K, M> {
        let immediate = |value: usize| {
            let source = ArgSource::Immediate(value as i128);
            LoweredArg { source, lo: 0, hi: LIMIT.into() }
        };
        let size = match counts {
            Some(counts) => {
                let source = ArgSource::Sequence(IntView::U32(counts));
                LoweredArg { source, lo: 0, hi: self.row_len() as i128 }
            }
            None => immediate(self.row_len()),
        };
        let (width, input) = (self.payload.bytes(), payload);
        let values = |output| PayloadOut::Values { width, input, output };
        let is_index = self.payload.is_index();
        let fill =
            call.effective_fill().map(|fill| if is_index { index_fill_as_value(fill, width) } else { fill });
        let layout = SegmentLayout::Rows {
            count: self.segment_count as i128,
            size,
            pitch: Some(self.row_len()),
            starts: None,
            size_rule: crate::call::SizeRule::PLAIN,
        };
        Call {
            keys_out: call.keys_out,
            payload: match call.payload {
                PayloadOut::None => PayloadOut::None,
                PayloadOut::Values { output, .. } => values(output),
                PayloadOut::Index(IndexOut::U32(out)) => values(M::bytes_mut::<u32>(out)),
                PayloadOut::Index(IndexOut::I32(out)) => values(M::bytes_mut::<i32>(out)),
                PayloadOut::Index(IndexOut::I64(out)) => values(M::bytes_mut::<i64>(out)),
            },
            output_pitch: call.output_pitch,
            keys_pitch: call.keys_pitch,
            fill_mode: fill.into(),
            eligibility: EligibilityOptions::with_nan_order(call.eligibility.nan_order),
            ..Call::new(keys, layout, call.direction, immediate(self.k))
        }
    }
}

/// Converts the padding of an index output into the padding of a value output that has `width` bytes per
/// value, which is 4 or 8. The merge needs this because it copies indices as values.
fn index_fill_as_value<K>(fill: Fill<K>, width: usize) -> Fill<K> {
    let mut value = [0; 16];
    if width == 4 {
        value[..4].copy_from_slice(&(fill.index as u32).to_ne_bytes());
    } else {
        value[..8].copy_from_slice(&fill.index.to_ne_bytes());
    }
    Fill { value, ..fill }
}

/// Returns the contract of the merge. Every rank runs the merge and must get the same result, so the contract
/// is fully deterministic.
pub(super) fn merge_contract(requested: Contract) -> Contract {
    let tie_break = match requested.tie_break {
        TieBreak::Unspecified => TieBreak::PreferSmallerIndex,
        tie_break => tie_break,
    };
    Contract { determinism: Determinism::GpuToGpu, tie_break, ordering: OutputOrdering::StableSorted }
}

/// Returns the contract of the selection from one shard.
///
/// This is normally the merge's contract, so that the lists are sorted and equal keys are in index order. The
/// weakest contract is enough if there are no samples, and the caller cares neither which ties are selected
/// nor about their order.
pub(super) fn local_contract(requested: Contract, has_samples: bool) -> Contract {
    let is_stable_sorted = requested.ordering == OutputOrdering::StableSorted;
    if requested.determinism == Determinism::NotGuaranteed && !is_stable_sorted && !has_samples {
        Contract::WEAKEST
    } else {
        merge_contract(requested)
    }
}
