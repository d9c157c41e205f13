//! Inputs from public bug reports against other implementations. Each case can run on any [`Engine`].
//! `tests/tests/cpu/cases` explains the names of the cases, and has those that only the CPU engine runs.
//!
//! Each case asserts the result that its comment states. In addition, [`run`] compares every result with the
//! oracle.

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

/// Invokes a macro for each case, with the case's module and name as arguments. The macro is `$long` for the
/// cases that are too slow for `cargo test` on the CPU engine, and `$usual` for the others.
///
/// Any further arguments are methods of the GPU tests' `Test`, which give the case's size on the emulated
/// driver.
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

/// An engine that the cases run on. Each engine chooses how to vary a request, because GPU calls take longer
/// than CPU calls, and depend mostly on the backend. Every result is checked against the oracle.
pub trait Engine {
    /// Returns the runner that makes calls as a user would, with nothing forced.
    fn runner(&self) -> &impl Runner;

    /// Runs a request on every backend. Returns the result of [`Self::runner`] under the request's own
    /// requirement.
    fn on_every_backend<K: TestKey>(&self, request: &Request, keys: &[K]) -> Answer<K>;

    /// Runs a request under a few requirements and NaN orders, which replace the request's own.
    fn in_some_ways<K: TestKey>(&self, request: &Request, keys: &[K]);

    /// Like [`Self::in_some_ways`], but for small inputs, for which there is time to try more combinations.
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

/// One example of each kind of output.
const KINDS: [Written; 4] = [
    Written::Keys,
    Written::Pairs(8),
    Written::Indices(IndexType::U32),
    Written::KeysAndIndices(IndexType::I64),
];

/// Returns the form of `count` contiguous rows of `len` keys.
const fn rows(count: usize, len: usize) -> Form {
    Form::Rows { count, size: Number::plain(len), pitch: None }
}

/// Returns the offsets of consecutive segments with the lengths `lens`.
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

/// Selects from a single segment, checks the result, and returns the selected indices in output order.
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

/// Like [`selected`], but on every backend, under the default requirement, and with NaNs ordered by their
/// sign.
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

/// Checks a short row in both directions and with every kind of output, both alone and in the middle of 200
/// other segments.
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

/// Checks a row in both directions, for each `k` in `ks`.
#[track_caller]
fn both_ways<K: TestKey>(engine: &impl Engine, row: &[K], ks: &[usize]) {
    for direction in DIRECTIONS {
        for (seed, &k) in (0..).zip(ks) {
            engine.in_some_ways(&Request { seed, direction, ..Request::single(k) }, row);
        }
    }
}
