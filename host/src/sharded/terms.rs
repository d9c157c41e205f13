//! Checks that all ranks make the same request. The *terms* of a request are its parameters, such as the key
//! type and `k`. Each term is encoded as one `u32`, so that the ranks can exchange them with an all-reduce.

use super::{Communicator, Place};
use crate::args::{ArgSource, LoweredArg};
use crate::call::{Call, EligibilityOptions, EnvSpec, PayloadOut, SegmentLayout};
use crate::error::{ArgumentName, Error, ShardError, ShardTerm};
use crate::key::{Direction, Key, KeyType, NanOrder};
use crate::memory::Memory;
use crate::payload::IndexOut;
use crate::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use crate::validate::{checked_k, checked_segment_count, checked_segment_size};

const TERM_COUNT: usize = 8;

/// The meaning of a term, and a function that formats the term's value for an error message.
type TermDescriptor = (ShardTerm, fn(u32) -> String);
/// The descriptors, in the order in which [`ShardTerms`] stores the terms. The shard length must be last,
/// because it is the only term that may differ between ranks.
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

/// The terms of one rank's request, in the order of [`TERM_DESCRIPTORS`]. All ranks must have the same terms,
/// except for the shard length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShardTerms([u32; TERM_COUNT]);

/// The type of the payload that is exchanged with each key, encoded as a term.
///
/// The code is the payload's size in bytes: 0 for no payload, 1 to 16 for a value, and 4 or 8 for an index.
/// For an index, [`INDEX_FLAG`](Self::INDEX_FLAG) is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PayloadCode(u32);

impl PayloadCode {
    /// A bit that no payload size has set, because a payload has at most 16 bytes.
    const INDEX_FLAG: u32 = 32;

    fn from_payload_out<M: Memory>(payload: &PayloadOut<'_, '_, M>) -> Self {
        Self(match payload {
            PayloadOut::None => 0,
            PayloadOut::Values { width, .. } => *width as u32,
            PayloadOut::Index(IndexOut::U32(_) | IndexOut::I32(_)) => Self::INDEX_FLAG + 4,
            PayloadOut::Index(IndexOut::I64(_)) => Self::INDEX_FLAG + 8,
        })
    }

    /// Returns the size of one payload in bytes.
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

/// Encodes an enum's `value` as its position in `variants`, which must contain it.
fn encode_variant<T: PartialEq>(variants: &[T], value: &T) -> u32 {
    variants.iter().position(|variant| variant == value).unwrap_or(variants.len()) as u32
}

/// Decodes a contract from three base-3 digits, which are its determinism, tie-break and ordering.
fn decode_contract(code: u32) -> Option<Contract> {
    let code = code as usize;
    Some(Contract {
        determinism: *Determinism::ALL.get(code / 9)?,
        tie_break: *TieBreak::ALL.get(code / 3 % 3)?,
        ordering: *OutputOrdering::ALL.get(code % 3)?,
    })
}

/// Validates an argument with `check`, and returns its value. The argument must be a single scalar that the
/// host knows. `check` receives the segment (here `None`), the value, and its lower and upper bounds.
fn checked_immediate<M: Memory>(
    argument: ArgumentName,
    lowered: &LoweredArg<'_, M>,
    check: fn(Option<usize>, i128, i128, i128) -> Result<usize, Error>,
) -> Result<u32, Error> {
    match lowered.source {
        // `check` enforces the declared bounds, so the cast is lossless for any valid request. The engine
        // rejects bounds above 2^31 − 1.
        ArgSource::Immediate(value) => Ok(check(None, value, lowered.lo, lowered.hi)? as u32),
        _ => Err(ShardError::NotOneNumber { argument }.into()),
    }
}

impl ShardTerms {
    /// Encodes the terms of a call, and rejects options that sharded calls do not support. The buffers of the
    /// call are not checked.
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
            nan_order,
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
        // Three base-3 digits, which `decode_contract` takes apart.
        let contract = encode_variant(&Determinism::ALL, &determinism) * 9
            + encode_variant(&TieBreak::ALL, &tie_break) * 3
            + encode_variant(&OutputOrdering::ALL, &ordering);
        // A width of 1 checks only the general limit of 2^31 − 1 segments.
        let cluster_width = 1;
        // The order is that of `TERM_DESCRIPTORS`. The getters below depend on it too.
        Ok(Self([
            encode_variant(&KeyType::ALL, &K::TYPE),
            encode_variant(&Direction::ALL, &call.direction),
            contract,
            PayloadCode::from_payload_out(&call.payload).0,
            checked_segment_count(*count, cluster_width)? as u32,
            checked_immediate(ArgumentName::K, &call.k, checked_k)?,
            encode_variant(&NanOrder::ALL, nan_order),
            checked_immediate(ArgumentName::SegmentSize, size, checked_segment_size)?,
        ]))
    }

    /// Returns the requested contract. Terms always come from [`from_call`](Self::from_call), so decoding
    /// cannot fail.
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

    /// Returns the number of keys that this rank holds of each segment.
    pub(super) const fn shard_length(&self) -> usize {
        self.0[7] as usize
    }

    /// Compares the first `count` terms. If one differs, returns the first such term, its value in `other`
    /// and its value in `self`. Both values are formatted for an error message.
    fn first_difference(&self, other: &Self, count: usize) -> Option<(ShardTerm, String, String)> {
        let pairs = TERM_DESCRIPTORS.iter().zip(other.0.iter().zip(&self.0)).take(count);
        let mut differences = pairs.filter(|(_, (theirs, ours))| theirs != ours);
        differences.next().map(|((term, format), (&theirs, &ours))| (*term, format(theirs), format(ours)))
    }

    /// Returns an error unless these terms equal the `agreed` ones.
    pub(super) fn check_matches(&self, agreed: &Self) -> Result<(), Error> {
        match self.first_difference(agreed, TERM_COUNT) {
            None => Ok(()),
            Some((term, agreed, given)) => Err(ShardError::NotAgreed { term, agreed, given }.into()),
        }
    }
}

/// Exchanges the terms of all ranks. Returns each rank's terms, and the
/// [bandwidth-delay product](Communicator::bandwidth_delay) of rank 0.
///
/// A rank whose `local_terms` are an error still takes part. So if any rank has an invalid or different
/// request, every rank returns an error.
pub(super) fn exchange_terms(
    communicator: &impl Communicator,
    Place { rank, ranks }: Place,
    local_terms: Result<ShardTerms, Error>,
) -> Result<(Vec<ShardTerms>, usize), Error> {
    // Each rank has a slot that holds a validity flag and then its terms. One last word follows the slots,
    // for the bandwidth-delay product. A rank leaves the other slots at 0, so the sum gathers all slots.
    const WORDS_PER_RANK: usize = 1 + TERM_COUNT;
    let mut words = vec![0; ranks * WORDS_PER_RANK + 1];
    if let (Ok(terms), Some(slot)) = (&local_terms, words.as_chunks_mut::<WORDS_PER_RANK>().0.get_mut(rank)) {
        slot[0] = 1;
        slot[1..].copy_from_slice(&terms.0);
    }
    if rank == 0 {
        words[ranks * WORDS_PER_RANK] = u32::try_from(communicator.bandwidth_delay()).unwrap_or(u32::MAX);
    }
    communicator.all_reduce_sum(&mut words)?;
    let local_terms = local_terms?;
    let bandwidth_delay = words[ranks * WORDS_PER_RANK] as usize;
    let all_terms = words.as_chunks::<WORDS_PER_RANK>().0.iter().enumerate().map(|(rank, slot)| {
        let mut terms = ShardTerms([0; TERM_COUNT]);
        terms.0.copy_from_slice(&slot[1..]);
        if slot[0] != 1 {
            return Err(ShardError::Refused { rank }.into());
        }
        // Compare all terms except the last, which is the shard length.
        match local_terms.first_difference(&terms, TERM_COUNT - 1) {
            None => Ok(terms),
            Some((term, theirs, ours)) => Err(ShardError::Disagreement { rank, term, theirs, ours }.into()),
        }
    });
    Ok((all_terms.collect::<Result<_, Error>>()?, bandwidth_delay))
}

/// Exchanges a flag that says whether each rank's `local_result` is an error, so that all ranks fail if one
/// does. A rank that has failed returns its own error, and the other ranks return one that names the lowest
/// failed rank.
pub(super) fn check_all_ranks_ready<T>(
    communicator: &impl Communicator,
    Place { rank, ranks }: Place,
    local_result: Result<T, Error>,
) -> Result<T, Error> {
    let mut failure_flags = vec![0; ranks];
    if let (Err(_), Some(flag)) = (&local_result, failure_flags.get_mut(rank)) {
        *flag = 1;
    }
    communicator.all_reduce_sum(&mut failure_flags)?;
    let value = local_result?;
    match failure_flags.iter().position(|&flag| flag != 0) {
        None => Ok(value),
        Some(rank) => Err(ShardError::Refused { rank }.into()),
    }
}
