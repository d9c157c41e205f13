//! Where the candidates of all ranks lie, and the two calls that write and read them.
//!
//! The buffer holds a row for each segment, in which the ranks' candidates lie side by side in the order of
//! the ranks. So a row has no gaps, and of two equal keys the one with the smaller index in the segment comes
//! first if each rank's candidates have that order. The keys of all rows come first in the buffer, then their
//! payloads (values or indices).
//!
//! The candidates of a rank are the items that it selects from its shard, min(`k`, length) of each segment.
//! If the ranks exchange samples first, they are fewer, and how many depends on the keys.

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

/// The alignment of both parts of the buffer, in bytes; the buffer's size is a multiple of it.
pub(super) const BUFFER_ALIGN: usize = 16;

/// The layout of the buffer, which is the same on every rank.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CandidateLayout {
    rank: usize,
    segment_count: usize,
    k: usize,
    /// For each rank, how many items those before it select from their shards; and how many all select.
    column_offsets: Vec<usize>,
    /// The index in the segment of each shard's first key, and the length of the whole segment.
    shard_offsets: Vec<usize>,
    key_bytes: usize,
    payload: PayloadCode,
    /// The samples that the ranks exchange first, if they do.
    samples: Option<RegularSamples>,
}

/// Where the payloads of `items` keys begin, in bytes.
pub(super) const fn aligned_array_bytes(items: usize, key_bytes: usize) -> usize {
    (items * key_bytes).next_multiple_of(BUFFER_ALIGN)
}

/// Sums before each of the numbers, and that of all.
fn prefix_sums(numbers: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut sums = vec![0];
    sums.extend(numbers.scan(0usize, |sum, number| {
        *sum = sum.saturating_add(number);
        Some(*sum)
    }));
    sums
}

impl CandidateLayout {
    /// Of the ranks' terms, which agree; `rank` is one of them. The ranks exchange samples first if that
    /// saves more than `worth` bytes.
    pub(super) fn new<K: Key>(rank: usize, ranks: &[ShardTerms], worth: usize) -> Result<Self, Error> {
        let shard_offsets = prefix_sums(ranks.iter().map(ShardTerms::shard_length));
        let column_offsets = prefix_sums(ranks.iter().map(|terms| terms.shard_length().min(terms.k())));
        let (length, row) = (shard_offsets[ranks.len()], column_offsets[ranks.len()]);
        if length as u128 > LIMIT as u128 {
            let (argument, segment) = (ArgumentName::SegmentSize, None);
            let (hi, value) = (LIMIT.into(), length as i128);
            return Err(Error::OutOfBounds { argument, segment, lo: 0, hi, value });
        }
        let terms = &ranks[rank];
        let (segment_count, k, payload) = (terms.segment_count(), terms.k(), terms.payload());
        let items = segment_count as u128 * row as u128;
        let required = items * (size_of::<K>() + payload.bytes()) as u128 + 2 * BUFFER_ALIGN as u128;
        // So that no later sum or product overflows.
        check_buffer_len(BufferName::Workspace, required, isize::MAX as usize)?;
        let key_bytes = size_of::<K>();
        let all =
            Self { rank, segment_count, k, column_offsets, shard_offsets, key_bytes, payload, samples: None };
        let samples = all.samples_if_worthwhile(terms.contract().tie_break, worth);
        Ok(Self { samples, ..all })
    }

    /// The samples of these candidates, if exchanging them first saves more than `worth` bytes.
    fn samples_if_worthwhile(&self, tie_break: TieBreak, worth: usize) -> Option<RegularSamples> {
        let ranks = self.column_offsets.len() - 1;
        // Of equal keys the last ones would be candidates, but lists have them in the order of their indices.
        if self.total_slots() == 0 || tie_break == TieBreak::PreferLargerIndex {
            return None;
        }
        let samples = RegularSamples::new(u32::try_from(ranks).ok()?, self.k as u32);
        let lists = (0..ranks).map(|rank| samples.count_in_list(self.list_len(rank) as u32) as usize);
        let most = usize::try_from(samples.max_candidates()).ok()?;
        if lists.sum::<usize>() < samples.samples_for_k as usize || most >= self.row_len() {
            return None;
        }
        let saved = (self.row_len() - most) * (self.key_bytes + self.payload.bytes());
        let saved = saved.checked_sub(ranks * samples.max_per_list as usize * self.key_bytes)?;
        (saved.saturating_mul(self.segment_count) > worth).then_some(samples)
    }

    /// The samples that the ranks exchange first.
    pub(super) const fn samples(&self) -> Option<RegularSamples> {
        self.samples
    }

    pub(super) const fn rank(&self) -> usize {
        self.rank
    }

    pub(super) const fn segment_count(&self) -> usize {
        self.segment_count
    }

    /// How many items a rank selects of each segment.
    pub(super) fn list_len(&self, rank: usize) -> usize {
        self.column_offsets[rank + 1] - self.column_offsets[rank]
    }

    /// The same for all ranks.
    pub(super) fn list_lengths(&self) -> Vec<u32> {
        (0..self.column_offsets.len() - 1).map(|rank| self.list_len(rank) as u32).collect()
    }

    /// The length of a row: no segment has more candidates.
    pub(super) fn row_len(&self) -> usize {
        match self.samples {
            Some(samples) => samples.max_candidates() as usize,
            None => self.column_offsets.last().copied().unwrap_or(0),
        }
    }

    /// All candidates.
    pub(super) fn total_slots(&self) -> usize {
        self.segment_count * self.row_len()
    }

    /// The items before the first one of this rank, at most all; without samples.
    pub(super) fn first_local_slot(&self) -> usize {
        self.column_offsets[self.rank].min(self.total_slots())
    }

    /// The length of the whole segment, in keys.
    pub(super) fn segment_length(&self) -> usize {
        self.shard_offsets.last().copied().unwrap_or(0)
    }

    /// The index in the segment of this rank's first key.
    pub(super) fn first_index(&self) -> usize {
        self.shard_offsets[self.rank]
    }

    pub(super) const fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    pub(super) const fn payload(&self) -> PayloadCode {
        self.payload
    }

    /// Where the payloads begin, in bytes.
    pub(super) fn payload_offset(&self) -> usize {
        aligned_array_bytes(self.total_slots(), self.key_bytes)
    }

    /// The size of the buffer.
    pub(super) fn buffer_bytes(&self) -> usize {
        self.payload_offset() + (self.total_slots() * self.payload.bytes()).next_multiple_of(BUFFER_ALIGN)
    }

    /// The offsets of the other ranks' shards. Ranks write indices within their shards; the first rank
    /// contributes these words, so that the sum over all ranks gives indices in the segment. `None` on
    /// the other ranks, without indices, and with samples: then each rank adds its own offset.
    pub(super) fn shard_offset_words(&self) -> Result<Option<Vec<u32>>, Error> {
        if self.rank > 0 || !self.payload.is_index() || self.total_slots() == 0 || self.samples.is_some() {
            return Ok(None);
        }
        let mut words = try_filled_vec(0u32, self.total_slots() * self.payload.bytes() / 4)?;
        for row in words.chunks_exact_mut(self.row_len() * self.payload.bytes() / 4) {
            for (&[start, end], first) in self.column_offsets.array_windows().zip(&self.shard_offsets) {
                // Little-endian or not: the low word of an index of 8 bytes.
                let low = if cfg!(target_endian = "big") { self.payload.bytes() / 4 - 1 } else { 0 };
                for item in start..end {
                    row[item * self.payload.bytes() / 4 + low] = *first as u32;
                }
            }
        }
        Ok(Some(words))
    }

    /// Checks that the call's outputs hold what is selected of the whole segments.
    pub(super) fn check_output_lengths<K: Key, M: Memory>(
        &self,
        call: &Call<'_, '_, K, M>,
    ) -> Result<(), Error> {
        let (segments, k, length) = (self.segment_count as u64, self.k as u64, self.segment_length() as u64);
        let is_filled = call.effective_fill().is_some();
        let rows = |name, pitch| checked_output_rows(segments, k, length, name, pitch, is_filled);
        let output = rows(ArgumentName::OutputPitch, call.output_pitch)?;
        let keys_output = rows(ArgumentName::KeysPitch, call.keys_pitch.or(call.output_pitch))?;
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

    /// The selection from this rank's shard. `keys` begins at this rank's first column of the first row, and
    /// so does the payload's output; with samples they are rows of this rank alone.
    pub(super) fn local_selection_call<'i, 's, K: Key, M: Memory>(
        &self,
        call: &Call<'i, '_, K, M>,
        keys: M::ViewMut<'s, K>,
        payload: PayloadOut<'i, 's, M>,
    ) -> Call<'i, 's, K, M> {
        Call {
            element_stride: call.element_stride,
            keys_out: Some(keys),
            payload,
            index_map: match self.samples {
                Some(_) if self.payload.is_index() => {
                    let first = ArgSource::Immediate(self.first_index() as i128);
                    IndexMap { offset: Some(LoweredArg::unbounded(first)), ..IndexMap::NONE }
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

    /// The selection from all candidates into the outputs of `call`. Payloads are copied as bytes. With
    /// samples `counts` has the number of each segment's candidates.
    pub(super) fn merge_call<'s, 'o, K: Key, M: Memory>(
        &self,
        call: Call<'_, 'o, K, M>,
        keys: M::View<'s, K>,
        payload: M::View<'s, u8>,
        counts: Option<M::View<'s, u32>>,
    ) -> Call<'s, 'o, K, M> {
        let number = |value: usize| {
            let source = ArgSource::Immediate(value as i128);
            LoweredArg { source, lo: 0, hi: LIMIT.into() }
        };
        let size = match counts {
            Some(counts) => {
                let source = ArgSource::Sequence(IntView::U32(counts));
                LoweredArg { source, lo: 0, hi: self.row_len() as i128 }
            }
            None => number(self.row_len()),
        };
        let (width, input) = (self.payload.bytes(), payload);
        let values = |output| PayloadOut::Values { width, input, output };
        let is_index = self.payload.is_index();
        let fill =
            call.effective_fill().map(|fill| if is_index { index_fill_as_value(fill, width) } else { fill });
        let form = SegmentLayout::Rows {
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
            ..Call::new(keys, form, call.direction, number(self.k))
        }
    }
}

/// The fill of an index output, as that of values of the same width.
fn index_fill_as_value<K>(fill: Fill<K>, width: usize) -> Fill<K> {
    let mut value = [0; 16];
    if width == 4 {
        value[..4].copy_from_slice(&(fill.index as u32).to_ne_bytes());
    } else {
        value[..8].copy_from_slice(&fill.index.to_ne_bytes());
    }
    Fill { value, ..fill }
}

/// The contract of the selection from all candidates. Each rank runs it, so it must be fully deterministic.
pub(super) fn merge_contract(asked: Contract) -> Contract {
    let tie_break = match asked.tie_break {
        TieBreak::Unspecified => TieBreak::PreferSmallerIndex,
        pinned => pinned,
    };
    Contract { determinism: Determinism::GpuToGpu, tie_break, ordering: OutputOrdering::StableSorted }
}

/// The contract of the selection from one shard. Its output is stable-sorted, so that equal candidates are in
/// the order of their indices. It may be unsorted only without samples, and if neither the set nor the order
/// of equal keys matters.
pub(super) fn local_contract(asked: Contract, has_samples: bool) -> Contract {
    let stable = asked.ordering == OutputOrdering::StableSorted;
    if asked.determinism == Determinism::NotGuaranteed && !stable && !has_samples {
        Contract::WEAKEST
    } else {
        merge_contract(asked)
    }
}
