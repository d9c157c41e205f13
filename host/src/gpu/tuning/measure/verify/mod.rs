//! Checks that a launch has written a valid top-k.
//!
//! The host computes the expected result from the inputs, so the check relies on no kernel. Where the
//! contract allows several results, such as any choice among ties, all of them are accepted.
//!
//! Items are compared by their *fingerprints*. A fingerprint is a hash of everything that the call writes for
//! one item: its key, and its index or value. [`expected_row`] explains why.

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

/// The value of every output byte before a launch that is verified.
pub(super) const UNWRITTEN_BYTE: u8 = 0xa5;

/// If a call has more keys than this, only evenly spaced segments and the last segment are verified.
/// Verifying all segments would take the host longer than the GPU takes to time the variants.
const MAX_VERIFIED_KEYS: u64 = 1 << 24;
/// If a call has more items than this, only some segments are verified, as with [`MAX_VERIFIED_KEYS`].
const MAX_VERIFIED_ITEMS: u64 = 1 << 18;

/// The maximum number of keys in an [`InputSample`]. A resized call repeats these keys. The number is odd, so
/// that the repetitions do not line up with the rows and make all rows equal.
const MAX_SAMPLED_KEYS: usize = (1 << 20) + 1;
/// The maximum number of mask words in an [`InputSample`]. It is odd for the same reason as
/// [`MAX_SAMPLED_KEYS`].
const MAX_SAMPLED_MASK_WORDS: usize = (1 << 14) + 1;

/// Access to the memory that holds a call's buffers.
pub(super) trait MemoryReader {
    /// Fills `bytes` with the contents of the memory at `address`.
    fn read(&self, address: u64, bytes: &mut [u8]) -> Result<(), Error>;
}

/// An excerpt of a call's inputs, from which the tuner builds similar calls of other sizes.
#[derive(Default)]
pub(super) struct InputSample {
    /// The length of each verified segment.
    pub(super) lengths: Vec<u32>,
    /// The bytes of the first [`MAX_SAMPLED_KEYS`] keys of the verified segments, without any gaps between
    /// them.
    pub(super) keys: Vec<u8>,
    /// The first bytes of the mask.
    pub(super) mask: Vec<u8>,
}

impl InputSample {
    /// Returns the mean of the sampled lengths, rounded up.
    pub(super) fn mean_length(&self) -> u64 {
        let sum: u64 = self.lengths.iter().map(|&length| u64::from(length)).sum();
        sum.div_ceil(self.lengths.len().max(1) as u64)
    }
}

/// Holds the expected results of a call, and compares the call's outputs with them.
pub(super) struct Verifier {
    call: DeviceCall,
    shape: DeviceShape,
    /// The outputs that have one element per item.
    columns: Vec<OutputColumn>,
    rows: Vec<RowToVerify>,
}

/// The expected result of one segment.
struct RowToVerify {
    /// The index of the segment.
    segment: u64,
    /// The segment's `k`. The output slots up to `k` are checked, or those up to the pitch if the call pads
    /// its rows that far.
    k: u32,
    expected: ExpectedRow,
}

impl Verifier {
    /// Reads the inputs of a call, and computes the expected results. Also returns a sample of the inputs.
    ///
    /// `shape` must be the validated shape of `call`. The verifier then reads only within the call's buffers.
    pub(super) fn new(
        call: &DeviceCall,
        shape: &DeviceShape,
        memory: &dyn MemoryReader,
    ) -> Result<(Self, InputSample), Error> {
        let mut verifier = Self {
            call: *call,
            shape: *shape,
            columns: OutputColumn::all_for_call(call, shape),
            rows: Vec::new(),
        };
        let mut inputs = InputReader::new(call, shape, memory)?;
        let mut sample = InputSample::default();
        for segment_index in segments_to_verify(call, shape) {
            let segment = inputs.segment(segment_index)?;
            let expected = verifier.expected_row(&mut inputs, &segment)?;
            verifier.rows.push(RowToVerify { segment: segment_index, k: segment.k, expected });
            verifier.add_to_sample(&mut sample, &mut inputs, &segment)?;
        }
        if let Some((words, _)) = call.eligible.mask.filter(|(words, _)| words.region.len > 0) {
            sample.mask = vec![0; 4 * words.region.len.min(MAX_SAMPLED_MASK_WORDS)];
            memory.read(words.region.address, &mut sample.mask)?;
        }
        Ok((verifier, sample))
    }

    fn add_to_sample(
        &self,
        sample: &mut InputSample,
        inputs: &mut InputReader<'_>,
        segment: &InputSegment,
    ) -> Result<(), Error> {
        let key_bytes = self.call.key_type.width().bytes() as usize;
        let remaining_capacity = MAX_SAMPLED_KEYS - sample.keys.len() / key_bytes;
        for index in 0..segment.range.len.min(remaining_capacity as u32) {
            sample.keys.extend_from_slice(&inputs.key(segment, index)?.to_le_bytes()[..key_bytes]);
        }
        sample.lengths.push(segment.range.len);
        Ok(())
    }

    /// Computes which rows of items are valid results for `segment`.
    fn expected_row(
        &self,
        inputs: &mut InputReader<'_>,
        segment: &InputSegment,
    ) -> Result<ExpectedRow, Error> {
        let len = segment.range.len;
        // Forced keys are the keys at both ends of the segment that the call always selects.
        let (forced_first, forced_last) = inputs.params.options.eligibility.forced_counts(len);
        // If there are more forced keys than slots, the keys at the start of the segment take precedence, and
        // then those nearest to its end.
        let taken_first = forced_first.min(segment.k);
        let taken_last = forced_last.min(segment.k - taken_first);
        let free_slots = (segment.k - taken_first - taken_last) as usize;
        let best = best_keys(inputs, segment, forced_first..len - forced_last, free_slots)?;

        let mut to_item = |(ordered_key, index): (u64, u32)| {
            let mut fingerprint = 0;
            for column in &self.columns {
                fingerprint =
                    extend_fingerprint(fingerprint, column.expected_element(inputs, segment, index)?);
            }
            Ok(ExpectedItem { ordered_key, index, fingerprint })
        };
        // The ordered key of a forced item is never used, so it is given as 0.
        let forced = (0..taken_first).chain(len - taken_last..len).map(|index| to_item((0, index)));
        let forced = forced.collect::<Result<Vec<_>, Error>>()?;
        let best = best.into_iter().map(to_item).collect::<Result<Vec<_>, Error>>()?;
        let best_count = free_slots.min(best.len());
        Ok(ExpectedRow::new(&forced, best, best_count, self.call.contract))
    }

    /// Returns whether the call's outputs hold a valid result. They must have been filled with
    /// [`UNWRITTEN_BYTE`] before the launch.
    pub(super) fn accepts_outputs(&self, memory: &dyn MemoryReader) -> Result<bool, Error> {
        Ok(self.accepts_items(memory)? && self.accepts_counts(memory)? && self.accepts_kth_keys(memory)?)
    }

    /// Checks the items of each verified row, and the padding after them.
    fn accepts_items(&self, memory: &dyn MemoryReader) -> Result<bool, Error> {
        let axis = self.shape.axis;
        let mut outputs = Vec::from_iter(
            self.columns.iter().map(|column| HostMirror::new(memory, column.region, column.element_bytes)),
        );
        for row in &self.rows {
            let mut fingerprints = vec![0; row.expected.len];
            for (column, output) in self.columns.iter().zip(&mut outputs) {
                let row_offset = axis.first_item_offset(row.segment, column.pitch);
                // Along an inner axis, the slots of one row are `inner_size` elements apart.
                let slot_offset = |slot: u64| row_offset + slot * u64::from(axis.inner_size.max(1));
                for (fingerprint, slot) in fingerprints.iter_mut().zip(0..) {
                    *fingerprint = extend_fingerprint(*fingerprint, output.get(slot_offset(slot))?);
                }
                let slot_count = if self.call.indexer.fills_to_pitch { column.pitch } else { row.k.into() };
                let padding_offsets = (row.expected.len as u64..slot_count).map(slot_offset);
                // If the call writes no padding, the buffer may end right after the last item.
                for offset in padding_offsets.take_while(|&offset| offset < column.region.len as u64) {
                    if output.get(offset)? != column.padding {
                        return Ok(false);
                    }
                }
            }
            if !row.expected.accepts(&fingerprints) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks the outputs that hold one count per segment. The counts of better keys and of ties are not
    /// checked for a row that has no k-th key.
    fn accepts_counts(&self, memory: &dyn MemoryReader) -> Result<bool, Error> {
        let counts_match = |output: Option<Region>, expected_count: fn(&ExpectedRow) -> Option<usize>| {
            let Some(region) = output else { return Ok(true) };
            let mut counts = HostMirror::new(memory, region, 4);
            for row in &self.rows {
                let written = counts.get(row.segment)?;
                if expected_count(&row.expected).is_some_and(|count| count as u128 != written) {
                    return Ok(false);
                }
            }
            Ok::<_, Error>(true)
        };
        Ok(counts_match(self.call.indexer.item_counts, |row| Some(row.len))?
            && counts_match(self.call.kth.better_counts, |row| Some(row.kth?.better_count))?
            && counts_match(self.call.kth.tie_counts, |row| Some(row.kth?.tie_count))?)
    }

    /// Checks the output of k-th keys. It compares ordered keys instead of bits, because keys with different
    /// bits can tie, and the kernel may write either one.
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

/// Returns the indices of the segments to verify: evenly spaced segments, and always the last one.
fn segments_to_verify(call: &DeviceCall, shape: &DeviceShape) -> impl Iterator<Item = u64> {
    let segment_count = shape.num_segments;
    let key_count = segment_count.saturating_mul(shape.max_segment_size).min(call.keys.len as u64);
    let item_count = segment_count.saturating_mul(shape.max_k.min(shape.max_segment_size));
    // A kernel may give several consecutive segments to one warp or block. The step is odd, because an even
    // step could verify the same position in each such set, and never the others.
    let step = key_count.div_ceil(MAX_VERIFIED_KEYS).max(item_count.div_ceil(MAX_VERIFIED_ITEMS)) | 1;
    let last = segment_count.checked_sub(1);
    (0..last.unwrap_or(0)).step_by(step as usize).chain(last)
}

/// Returns the ordered keys and indices of the `count` best eligible keys at `indices`, and of all further
/// keys that tie with the worst of them. The list is unsorted, and is shorter if too few keys are eligible.
fn best_keys(
    inputs: &mut InputReader<'_>,
    segment: &InputSegment,
    indices: core::ops::Range<u32>,
    count: usize,
) -> Result<Vec<(u64, u32)>, Error> {
    let mut best = Vec::new();
    if count == 0 {
        return Ok(best);
    }
    let mut worst_kept = u64::MAX;
    // Prune the list whenever its length has doubled, so that it never has to hold the whole segment.
    let mut prune_at_len = 2 * count;
    for index in indices {
        let key = inputs.key(segment, index)?;
        let ordered_key = inputs.ordered_key(key);
        if ordered_key <= worst_kept && inputs.is_eligible(segment, index, key)? {
            best.push((ordered_key, index));
        }
        if best.len() >= prune_at_len {
            worst_kept = keep_best(&mut best, count);
            prune_at_len = 2 * best.len();
        }
    }
    if best.len() > count {
        keep_best(&mut best, count);
    }
    Ok(best)
}

/// Removes the keys that are worse than the `count`-th best, and returns the `count`-th best ordered key.
fn keep_best(keys: &mut Vec<(u64, u32)>, count: usize) -> u64 {
    let (_, &mut (worst_kept, _), _) = keys.select_nth_unstable(count - 1);
    keys.retain(|&(ordered_key, _)| ordered_key <= worst_kept);
    worst_kept
}
