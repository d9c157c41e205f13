//! Samples the keys of a streamed row, so that a [bound](super::bound) can be estimated.
//!
//! All blocks of a row take the same sample, so they arrive at the same bound without communicating. A thread
//! loads four keys in each *round*. It keeps only four of all these keys, its *columns*: the best first key
//! of any round, the best second key, and so on. Dropping the other keys can only loosen the bound.
//!
//! The sample affects only the running time and never the result, because the number of candidates reveals a
//! bad bound.

use super::super::sample_runs::{KEYS_PER_RUN, ROUNDS_IN_FLIGHT, hash_to_range, load_four_keys};
use super::buckets::tie_break_value;
use super::fill::{AlignedVectors, load_key};
use super::{GeneralRow, thread_index};
use crate::arch::{Vec16, begin_stage, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::key_bits_in_vector;
use cluster_topk_abi::hash_u32;
use core::array::from_fn;

/// A thread's part of the sample. A thread loads four keys per round, and keeps the smallest value that it
/// has seen in each of the four positions, or *columns*.
#[derive(Clone, Copy)]
pub(super) struct GeneralSampleColumns {
    pub(super) values: [u32; 4],
    /// Has a bit for each column that holds a value. An empty column cannot be marked by a special value,
    /// because any `u32` is a valid ordered key.
    pub(super) valid_mask: u32,
}

impl GeneralSampleColumns {
    const EMPTY: Self = Self { values: [u32::MAX; 4], valid_mask: 0 };
}

/// Returns the position of the sample's key `sample_index`, counted from the row's first aligned vector. The
/// sample consists of *runs* of adjacent keys, and a hash chooses one out of every `step` runs.
#[inline(always)]
fn sampled_key_position(sample_index: u32, step: u32) -> u32 {
    let run = sample_index / KEYS_PER_RUN;
    (run * step + hash_to_range(hash_u32(!run), step)) * KEYS_PER_RUN + sample_index % KEYS_PER_RUN
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Samples one out of every `step` keys, as ordered keys.
    ///
    /// `start_stream` starts the copies that [stream](super::stream) the row. It is called just after the
    /// sample's first loads have been issued, so that these do not queue behind the copies.
    #[inline(always)]
    pub(super) fn take_sample(
        &self,
        step: u32,
        attempt: u32,
        start_stream: impl FnMut(),
    ) -> GeneralSampleColumns {
        begin_stage!("sample");
        // `has_dense_vectors` means that the keys are contiguous, and that none can be absent.
        if attempt == 0 && self.has_dense_vectors() {
            self.sample_by_vectors(step, start_stream)
        } else {
            self.sample_key_by_key(step, attempt, |ordered, _| ordered, start_stream)
        }
    }

    /// Takes the sample of this `attempt` again, but with each key replaced by its [`tie_break_value`] for
    /// `tied_key`. This lets the search for the bound continue among sampled keys that all equal `tied_key`.
    #[inline(always)]
    pub(super) fn sample_ties(&self, step: u32, attempt: u32, tied_key: u32) -> GeneralSampleColumns {
        let preference = self.preference();
        // The sample's key `i` is treated as if its index were `i * step`, which only approximates its real
        // index.
        let index = |sample_index: u32| sample_index.wrapping_mul(step).min(preference.max_value());
        let value = |ordered, sample_index| {
            tie_break_value(tied_key, ordered, preference.for_index(index(sample_index)))
        };
        self.sample_key_by_key(step, attempt, value, || ())
    }

    /// Takes the sample with one vector load per round. This works only for the first attempt, and only if
    /// the row has aligned vectors and no key can be masked or skipped.
    #[inline(always)]
    fn sample_by_vectors(&self, step: u32, mut start_stream: impl FnMut()) -> GeneralSampleColumns {
        let vectors = self.vectors();
        let order = &self.params.order;
        let end = vectors.count * AlignedVectors::<K>::KEYS_PER_VECTOR;
        let has_keys = |round: u32| round * 4 * THREADS * step < end;
        let mut columns = GeneralSampleColumns::EMPTY;
        let mut first_round = 0;
        loop {
            // The four keys of each round, and the position of the first of them. A round without keys has a
            // position of at least `end`.
            let rounds: [_; ROUNDS_IN_FLIGHT] = from_fn(|i| {
                let round = first_round + i as u32;
                if i > 0 && !has_keys(round) {
                    return (Vec16([0; 4]), end);
                }
                let position = sampled_key_position(4 * (round * THREADS + thread_index()), step);
                (load_four_keys::<K>(vectors.keys(), position, end), position)
            });
            if first_round == 0 {
                start_stream();
                // Later rounds are further along the row, so a thread without keys in round 0 has none at
                // all.
                columns.valid_mask = if rounds[0].1 < end { 0b1111 } else { 0 };
            }
            for &(keys, position) in &rounds {
                if position < end {
                    let ordered = |column| order.ordered_key(key_bits_in_vector::<K>(keys, column));
                    columns.values = from_fn(|column| columns.values[column].min(ordered(column)));
                }
            }
            // `opaque` keeps the compiler from unrolling the loop.
            first_round = opaque(first_round + ROUNDS_IN_FLIGHT as u32);
            if !has_keys(first_round) {
                return columns;
            }
        }
    }

    /// Takes the sample with a separate load for each key, which works for any row and any attempt.
    /// `value_of(ordered_key, sample_index)` returns the value that represents a key in the sample.
    #[inline(always)]
    fn sample_key_by_key(
        &self,
        step: u32,
        attempt: u32,
        value_of: impl Fn(u32, u32) -> u32,
        mut after_first_loads: impl FnMut(),
    ) -> GeneralSampleColumns {
        let window = self.window();
        let vectors = self.vectors();
        let order = &self.params.order;
        // Adjacent keys may be correlated, so later attempts sample single keys instead of runs. The
        // attempt's number goes into the two highest bits of the hash's input, so each attempt chooses
        // different keys.
        let takes_runs = attempt == 0 && vectors.count > 0;
        let end = if takes_runs {
            vectors.head_len + vectors.count * AlignedVectors::<K>::KEYS_PER_VECTOR
        } else {
            window.len()
        };
        let mut columns = GeneralSampleColumns::EMPTY;
        let mut round = 0;
        loop {
            let first = 4 * (round * THREADS + thread_index());
            let indices: [u32; 4] = if takes_runs {
                let position = vectors.head_len + sampled_key_position(first, step);
                from_fn(|i| position + i as u32)
            } else {
                let single_key_index = |sample_index: u32| {
                    sample_index * step + hash_to_range(hash_u32(sample_index ^ attempt << 30), step)
                };
                from_fn(|i| single_key_index(first + i as u32))
            };
            let keys = indices.map(|index| load_key(&window, index.min(end - 1)));
            if round == 0 {
                after_first_loads();
            }
            let mask_where = |predicate: &dyn Fn(usize) -> bool| {
                (0..4).fold(0, |bits, i| bits | u32::from(predicate(i)) << i)
            };
            let mut valid_mask = mask_where(&|i| (indices[i] < end) & !order.is_skipped(keys[i]));
            if window.mask.is_present {
                valid_mask &= mask_where(&|i| window.mask.allows(indices[i].min(end - 1)));
            }
            columns.values = from_fn(|i| {
                let value = value_of(order.ordered_key(keys[i]), first + i as u32);
                columns.values[i].min(if valid_mask >> i & 1 != 0 { value } else { u32::MAX })
            });
            columns.valid_mask |= valid_mask;
            round = opaque(round + 1);
            if round * 4 * THREADS * step >= end {
                return columns;
            }
        }
    }
}
