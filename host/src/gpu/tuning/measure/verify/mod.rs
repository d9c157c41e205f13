//! Whether what a launch has written is a valid top-k. The host works that out from the inputs, so no kernel
//! is taken on trust, and every choice that the contract leaves open is accepted.

mod column;
mod expected_row;
mod inputs;
mod mirror;

use crate::error::Error;
use crate::gpu::lower::{DeviceCall, DeviceShape, Region};
use column::{OutputColumn, extend_fingerprint};
use expected_row::{ExpectedItem, ExpectedRow};
use inputs::{InputReader, InputSegment};
use mirror::HostMirror;

/// What each byte of the outputs holds before a launch.
pub(super) const UNWRITTEN_BYTE: u8 = 0xa5;

/// Of a call with more keys or items, only evenly spaced segments are judged, and the last. The host would
/// take longer for all than the GPU takes to time the variants.
const MAX_VERIFIED_KEYS: u64 = 1 << 24;
const MAX_VERIFIED_ITEMS: u64 = 1 << 18;

/// Odd numbers, so that the rows of a probe differ.
const MAX_SAMPLED_KEYS: usize = (1 << 20) + 1;
const MAX_SAMPLED_MASK_WORDS: usize = (1 << 14) + 1;

/// The memory in which the buffers of a call lie.
pub(super) trait MemoryReader {
    fn read(&self, address: u64, bytes: &mut [u8]) -> Result<(), Error>;
}

/// What the judge has seen of the inputs.
#[derive(Default)]
pub(super) struct InputSample {
    /// Those of the segments that are judged.
    pub(super) lengths: Vec<u32>,
    /// The bytes of their first keys, without what lies between them.
    pub(super) keys: Vec<u8>,
    /// The first bytes of the mask.
    pub(super) mask: Vec<u8>,
}

impl InputSample {
    pub(super) fn mean_length(&self) -> u64 {
        let sum: u64 = self.lengths.iter().map(|&length| u64::from(length)).sum();
        sum.div_ceil(self.lengths.len().max(1) as u64)
    }
}

pub(super) struct Verifier {
    call: DeviceCall,
    shape: DeviceShape,
    columns: Vec<OutputColumn>,
    rows: Vec<RowToVerify>,
}

struct RowToVerify {
    segment: u64,
    /// Its `k`.
    k: u32,
    expected: ExpectedRow,
}

impl Verifier {
    /// Reads the inputs of a call that `shape` has checked. It reads only within the call's buffers.
    pub(super) fn new(
        call: &DeviceCall,
        shape: &DeviceShape,
        memory: &dyn MemoryReader,
    ) -> Result<(Self, InputSample), Error> {
        let mut judge = Self {
            call: *call,
            shape: *shape,
            columns: OutputColumn::all_for_call(call, shape),
            rows: Vec::new(),
        };
        let mut inputs = InputReader::new(call, shape, memory)?;
        let mut sample = InputSample::default();
        for number in segments_to_verify(call, shape) {
            let segment = inputs.segment(number)?;
            let expected = judge.expected_row(&mut inputs, &segment)?;
            judge.rows.push(RowToVerify { segment: number, k: segment.k, expected });
            judge.add_to_sample(&mut sample, &mut inputs, &segment)?;
        }
        if let Some((words, _)) = call.eligible.mask.filter(|(words, _)| words.region.len > 0) {
            sample.mask = vec![0; 4 * words.region.len.min(MAX_SAMPLED_MASK_WORDS)];
            memory.read(words.region.address, &mut sample.mask)?;
        }
        Ok((judge, sample))
    }

    fn add_to_sample(
        &self,
        sample: &mut InputSample,
        inputs: &mut InputReader<'_>,
        segment: &InputSegment,
    ) -> Result<(), Error> {
        let key_bytes = self.call.key_type.width().bytes() as usize;
        let room = MAX_SAMPLED_KEYS - sample.keys.len() / key_bytes;
        for index in 0..segment.range.len.min(room as u32) {
            sample.keys.extend_from_slice(&inputs.key(segment, index)?.to_le_bytes()[..key_bytes]);
        }
        sample.lengths.push(segment.range.len);
        Ok(())
    }

    fn expected_row(
        &self,
        inputs: &mut InputReader<'_>,
        segment: &InputSegment,
    ) -> Result<ExpectedRow, Error> {
        let len = segment.range.len;
        let (first, last) = inputs.params.options.eligibility.forced_counts(len);
        // If there are too few slots for the keys that are always selected, the outermost get them.
        let taken_first = first.min(segment.k);
        let taken_last = last.min(segment.k - taken_first);
        let wanted = (segment.k - taken_first - taken_last) as usize;
        let ranked = best_keys(inputs, segment, first..len - last, wanted)?;

        let mut item = |(ordered_key, index): (u64, u32)| {
            let mut fingerprint = 0;
            for column in &self.columns {
                fingerprint =
                    extend_fingerprint(fingerprint, column.expected_element(inputs, segment, index)?);
            }
            Ok(ExpectedItem { ordered_key, index, fingerprint })
        };
        let always = (0..taken_first).chain(len - taken_last..len).map(|index| item((0, index)));
        let always = always.collect::<Result<Vec<_>, Error>>()?;
        let best = ranked.into_iter().map(item).collect::<Result<Vec<_>, Error>>()?;
        let count = wanted.min(best.len());
        Ok(ExpectedRow::new(&always, best, count, self.call.contract))
    }

    /// Whether the outputs now hold a valid result. They held [`UNWRITTEN_BYTE`] before the launch.
    pub(super) fn accepts_outputs(&self, memory: &dyn MemoryReader) -> Result<bool, Error> {
        Ok(self.accepts_items(memory)? && self.accepts_counts(memory)? && self.accepts_kth_keys(memory)?)
    }

    fn accepts_items(&self, memory: &dyn MemoryReader) -> Result<bool, Error> {
        let axis = self.shape.axis;
        let mut outputs = Vec::from_iter(
            self.columns.iter().map(|column| HostMirror::new(memory, column.region, column.element_bytes)),
        );
        for row in &self.rows {
            let mut marks = vec![0; row.expected.len];
            for (column, output) in self.columns.iter().zip(&mut outputs) {
                let first = axis.first_item_offset(row.segment, column.pitch);
                let element = |slot: u64| first + slot * u64::from(axis.inner_size.max(1));
                for (mark, slot) in marks.iter_mut().zip(0..) {
                    *mark = extend_fingerprint(*mark, output.get(element(slot))?);
                }
                let slots = if self.call.indexer.fills_to_pitch { column.pitch } else { row.k.into() };
                // A buffer that is not filled may end with the last item.
                let surplus = (row.expected.len as u64..slots).map(element);
                for element in surplus.take_while(|&element| element < column.region.len as u64) {
                    if output.get(element)? != column.padding {
                        return Ok(false);
                    }
                }
            }
            if !row.expected.accepts(&marks) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn accepts_counts(&self, memory: &dyn MemoryReader) -> Result<bool, Error> {
        let has_counts = |output: Option<Region>, count_of: fn(&ExpectedRow) -> Option<usize>| {
            let Some(region) = output else { return Ok(true) };
            let mut counts = HostMirror::new(memory, region, 4);
            for row in &self.rows {
                let written = counts.get(row.segment)?;
                if count_of(&row.expected).is_some_and(|count| count as u128 != written) {
                    return Ok(false);
                }
            }
            Ok::<_, Error>(true)
        };
        Ok(has_counts(self.call.indexer.item_counts, |row| Some(row.len))?
            && has_counts(self.call.kth.better_counts, |row| Some(row.kth?.better_count))?
            && has_counts(self.call.kth.tie_counts, |row| Some(row.kth?.tie_count))?)
    }

    /// By their ranks, since either of two keys that tie may be written.
    fn accepts_kth_keys(&self, memory: &dyn MemoryReader) -> Result<bool, Error> {
        let Some(region) = self.call.kth.keys else { return Ok(true) };
        let inputs = InputReader::new(&self.call, &self.shape, memory)?;
        let mut keys = HostMirror::new(memory, region, self.call.key_type.width().bytes() as usize);
        for row in &self.rows {
            let written = inputs.ordered_key(keys.get(row.segment)? as u64);
            if row.expected.kth.is_some_and(|kth| kth.ordered_key != written) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn segments_to_verify(call: &DeviceCall, shape: &DeviceShape) -> impl Iterator<Item = u64> {
    let segments = shape.num_segments;
    let keys = segments.saturating_mul(shape.max_segment_size).min(call.keys.len as u64);
    let items = segments.saturating_mul(shape.max_k.min(shape.max_segment_size));
    // Odd, so that it meets segments in every place of a warp, a block or a cluster.
    let step = keys.div_ceil(MAX_VERIFIED_KEYS).max(items.div_ceil(MAX_VERIFIED_ITEMS)) | 1;
    let last = segments.checked_sub(1);
    (0..last.unwrap_or(0)).step_by(step as usize).chain(last)
}

/// The ranks and indices of the `wanted` best eligible keys, and of all that tie with the last of them.
fn best_keys(
    inputs: &mut InputReader<'_>,
    segment: &InputSegment,
    indices: core::ops::Range<u32>,
    wanted: usize,
) -> Result<Vec<(u64, u32)>, Error> {
    let mut best = Vec::new();
    if wanted == 0 {
        return Ok(best);
    }
    let mut worst_rank = u64::MAX;
    // The list is cut whenever it has doubled, so that it need not hold the whole segment.
    let mut cut_at = 2 * wanted;
    for index in indices {
        let key = inputs.key(segment, index)?;
        let rank = inputs.ordered_key(key);
        if rank <= worst_rank && inputs.is_eligible(segment, index, key)? {
            best.push((rank, index));
        }
        if best.len() >= cut_at {
            worst_rank = keep_best(&mut best, wanted);
            cut_at = 2 * best.len();
        }
    }
    if best.len() > wanted {
        keep_best(&mut best, wanted);
    }
    Ok(best)
}

/// Drops all that are worse than the `count`-th best, and returns the rank of that.
fn keep_best(keys: &mut Vec<(u64, u32)>, count: usize) -> u64 {
    let (_, &mut (worst_rank, _), _) = keys.select_nth_unstable(count - 1);
    keys.retain(|&(rank, _)| rank <= worst_rank);
    worst_rank
}
