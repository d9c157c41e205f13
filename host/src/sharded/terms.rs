//! What a rank asks for, in numbers that other ranks can read.

use super::{Communicator, Place};
use crate::args::{Lowered, Source};
use crate::call::{Call, Eligible, Form, PayloadOut, Spec};
use crate::error::{ArgumentName, Error, ShardError, ShardTerm};
use crate::key::{Direction, Key, KeyType, NanOrder};
use crate::memory::Memory;
use crate::payload::IndexOut;
use crate::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use crate::validate::{known_k, known_size, segment_count};

/// How many numbers describe a request.
const TERMS: usize = 8;

/// What a number means, and how an error shows it.
type Meaning = (ShardTerm, fn(u32) -> String);
const MEANINGS: [Meaning; TERMS] = [
    (ShardTerm::KeyType, |code| shown(KeyType::ALL.get(code as usize))),
    (ShardTerm::Direction, |code| shown(Direction::ALL.get(code as usize))),
    (ShardTerm::Contract, |code| shown(contract(code).as_ref())),
    (ShardTerm::PayloadType, |code| PayloadCode(code).to_string()),
    (ShardTerm::SegmentCount, |number| number.to_string()),
    (ShardTerm::K, |number| number.to_string()),
    (ShardTerm::NanOrder, |code| {
        shown(NanOrder::ALL.get(code as usize).map(|nans| format!("{nans:?}")).as_ref())
    }),
    (ShardTerm::Length, |number| number.to_string()),
];

fn shown(value: Option<&impl ToString>) -> String {
    value.map_or_else(|| "something unknown".into(), ToString::to_string)
}

/// A rank's request. All its numbers but the length are the same on every rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Terms([u32; TERMS]);

/// What is exchanged beside each key: nothing (0), a value of 1 to 16 bytes, or an index of `INDEX` + 4 or 8
/// bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PayloadCode(u32);

impl PayloadCode {
    const INDEX: u32 = 32;

    fn of<M: Memory>(payload: &PayloadOut<'_, '_, M>) -> Self {
        Self(match payload {
            PayloadOut::None => 0,
            PayloadOut::Values { width, .. } => *width as u32,
            PayloadOut::Index(IndexOut::U32(_) | IndexOut::I32(_)) => Self::INDEX + 4,
            PayloadOut::Index(IndexOut::I64(_)) => Self::INDEX + 8,
        })
    }

    /// Its width in bytes.
    pub(super) const fn bytes(self) -> usize {
        (self.0 % Self::INDEX) as usize
    }

    pub(super) const fn is_index(self) -> bool {
        self.0 > Self::INDEX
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
fn code<T: PartialEq>(all: &[T], value: &T) -> u32 {
    all.iter().position(|other| other == value).unwrap_or(all.len()) as u32
}

fn contract(code: u32) -> Option<Contract> {
    let code = code as usize;
    Some(Contract {
        determinism: *Determinism::ALL.get(code / 9)?,
        tie_break: *TieBreak::ALL.get(code / 3 % 3)?,
        ordering: *OutputOrdering::ALL.get(code % 3)?,
    })
}

/// An argument that the host knows; it stands for all segments.
fn known<M: Memory>(
    argument: ArgumentName,
    number: &Lowered<'_, M>,
    check: fn(Option<usize>, i128, i128, i128) -> Result<usize, Error>,
) -> Result<u32, Error> {
    match number.source {
        // Both checks keep to 2^31 − 1, if the bounds do.
        Source::Immediate(value) => Ok(check(None, value, number.lo, number.hi)? as u32),
        _ => Err(ShardError::NotOneNumber { argument }.into()),
    }
}

impl Terms {
    /// Those of a call that the engine has found valid.
    pub(super) fn of<K: Key, M: Memory>(call: &Call<'_, '_, K, M>, spec: &Spec) -> Result<Self, Error> {
        if let Form::Axis { .. } = &call.form {
            return Err(ShardError::Unsupported { method: "Segments::axis" }.into());
        }
        let Form::Rows { count, size, starts, rule, .. } = &call.form else {
            return Err(ShardError::NotOneNumber { argument: ArgumentName::SegmentSize }.into());
        };
        let Eligible { mask, first, last, nans, skips_negative_infinity, by_magnitude } = &call.eligible;
        for (is_used, method) in [
            (call.index_map.offset.is_some(), "index_offsets"),
            (call.index_map.pages.is_some(), "page_table"),
            (mask.is_some(), "mask"),
            (call.kth.keys.is_some(), "kth_keys"),
            (call.kth.better.is_some(), "better_counts"),
            (call.kth.ties.is_some(), "tie_counts"),
            (*first > 0, "always_first"),
            (*last > 0, "always_last"),
            (spec.contract.is_by_index(), "SortedByIndex"),
            (*skips_negative_infinity, "skip_negative_infinity"),
            (*by_magnitude, "by_magnitude"),
            (starts.is_some(), "starts"),
            (rule.are_ends, "ends"),
            (rule.next_n != 1, "next_n"),
            (call.raw_indices.is_some(), "raw_indices"),
            (call.item_counts.is_some(), "item_counts"),
            (call.fills_to_pitch, "fill_to_pitch"),
        ] {
            if is_used {
                return Err(ShardError::Unsupported { method }.into());
            }
        }
        let Contract { determinism, tie_break, ordering } = spec.contract;
        let contract = code(&Determinism::ALL, &determinism) * 9
            + code(&TieBreak::ALL, &tie_break) * 3
            + code(&OutputOrdering::ALL, &ordering);
        Ok(Self([
            code(&KeyType::ALL, &K::TYPE),
            code(&Direction::ALL, &call.direction),
            contract,
            PayloadCode::of(&call.payload).0,
            segment_count(*count, 1)? as u32,
            known(ArgumentName::K, &call.k, known_k)?,
            code(&NanOrder::ALL, nans),
            known(ArgumentName::SegmentSize, size, known_size)?,
        ]))
    }

    /// The contract that was asked for. No rank says any but one that it has encoded.
    pub(super) fn contract(&self) -> Contract {
        contract(self.0[2]).unwrap_or(Contract::DEFAULT)
    }

    pub(super) const fn payload(&self) -> PayloadCode {
        PayloadCode(self.0[3])
    }

    pub(super) const fn segments(&self) -> usize {
        self.0[4] as usize
    }

    pub(super) const fn k(&self) -> usize {
        self.0[5] as usize
    }

    /// The keys that the rank has of each segment.
    pub(super) const fn length(&self) -> usize {
        self.0[7] as usize
    }

    /// The first of the `count` first numbers that differs: its meaning, the other's and this one's.
    fn difference(&self, other: &Self, count: usize) -> Option<(ShardTerm, String, String)> {
        let pairs = MEANINGS.iter().zip(other.0.iter().zip(&self.0)).take(count);
        let mut different = pairs.filter(|(_, (theirs, ours))| theirs != ours);
        different.next().map(|((term, show), (&theirs, &ours))| (*term, show(theirs), show(ours)))
    }

    /// Refuses a call that is not the one agreed on.
    pub(super) fn must_be(&self, agreed: &Self) -> Result<(), Error> {
        match self.difference(agreed, TERMS) {
            None => Ok(()),
            Some((term, agreed, given)) => Err(ShardError::NotAgreed { term, agreed, given }.into()),
        }
    }
}

/// The terms of all ranks, the same but for the lengths, and the bytes that an additional exchange is worth,
/// which the first rank decides. Every rank finds out if one refuses its request, or asks for something else.
pub(super) fn exchange(
    communicator: &impl Communicator,
    Place { rank, ranks }: Place,
    mine: Result<Terms, Error>,
) -> Result<(Vec<Terms>, usize), Error> {
    // A word that says whether there are terms, and these.
    const WORDS: usize = 1 + TERMS;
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
        let mut terms = Terms([0; TERMS]);
        terms.0.copy_from_slice(&slot[1..]);
        if slot[0] != 1 {
            return Err(ShardError::Refused { rank }.into());
        }
        match mine.difference(&terms, TERMS - 1) {
            None => Ok(terms),
            Some((term, theirs, ours)) => Err(ShardError::Disagreement { rank, term, theirs, ours }.into()),
        }
    });
    Ok((all.collect::<Result<_, Error>>()?, worth))
}

/// Has every rank know whether all are ready: its own error, or who else has one.
pub(super) fn all_ready<T>(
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
