//! Numbers in device memory that are wrong: the answer may be wrong for their segments, but no access leaves a buffer.

use crate::agents::{Agent, agents, configure};
use crate::params::{Prepared, prepare};
use crate::subwarp;
use cluster_topk::Key as _;
use cluster_topk_abi::params::{ScalarType, SegmentForm};
use cluster_topk_emulate::{Schedule, Use, launch};
use cluster_topk_tests::generators::{Distribution, keys, pick, rng};
use cluster_topk_tests::layout::Layout;
use cluster_topk_tests::request::{Bound, Form, IndexType, Int, Number, Request, Requirement, Written};
use cluster_topk_tests::runner::{Inputs, Outputs, values_for};
use rand::RngExt;
use rand::rngs::StdRng;

const SEGMENTS: usize = 5;
const LONGEST: i64 = 40;

/// Anything: small, near the limits, or all bits.
fn junk(rng: &mut StdRng) -> i64 {
    match rng.random_range(0..4) {
        0 => rng.random_range(-3..LONGEST + 3),
        1 => pick(rng, &[i64::MIN, -1, 0, i64::from(i32::MAX), 1 << 32, i64::MAX]),
        2 => rng.random_range(0..4 * LONGEST),
        _ => rng.random(),
    }
}

#[test]
fn wrong_sizes_offsets_and_ks() {
    let small = agents(f32::TYPE.width(), LONGEST as usize).filter(|agent| agent.threads <= 128);
    wrong_numbers(&small.collect::<Vec<_>>(), 12, &[1, 1, 3]);
}

#[test]
fn wrong_numbers_for_subwarps() {
    wrong_numbers(&subwarp::agents::<f32>().collect::<Vec<_>>(), 8, &[1]);
}

fn wrong_numbers(agents: &[&Agent], max_k: usize, strides: &[usize]) {
    for seed in 0..150 {
        let rng = &mut rng(seed);
        let ks = (0..SEGMENTS).map(|_| junk(rng).into()).collect();
        let sizes = (0..SEGMENTS).map(|_| junk(rng).into()).collect();
        let offsets = || (0..=SEGMENTS as i128).map(|i| i * 30);
        let form = match rng.random_range(0..3) {
            0 => Form::Ragged { offsets: offsets().collect(), int: Int::I64, max_length: Some(LONGEST) },
            1 => Form::Windows {
                begins: offsets().take(SEGMENTS).collect(),
                ends: offsets().skip(1).collect(),
                int: Int::I64,
                max_length: Some(LONGEST),
            },
            _ => {
                let size = Number::Sequence(sizes, Int::I64, Bound::Runtime(rng.random_range(0..5), LONGEST));
                Form::Rows { count: SEGMENTS, size, pitch: Some(pick(rng, &[0, 7, 40, 1000])) }
            }
        };
        let request = Request {
            seed,
            form,
            stride: pick(rng, strides),
            k: Number::Sequence(ks, Int::I64, Bound::Runtime(0, max_k as i64)),
            output_pitch: Some(max_k + rng.random_range(0..3)),
            written: pick(rng, &[Written::Pairs(3), Written::KeysAndIndices(IndexType::I64)]),
            fill: rng.random(),
            requirement: pick(rng, &Requirement::meanings().collect::<Vec<_>>()),
            ..Request::single(0)
        };
        let keys: Vec<f32> = keys(rng, Distribution::Bits, 150 * request.stride);
        let elements =
            Layout::of(&Request { k: Number::plain(max_k), ..request.clone() }, keys.len()).elements;
        let out = Outputs::canaries(&request, elements);
        let values = values_for(&request, keys.len());
        let [junk, more_junk]: [Vec<u8>; 2] =
            core::array::from_fn(|_| (0..=SEGMENTS).flat_map(|_| junk(rng).to_le_bytes()).collect());
        for agent in agents {
            let Prepared { mut params, mut memory, .. } =
                prepare(&request, Inputs { keys: &keys, values: &values }, &out);
            if params.segment_form != SegmentForm::Strided {
                let offsets = memory.add("wrong offsets", Use::Input, &junk);
                (params.offsets.address, params.offsets.scalar) = (memory.address(offsets), ScalarType::I64);
            }
            if params.segment_form == SegmentForm::Windows {
                let ends = memory.add("wrong ends", Use::Input, &more_junk);
                (params.size.address, params.size.scalar) = (memory.address(ends), ScalarType::I64);
            }
            let shape = configure(agent, &mut params, max_k as u32);
            let kernel = agent.run;
            // SAFETY: the launch has the agent's shape, and the parameters describe buffers that live as long.
            let done = launch(&mut memory, shape, Schedule::nth(seed), move || unsafe { kernel(&params) });
            if let Err(fault) = done {
                panic!("{}: {fault}\n  {request:?}", agent.name);
            }
        }
    }
}
