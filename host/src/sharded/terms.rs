//! What a rank asks for, in numbers that other ranks can read.

use super::{Communicator, Place};
use crate::args::{ArgSource, LoweredArg};
use crate::call::{Call, EligibilityOptions, EnvSpec, PayloadOut, SegmentLayout};
use crate::error::{ArgumentName, Error, ShardError, ShardTerm};
use crate::key::{Direction, Key, KeyType, NanOrder};
use crate::memory::Memory;
use crate::payload::IndexOut;
use crate::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use crate::validate::{checked_k, checked_segment_count, checked_segment_size};

/// How many numbers describe a request.
const TERM_COUNT: usize = 8;

/// What a number means, and how an error shows it.
type TermDescriptor = (ShardTerm, fn(u32) -> String);
const TERM_DESCRIPTORS: [TermDescriptor; TERM_COUNT] = [
    (ShardTerm::KeyType, |code| display_or_unknown(KeyType::ALL.get(code as usize))),
    (ShardTerm::Direction, |code| display_or_unknown(Direction::ALL.get(code as usize))),
    (ShardTerm::Contract, |code| display_or_unknown(decode_contract(code).as_ref())),
    (ShardTerm::PayloadType, |code| PayloadCode(code).to_string()),
    (ShardTerm::SegmentCount, |number| number.to_string()),
    (ShardTerm::K, |number| number.to_string()),
    (ShardTerm::NanOrder, |code| {
        display_or_unknown(NanOrder::ALL.get(code as usize).map(|nans| format!("{nans:?}")).as_ref())
    }),
    (ShardTerm::Length, |number| number.to_string()),
];

fn display_or_unknown(value: Option<&impl ToString>) -> String {
    value.map_or_else(|| "something unknown".into(), ToString::to_string)
}

/// A rank's request. All its numbers but the length are the same on every rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShardTerms([u32; TERM_COUNT]);

/// What is exchanged beside each key: nothing (0), a value of 1 to 16 bytes, or an index of `INDEX_FLAG` + 4 or 8
/// bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PayloadCode(u32);

impl PayloadCode {
    const INDEX_FLAG: u32 = 32;

    fn from_payload_out<M: Memory>(payload: &PayloadOut<'_, '_, M>) -> Self {
        Self(match payload {
            PayloadOut::None => 0,
            PayloadOut::Values { width, .. } => *width as u32,
            PayloadOut::Index(IndexOut::U32(_) | IndexOut::I32(_)) => Self::INDEX_FLAG + 4,
            PayloadOut::Index(IndexOut::I64(_)) => Self::INDEX_FLAG + 8,
        })
    }

    /// Its width in bytes.
    pub(super) const fn bytes(self) -> usize {
        (self.0 % Self::INDEX_FLAG) as usize
    }

    pub(super) const fn is_index(self) -> bool {
        self.0 > Self::INDEX_FLAG
    }
}

impl core::fmt::Display for PayloadCode {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self.bytes() {
            0 => f.write_str("none"),
            bytes if self.is_index() => write!(f, "indices of {bytes} bytes"),
            bytes => write!(f, "values of {bytes} bytes"),
        }
    }
}

/// The place of `value` in `all`, which has it.
fn encode_variant<T: PartialEq>(all: &[T], value: &T) -> u32 {
    all.iter().position(|other| other == value).unwrap_or(all.len()) as u32
}

fn decode_contract(code: u32) -> Option<Contract> {
    let code = code as usize;
    Some(Contract {
        determinism: *Determinism::ALL.get(code / 9)?,
        tie_break: *TieBreak::ALL.get(code / 3 % 3)?,
        ordering: *OutputOrdering::ALL.get(code % 3)?,
    })
}

/// An argument that the host knows; it stands for all segments.
fn checked_immediate<M: Memory>(
    argument: ArgumentName,
    number: &LoweredArg<'_, M>,
    check: fn(Option<usize>, i128, i128, i128) -> Result<usize, Error>,
) -> Result<u32, Error> {
    match number.source {
        // Both checks keep to 2^31 − 1, if the bounds do.
        ArgSource::Immediate(value) => Ok(check(None, value, number.lo, number.hi)? as u32),
        _ => Err(ShardError::NotOneNumber { argument }.into()),
    }
}

impl ShardTerms {
    /// Those of a call that the engine has found valid.
    pub(super) fn from_call<K: Key, M: Memory>(
        call: &Call<'_, '_, K, M>,
        spec: &EnvSpec,
    ) -> Result<Self, Error> {
        if let SegmentLayout::Axis { .. } = &call.layout {
            return Err(ShardError::Unsupported { method: "Segments::axis" }.into());
        }
        let SegmentLayout::Rows { count, size, starts, size_rule, .. } = &call.layout else {
            return Err(ShardError::NotOneNumber { argument: ArgumentName::SegmentSize }.into());
        };
        let EligibilityOptions {
            mask,
            always_first,
            always_last,
            nan_order: nans,
            skips_negative_infinity,
            by_magnitude,
        } = &call.eligibility;
        for (is_used, method) in [
            (call.index_map.offset.is_some(), "index_offsets"),
            (call.index_map.pages.is_some(), "page_table"),
            (mask.is_some(), "mask"),
            (call.kth_out.keys.is_some(), "kth_keys"),
            (call.kth_out.better_counts.is_some(), "better_counts"),
            (call.kth_out.tie_counts.is_some(), "tie_counts"),
            (*always_first > 0, "always_first"),
            (*always_last > 0, "always_last"),
            (spec.contract.is_by_index(), "SortedByIndex"),
            (*skips_negative_infinity, "skip_negative_infinity"),
            (*by_magnitude, "by_magnitude"),
            (starts.is_some(), "starts"),
            (size_rule.are_ends, "ends"),
            (size_rule.next_n != 1, "next_n"),
            (call.raw_indices.is_some(), "raw_indices"),
            (call.item_counts.is_some(), "item_counts"),
            (call.fills_to_pitch, "fill_to_pitch"),
        ] {
            if is_used {
                return Err(ShardError::Unsupported { method }.into());
            }
        }
        let Contract { determinism, tie_break, ordering } = spec.contract;
        let contract = encode_variant(&Determinism::ALL, &determinism) * 9
            + encode_variant(&TieBreak::ALL, &tie_break) * 3
            + encode_variant(&OutputOrdering::ALL, &ordering);
        Ok(Self([
            encode_variant(&KeyType::ALL, &K::TYPE),
            encode_variant(&Direction::ALL, &call.direction),
            contract,
            PayloadCode::from_payload_out(&call.payload).0,
            checked_segment_count(*count, 1)? as u32,
            checked_immediate(ArgumentName::K, &call.k, checked_k)?,
            encode_variant(&NanOrder::ALL, nans),
            checked_immediate(ArgumentName::SegmentSize, size, checked_segment_size)?,
        ]))
    }

    /// The contract that was asked for. No rank says any but one that it has encoded.
    pub(super) fn contract(&self) -> Contract {
        decode_contract(self.0[2]).unwrap_or(Contract::DEFAULT)
    }

    pub(super) const fn payload(&self) -> PayloadCode {
        PayloadCode(self.0[3])
    }

    pub(super) const fn segment_count(&self) -> usize {
        self.0[4] as usize
    }

    pub(super) const fn k(&self) -> usize {
        self.0[5] as usize
    }

    /// The keys that the rank has of each segment.
    pub(super) const fn shard_length(&self) -> usize {
        self.0[7] as usize
    }

    /// The first of the `count` first numbers that differs: its meaning, the other's and this one's.
    fn first_difference(&self, other: &Self, count: usize) -> Option<(ShardTerm, String, String)> {
        let pairs = TERM_DESCRIPTORS.iter().zip(other.0.iter().zip(&self.0)).take(count);
        let mut different = pairs.filter(|(_, (theirs, ours))| theirs != ours);
        different.next().map(|((term, show), (&theirs, &ours))| (*term, show(theirs), show(ours)))
    }

    /// Refuses a call that is not the one agreed on.
    pub(super) fn check_matches(&self, agreed: &Self) -> Result<(), Error> {
        match self.first_difference(agreed, TERM_COUNT) {
            None => Ok(()),
            Some((term, agreed, given)) => Err(ShardError::NotAgreed { term, agreed, given }.into()),
        }
    }
}

/// The terms of all ranks, the same but for the lengths, and the bytes that an additional exchange is worth,
/// which the first rank decides. Every rank finds out if one refuses its request, or asks for something else.
pub(super) fn exchange_terms(
    communicator: &impl Communicator,
    Place { rank, ranks }: Place,
    mine: Result<ShardTerms, Error>,
) -> Result<(Vec<ShardTerms>, usize), Error> {
    // A word that says whether there are terms, and these.
    const WORDS: usize = 1 + TERM_COUNT;
    let mut words = vec![0; ranks * WORDS + 1];
    if let (Ok(terms), Some(slot)) = (&mine, words.as_chunks_mut::<WORDS>().0.get_mut(rank)) {
        slot[0] = 1;
        slot[1..].copy_from_slice(&terms.0);
    }
    if rank == 0 {
        words[ranks * WORDS] = u32::try_from(communicator.bandwidth_delay()).unwrap_or(u32::MAX);
    }
    communicator.all_reduce_sum(&mut words)?;
    let mine = mine?;
    let worth = words[ranks * WORDS] as usize;
    let all = words.as_chunks::<WORDS>().0.iter().enumerate().map(|(rank, slot)| {
        let mut terms = ShardTerms([0; TERM_COUNT]);
        terms.0.copy_from_slice(&slot[1..]);
        if slot[0] != 1 {
            return Err(ShardError::Refused { rank }.into());
        }
        match mine.first_difference(&terms, TERM_COUNT - 1) {
            None => Ok(terms),
            Some((term, theirs, ours)) => Err(ShardError::Disagreement { rank, term, theirs, ours }.into()),
        }
    });
    Ok((all.collect::<Result<_, Error>>()?, worth))
}

/// Has every rank know whether all are ready: its own error, or who else has one.
pub(super) fn check_all_ranks_ready<T>(
    communicator: &impl Communicator,
    Place { rank, ranks }: Place,
    mine: Result<T, Error>,
) -> Result<T, Error> {
    let mut refused = vec![0; ranks];
    if let (Err(_), Some(slot)) = (&mine, refused.get_mut(rank)) {
        *slot = 1;
    }
    communicator.all_reduce_sum(&mut refused)?;
    let mine = mine?;
    match refused.iter().position(|&refused| refused != 0) {
        None => Ok(mine),
        Some(rank) => Err(ShardError::Refused { rank }.into()),
    }
}
