//! The sample of a streamed row.
//!
//! All blocks of a row take the same sample, so they get the same bound without an exchange. A thread loads
//! four keys in each *round*, and keeps the best of each of its four *columns*. That can only loosen the
//! bound. Nothing but the time depends on the sample: the filter's counts show a bad one.

use super::super::sample_runs::{KEYS_PER_RUN, ROUNDS_IN_FLIGHT, hash_to_range, load_four_keys};
use super::buckets::tie_break_value;
use super::fill::{AlignedVectors, load_key};
use super::{GeneralRow, thread_index};
use crate::arch::{Vec16, begin_stage, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::key_bits_in_vector;
use cluster_topk_abi::hash_u32;
use core::array::from_fn;

/// The least value in each column of a thread.
#[derive(Clone, Copy)]
pub(super) struct GeneralSampleColumns {
    pub(super) values: [u32; 4],
    /// A bit for each column that has any. Every word is some key's value, so none can stand for that.
    pub(super) valid_mask: u32,
}

impl GeneralSampleColumns {
    const EMPTY: Self = Self { values: [u32::MAX; 4], valid_mask: 0 };
}

/// Where sampled key `number` lies among the keys of the row's vectors.
#[inline(always)]
fn sampled_key_position(number: u32, step: u32) -> u32 {
    let run = number / KEYS_PER_RUN;
    (run * step + hash_to_range(hash_u32(!run), step)) * KEYS_PER_RUN + number % KEYS_PER_RUN
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Samples one ordered key in `step`. Starts the stream behind the first loads, so that these are ahead
    /// of it in the memory's queues.
    #[inline(always)]
    pub(super) fn take_sample(
        &self,
        step: u32,
        attempt: u32,
        start_stream: impl FnMut(),
    ) -> GeneralSampleColumns {
        begin_stage!("sample");
        if attempt == 0 && self.has_dense_vectors() {
            self.sample_by_vectors(step, start_stream)
        } else {
            self.sample_key_by_key(step, attempt, |ordered, _| ordered, start_stream)
        }
    }

    /// The same sample again, with the values [among the ties](tie_break_value) with the ordered key `tied`.
    #[inline(always)]
    pub(super) fn sample_ties(&self, step: u32, attempt: u32, tied: u32) -> GeneralSampleColumns {
        let preference = self.preference();
        // A key counts as if it lay at the beginning of its step.
        let index = |number: u32| number.wrapping_mul(step).min(preference.max_value());
        let value = |ordered, number| tie_break_value(tied, ordered, preference.for_index(index(number)));
        self.sample_key_by_key(step, attempt, value, || ())
    }

    /// The first attempt, if no key is absent: a load for each round.
    #[inline(always)]
    fn sample_by_vectors(&self, step: u32, mut start_stream: impl FnMut()) -> GeneralSampleColumns {
        let vectors = self.vectors();
        let order = &self.params.order;
        let end = vectors.count * AlignedVectors::<K>::KEYS_PER_VECTOR;
        let has_keys = |round: u32| round * 4 * THREADS * step < end;
        let mut columns = GeneralSampleColumns::EMPTY;
        let mut first = 0;
        loop {
            let rounds: [_; ROUNDS_IN_FLIGHT] = from_fn(|nth| {
                let round = first + nth as u32;
                if nth > 0 && !has_keys(round) {
                    return (Vec16([0; 4]), end);
                }
                let at = sampled_key_position(4 * (round * THREADS + thread_index()), step);
                (load_four_keys::<K>(vectors.keys(), at, end), at)
            });
            if first == 0 {
                start_stream();
                // Later rounds lie further back.
                columns.valid_mask = if rounds[0].1 < end { 0b1111 } else { 0 };
            }
            for &(keys, at) in &rounds {
                if at < end {
                    let ordered = |column| order.ordered_key(key_bits_in_vector::<K>(keys, column));
                    columns.values = from_fn(|column| columns.values[column].min(ordered(column)));
                }
            }
            first = opaque(first + ROUNDS_IN_FLIGHT as u32);
            if !has_keys(first) {
                return columns;
            }
        }
    }

    /// Any attempt, key by key. `value_of` takes an ordered key and its number in the sample.
    #[inline(always)]
    fn sample_key_by_key(
        &self,
        step: u32,
        attempt: u32,
        value_of: impl Fn(u32, u32) -> u32,
        mut behind_first_loads: impl FnMut(),
    ) -> GeneralSampleColumns {
        let window = self.window();
        let vectors = self.vectors();
        let order = &self.params.order;
        // Adjacent keys may resemble each other, so later attempts sample single keys, and other ones each
        // time.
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
                let at = vectors.head_len + sampled_key_position(first, step);
                from_fn(|nth| at + nth as u32)
            } else {
                let single =
                    |number: u32| number * step + hash_to_range(hash_u32(number ^ attempt << 30), step);
                from_fn(|nth| single(first + nth as u32))
            };
            let keys = indices.map(|index| load_key(&window, index.min(end - 1)));
            if round == 0 {
                behind_first_loads();
            }
            let bits = |holds: &dyn Fn(usize) -> bool| {
                (0..4).fold(0, |bits, nth| bits | u32::from(holds(nth)) << nth)
            };
            let mut there = bits(&|nth| (indices[nth] < end) & !order.is_skipped(keys[nth]));
            if window.mask.is_present {
                there &= bits(&|nth| window.mask.allows(indices[nth].min(end - 1)));
            }
            columns.values = from_fn(|nth| {
                let value = value_of(order.ordered_key(keys[nth]), first + nth as u32);
                columns.values[nth].min(if there >> nth & 1 != 0 { value } else { u32::MAX })
            });
            columns.valid_mask |= there;
            round = opaque(round + 1);
            if round * 4 * THREADS * step >= end {
                return columns;
            }
        }
    }
}
