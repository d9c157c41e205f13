//! Inputs from public bug reports, which broke other implementations. A test's name begins with the id of its
//! case, here and among the GPU tests: `git grep sf1_ tests` finds those of SF1.
//!
//! Each asserts the answer that its comment states and, through the matrix, what holds for every request: how
//! many items are written, canaries, indices distinct and in range, keys bit-equal, values at their index,
//! the exact multiset, the exact set where a tie rule is given, the order that was asked for, inputs
//! unchanged.
//!
//! The times of PF2 and PF4 are in `benches`. These further cases have no test here; most need a GPU, the
//! planner, the compiler or CI:
//!
//! | id | input | right |
//! | --- | --- | --- |
//! | SZ1 | `k` negative, 0 or above the length; empty or no segments | min(`k`, length) items and nothing else; a negative `k` is an error |
//! | AL4 | an output that overlaps its input | safe code does not compile |
//! | DT1 | the least and the largest value, −1, 0 and 1 of every key type | the same on every engine |
//! | VL5 | empty and short segments among long ones, on clusters | no barrier waits for thread blocks without keys; the answers as if each were alone |
//! | LA1 | buffers on a GPU other than the current one | the work runs where the buffers are |
//! | LA2 | calls on several streams at once | each call gets the answer that it would get alone |
//! | LA4 | a cluster width that the driver does not launch | a smaller width, and the same answer |
//! | LA5 | thread blocks that wait for each other, while the GPU has no room for all | the launch waits or fails, but does not hang |
//! | LA6 | GPUs with less shared memory | every planned launch fits |
//! | LA8 | a request that needs no workspace, repeated | the output is written every time |
//! | LA10 | keys that are overwritten during the call | any items, but no access outside the buffers, and the call ends |
//! | RA1 | many launches with barriers between thread blocks | all of them end |
//! | RA2 | a histogram that one thread block writes and others read | they read it complete |
//! | BP1 | the published package files alone, on stable Rust | they build |

mod limits;
mod shapes;
mod special;
mod ties;

use cluster_topk::NanOrder;
use cluster_topk_tests::generators::{Distribution, keys, normal, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{
    Direction, Form, IndexType, Int, Options, Order, Pair, Request, Requirement, Written,
};
use cluster_topk_tests::runner::cpu::CpuRunner;

const DIRECTIONS: [Direction; 2] = [Direction::Largest, Direction::Smallest];
const BY_SIGN: NanOrder = NanOrder::BySignAndPayload;
const LARGEST: Direction = Direction::Largest;
const SMALLEST: Direction = Direction::Smallest;
const SMALLER: Requirement = Requirement::DEFAULT;
const LARGER: Requirement = Requirement::of(Pair::Larger, Order::StableSorted);

/// The selected items of one segment, checked.
#[track_caller]
fn selected<K: TestKey>(keys: &[K], k: usize, direction: Direction, requirement: Requirement) -> Vec<usize> {
    selected_with(NanOrder::Largest, keys, k, direction, requirement)
}

/// The same with this order of NaNs.
#[track_caller]
fn selected_with<K: TestKey>(
    nans: NanOrder,
    keys: &[K],
    k: usize,
    direction: Direction,
    requirement: Requirement,
) -> Vec<usize> {
    let request =
        Request { direction, requirement, options: Options { nans, ..Options::NONE }, ..Request::single(k) };
    run(&CpuRunner::default(), &request, keys).selected.remove(0)
}

/// Every requirement and output, alone and in the middle of 200 other segments, twice.
#[track_caller]
fn everywhere<K: TestKey>(row: &[K], ks: &[usize]) {
    let mut batch = keys::<K>(&mut rng(row.len() as u64), Distribution::Boundary, 100 * 7);
    let others = batch.clone();
    batch.extend(row);
    batch.extend(others);
    let ends = (0..=100).map(|i| 7 * i).chain((0..=100).map(|i| 700 + row.len() + 7 * i));
    let offsets: Vec<i128> = ends.map(|end| end as i128).collect();
    let ragged = Form::Ragged { offsets, int: Int::I64, max_length: None };
    let kinds = [
        Written::Keys,
        Written::Pairs(8),
        Written::Indices(IndexType::U32),
        Written::KeysAndIndices(IndexType::I64),
    ];
    for (seed, requirement) in
        [1, 2].into_iter().flat_map(|seed| Requirement::spellings().map(move |r| (seed, r)))
    {
        if requirement.pair.is_none() || requirement.order.is_none() {
            continue;
        }
        for direction in DIRECTIONS {
            for written in kinds {
                for &k in ks {
                    let options = Options::with_some_nans(seed);
                    let alone =
                        Request { seed, requirement, direction, written, options, ..Request::single(k) };
                    run(&CpuRunner::default(), &alone, row);
                    let among =
                        Request { form: ragged.clone(), output_pitch: Some(k.min(batch.len())), ..alone };
                    run(&CpuRunner::default(), &among, &batch);
                }
            }
        }
    }
}

/// Both directions and tie rules, sorted and not; for segments that take the oracle a while.
#[track_caller]
fn both_ways<K: TestKey>(row: &[K], ks: &[usize]) {
    for direction in DIRECTIONS {
        for &k in ks {
            for requirement in [SMALLER, LARGER, Requirement::of(Pair::NotGuaranteed, Order::Unsorted)] {
                selected(row, k, direction, requirement);
            }
            if K::FLOAT {
                selected_with(BY_SIGN, row, k, direction, SMALLER);
            }
        }
    }
}
