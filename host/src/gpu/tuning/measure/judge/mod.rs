//! Whether what a launch has written is a valid top-k. The host works that out from the inputs, so no kernel
//! is taken on trust, and every choice that the contract leaves open is accepted.

mod column;
mod inputs;
mod mirror;
mod valid_row;

use crate::error::Error;
use crate::gpu::lower::{DeviceCall, DeviceShape, Region};
use column::{Column, marked};
use inputs::{Inputs, Segment};
use mirror::Mirror;
use valid_row::{Item, ValidRow};

/// What each byte of the outputs holds before a launch.
pub(super) const UNWRITTEN: u8 = 0xa5;

/// Of a call with more keys or items, only evenly spaced segments are judged, and the last. The host would
/// take longer for all than the GPU takes to time the variants.
const MOST_KEYS: u64 = 1 << 24;
const MOST_ITEMS: u64 = 1 << 18;

/// Odd numbers, so that the rows of a probe differ.
const SAMPLED_KEYS: usize = (1 << 20) + 1;
const SAMPLED_MASK_WORDS: usize = (1 << 14) + 1;

/// The memory in which the buffers of a call lie.
pub(super) trait Readable {
    fn read(&self, address: u64, bytes: &mut [u8]) -> Result<(), Error>;
}

/// What the judge has seen of the inputs.
#[derive(Default)]
pub(super) struct Sample {
    /// Those of the segments that are judged.
    pub(super) lengths: Vec<u32>,
    /// The bytes of their first keys, without what lies between them.
    pub(super) keys: Vec<u8>,
    /// The first bytes of the mask.
    pub(super) mask: Vec<u8>,
}

impl Sample {
    pub(super) fn mean_length(&self) -> u64 {
        let sum: u64 = self.lengths.iter().map(|&length| u64::from(length)).sum();
        sum.div_ceil(self.lengths.len().max(1) as u64)
    }
}

pub(super) struct Judge {
    call: DeviceCall,
    shape: DeviceShape,
    columns: Vec<Column>,
    rows: Vec<JudgedRow>,
}

struct JudgedRow {
    segment: u64,
    /// Its `k`.
    slots: u32,
    valid: ValidRow,
}

impl Judge {
    /// Reads the inputs of a call that `shape` has checked. It reads only within the call's buffers.
    pub(super) fn of(
        call: &DeviceCall,
        shape: &DeviceShape,
        memory: &dyn Readable,
    ) -> Result<(Self, Sample), Error> {
        let mut judge =
            Self { call: *call, shape: *shape, columns: Column::all_of(call, shape), rows: Vec::new() };
        let mut inputs = Inputs::of(call, shape, memory)?;
        let mut sample = Sample::default();
        for number in judged_segments(call, shape) {
            let segment = inputs.segment(number)?;
            let valid = judge.valid_row(&mut inputs, &segment)?;
            judge.rows.push(JudgedRow { segment: number, slots: segment.slots, valid });
            judge.add_to_sample(&mut sample, &mut inputs, &segment)?;
        }
        if let Some((words, _)) = call.eligible.mask.filter(|(words, _)| words.region.len > 0) {
            sample.mask = vec![0; 4 * words.region.len.min(SAMPLED_MASK_WORDS)];
            memory.read(words.region.address, &mut sample.mask)?;
        }
        Ok((judge, sample))
    }

    fn add_to_sample(
        &self,
        sample: &mut Sample,
        inputs: &mut Inputs<'_>,
        segment: &Segment,
    ) -> Result<(), Error> {
        let key_bytes = self.call.key_type.width().bytes() as usize;
        let room = SAMPLED_KEYS - sample.keys.len() / key_bytes;
        for index in 0..segment.range.len.min(room as u32) {
            sample.keys.extend_from_slice(&inputs.key(segment, index)?.to_le_bytes()[..key_bytes]);
        }
        sample.lengths.push(segment.range.len);
        Ok(())
    }

    fn valid_row(&self, inputs: &mut Inputs<'_>, segment: &Segment) -> Result<ValidRow, Error> {
        let len = segment.range.len;
        let (first, last) = inputs.params.options.eligibility.forced_counts(len);
        // If there are too few slots for the keys that are always selected, the outermost get them.
        let taken_first = first.min(segment.slots);
        let taken_last = last.min(segment.slots - taken_first);
        let wanted = (segment.slots - taken_first - taken_last) as usize;
        let ranked = best_keys(inputs, segment, first..len - last, wanted)?;

        let mut item = |(rank, index): (u64, u32)| {
            let mut mark = 0;
            for column in &self.columns {
                mark = marked(mark, column.element_for(inputs, segment, index)?);
            }
            Ok(Item { rank, index, mark })
        };
        let always = (0..taken_first).chain(len - taken_last..len).map(|index| item((0, index)));
        let always = always.collect::<Result<Vec<_>, Error>>()?;
        let best = ranked.into_iter().map(item).collect::<Result<Vec<_>, Error>>()?;
        let count = wanted.min(best.len());
        Ok(ValidRow::new(&always, best, count, self.call.contract))
    }

    /// Whether the outputs now hold a valid result. They held [`UNWRITTEN`] before the launch.
    pub(super) fn accepts(&self, memory: &dyn Readable) -> Result<bool, Error> {
        Ok(self.accepts_items(memory)? && self.accepts_counts(memory)? && self.accepts_kth_keys(memory)?)
    }

    fn accepts_items(&self, memory: &dyn Readable) -> Result<bool, Error> {
        let axis = self.shape.axis;
        let mut outputs = Vec::from_iter(
            self.columns.iter().map(|column| Mirror::new(memory, column.region, column.width)),
        );
        for row in &self.rows {
            let mut marks = vec![0; row.valid.len];
            for (column, output) in self.columns.iter().zip(&mut outputs) {
                let first = axis.first_item_offset(row.segment, column.pitch);
                let element = |slot: u64| first + slot * u64::from(axis.inner_size.max(1));
                for (mark, slot) in marks.iter_mut().zip(0..) {
                    *mark = marked(*mark, output.get(element(slot))?);
                }
                let slots = if self.call.indexer.fills_to_pitch { column.pitch } else { row.slots.into() };
                // A buffer that is not filled may end with the last item.
                let surplus = (row.valid.len as u64..slots).map(element);
                for element in surplus.take_while(|&element| element < column.region.len as u64) {
                    if output.get(element)? != column.surplus {
                        return Ok(false);
                    }
                }
            }
            if !row.valid.accepts(&marks) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn accepts_counts(&self, memory: &dyn Readable) -> Result<bool, Error> {
        let has_counts = |output: Option<Region>, count_of: fn(&ValidRow) -> Option<usize>| {
            let Some(region) = output else { return Ok(true) };
            let mut counts = Mirror::new(memory, region, 4);
            for row in &self.rows {
                let written = counts.get(row.segment)?;
                if count_of(&row.valid).is_some_and(|count| count as u128 != written) {
                    return Ok(false);
                }
            }
            Ok::<_, Error>(true)
        };
        Ok(has_counts(self.call.indexer.item_counts, |row| Some(row.len))?
            && has_counts(self.call.kth.better, |row| Some(row.kth?.better))?
            && has_counts(self.call.kth.ties, |row| Some(row.kth?.ties))?)
    }

    /// By their ranks, since either of two keys that tie may be written.
    fn accepts_kth_keys(&self, memory: &dyn Readable) -> Result<bool, Error> {
        let Some(region) = self.call.kth.keys else { return Ok(true) };
        let inputs = Inputs::of(&self.call, &self.shape, memory)?;
        let mut keys = Mirror::new(memory, region, self.call.key_type.width().bytes() as usize);
        for row in &self.rows {
            let written = inputs.rank(keys.get(row.segment)? as u64);
            if row.valid.kth.is_some_and(|kth| kth.rank != written) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn judged_segments(call: &DeviceCall, shape: &DeviceShape) -> impl Iterator<Item = u64> {
    let segments = shape.num_segments;
    let keys = segments.saturating_mul(shape.max_size).min(call.keys.len as u64);
    let items = segments.saturating_mul(shape.max_k.min(shape.max_size));
    // Odd, so that it meets segments in every place of a warp, a block or a cluster.
    let step = keys.div_ceil(MOST_KEYS).max(items.div_ceil(MOST_ITEMS)) | 1;
    let last = segments.checked_sub(1);
    (0..last.unwrap_or(0)).step_by(step as usize).chain(last)
}

/// The ranks and indices of the `wanted` best eligible keys, and of all that tie with the last of them.
fn best_keys(
    inputs: &mut Inputs<'_>,
    segment: &Segment,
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
        let rank = inputs.rank(key);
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
