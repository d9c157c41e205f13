//! Inputs from public bug reports, which broke other implementations, for any [`Engine`].
//! `tests/cpu/cases` has the further cases, and explains their names.
//!
//! Each case asserts the answer that its comment states, and has [`run`] check every answer.

pub mod sizes;
pub mod special;
pub mod ties;

use crate::generators::{Distribution, keys, normal, rng};
use crate::harness::{Answer, run, run_unchecked};
use crate::key::TestKey;
use crate::request::{
    Direction, Form, IndexType, Int, Number, Options, Order, Pair, Request, Requirement, Written,
};
use crate::runner::Runner;
use cluster_topk::NanOrder;
use half::{bf16, f16};
use rand::RngExt;

/// Calls a macro with the module and the name of each case: `$long` for those that would hold up the CPU's
/// usual tests. Further words name the methods of the GPU's `Test` that state its size on the emulated driver.
#[macro_export]
macro_rules! each_case {
    ($usual:ident, $long:ident) => {
        $usual!(special, sf1_signed_zeros_tie, rehearsed);
        $long!(special, sf1_signed_zeros_among_others, rehearsed, lengthy);
        $usual!(special, sf2_fewer_finite_keys_than_k, rehearsed);
        $long!(special, fewer_other_keys_than_k_among_the_worst, rehearsed);
        $usual!(special, sf3_nans_of_negative_sign, rehearsed);
        $usual!(special, sf4_a_row_of_nan, rehearsed);
        $long!(special, sf5_rows_mostly_nan, rehearsed, lengthy);
        $usual!(special, sf8_halves_keep_their_order, rehearsed);
        $long!(special, sf8_every_16_bit_pattern_in_rows, rehearsed, lengthy);
        $usual!(special, sf10_nans_and_infinities_among_others, rehearsed);
        $long!(special, boundary_keys, rehearsed, lengthy);
        $usual!(special, dt1_extremes_of_every_type, rehearsed);
        $long!(special, dt1_special_values_of_every_type, rehearsed);
        $usual!(special, dt2_the_sign_bit, rehearsed);
        $usual!(ties, td1_which_of_the_equal_keys, rehearsed);
        $usual!(ties, td2_the_same_set_every_time, rehearsed);
        $long!(ties, td2_a_valid_answer_every_time, rehearsed);
        $usual!(ties, td4_alone_or_in_a_batch, rehearsed);
        $usual!(ties, td5_keys_values_and_indices_stay_together, rehearsed);
        $long!(ties, td5_in_longer_segments, rehearsed);
        $usual!(ties, ov1_more_candidates_than_a_buffer_holds, rehearsed);
        $long!(ties, ov1_crowded_buckets_of_short_segments, rehearsed);
        $usual!(ties, ov3_only_the_last_bits_differ, rehearsed);
        $usual!(ties, ov5_mostly_zeros, rehearsed);
        $usual!(ties, pf2_leading_bytes_equal, rehearsed);
        $usual!(sizes, sz1_none_all_and_more_than_all, rehearsed);
        $long!(sizes, sz2_either_side_of_powers_of_two, rehearsed);
        $usual!(sizes, sz4_wide_rows, rehearsed);
        $long!(sizes, many_segments, rehearsed);
        $usual!(sizes, al1_only_the_requested_slots, long);
        $usual!(sizes, al3_strides, rehearsed);
        $usual!(sizes, vl1_trivial_rows_between_real_ones, rehearsed);
        $usual!(sizes, vl3_negative_lengths);
    };
}

/// What the cases run on. An engine chooses how to vary a request, since a GPU's calls cost more, and differ
/// most by their backend. All answers are checked.
pub trait Engine {
    /// Makes a call as a user's is made.
    fn runner(&self) -> &impl Runner;

    /// Runs a request on every backend. Returns the answer of [`Self::runner`] under its own requirement.
    fn on_every_backend<K: TestKey>(&self, request: &Request, keys: &[K]) -> Answer<K>;

    /// Runs a request under some requirements and orders of NaNs, in place of its own.
    fn in_some_ways<K: TestKey>(&self, request: &Request, keys: &[K]);

    /// The same for so few keys that there is time for more ways.
    fn in_many_ways<K: TestKey>(&self, request: &Request, keys: &[K]) {
        self.in_some_ways(request, keys);
    }
}

/// Both directions.
pub const DIRECTIONS: [Direction; 2] = [LARGEST, SMALLEST];
const LARGEST: Direction = Direction::Largest;
const SMALLEST: Direction = Direction::Smallest;
const BY_SIGN: Options = Options { nans: NanOrder::BySignAndPayload, ..Options::NONE };
const SMALLER: Requirement = Requirement::DEFAULT;
const LARGER: Requirement = Requirement::of(Pair::Larger, Order::StableSorted);
const ANY: Requirement = Requirement::of(Pair::NotGuaranteed, Order::Unsorted);

/// Outputs of each kind.
const KINDS: [Written; 4] = [
    Written::Keys,
    Written::Pairs(8),
    Written::Indices(IndexType::U32),
    Written::KeysAndIndices(IndexType::I64),
];

/// Rows side by side.
const fn rows(count: usize, len: usize) -> Form {
    Form::Rows { count, size: Number::plain(len), pitch: None }
}

/// The offsets of segments of these lengths.
fn offsets_of(lens: &[usize]) -> Vec<i128> {
    let mut offsets = vec![0];
    for &len in lens {
        offsets.push(offsets[offsets.len() - 1] + len as i128);
    }
    offsets
}

fn of_bits<K: TestKey>(bits: &[u64]) -> Vec<K> {
    bits.iter().map(|&bits| K::from_bits64(bits)).collect()
}

/// The selected items of one segment, checked.
#[track_caller]
fn selected<K: TestKey>(
    engine: &impl Engine,
    keys: &[K],
    k: usize,
    direction: Direction,
    requirement: Requirement,
) -> Vec<usize> {
    run(engine.runner(), &Request { direction, requirement, ..Request::single(k) }, keys).selected.remove(0)
}

/// The same under the default requirement, with NaNs ordered by their sign.
#[track_caller]
fn selected_by_sign<K: TestKey>(
    engine: &impl Engine,
    keys: &[K],
    k: usize,
    direction: Direction,
) -> Vec<usize> {
    let request = Request { direction, options: BY_SIGN, ..Request::single(k) };
    engine.on_every_backend(&request, keys).selected.remove(0)
}

/// A short row in both directions with every kind of output, alone and in the middle of 200 others.
#[track_caller]
fn everywhere<K: TestKey>(engine: &impl Engine, row: &[K], ks: &[usize]) {
    let others = keys::<K>(&mut rng(row.len() as u64), Distribution::Boundary, 100 * 7);
    let batch = [&others, row, &others].concat();
    let offsets = offsets_of(&[&[7; 100][..], &[row.len()], &[7; 100]].concat());
    for (seed, written) in (0..).zip(KINDS) {
        for direction in DIRECTIONS {
            for &k in ks {
                let alone = Request { seed, direction, written, ..Request::single(k) };
                engine.in_many_ways(&alone, row);
                let among = |max_length| Request {
                    form: Form::Ragged { offsets: offsets.clone(), int: Int::I64, max_length },
                    output_pitch: Some(k),
                    ..alone.clone()
                };
                engine.in_many_ways(&among(None), &batch);
                // With the bound a GPU takes its kernels for short segments.
                engine.in_some_ways(&among(Some(row.len().max(7) as i64)), &batch);
            }
        }
    }
}

/// A row in both directions for each `k`.
#[track_caller]
fn both_ways<K: TestKey>(engine: &impl Engine, row: &[K], ks: &[usize]) {
    for direction in DIRECTIONS {
        for (seed, &k) in (0..).zip(ks) {
            engine.in_some_ways(&Request { seed, direction, ..Request::single(k) }, row);
        }
    }
}
