//! The stages alone, by every kind of group: the same items from each.

use crate::cluster::PAIRS;
use crate::grid::cooperative;
use crate::params::prepare;
use crate::runner::run_prepared;
use crate::some;
use cluster_topk::Error;
use cluster_topk_abi::policy::{GridMemory, GridWorkspace};
use cluster_topk_emulate::{Launch, Schedule, Use};
use cluster_topk_test_kernels::stages::{POLICY, by_block, by_cluster, by_grid};
use cluster_topk_tests::generators::{Distribution, keys, pick, rng};
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, IndexType, Order, Request, Requirement, Written};
use cluster_topk_tests::runner::{Inputs, Outputs, Runner};
use rand::RngExt;

/// Who works on the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    Block,
    Cluster,
    Grid,
}

struct Stages {
    by: By,
    blocks: u32,
    schedule: Schedule,
}

impl Runner for Stages {
    /// # Panics
    ///
    /// When the launch ends in a fault.
    fn run<K: TestKey>(
        &self,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<(), Error> {
        let Self { by, blocks, schedule } = *self;
        let mut prepared = prepare(request, inputs, out);
        let zeros = vec![0; 4 * GridWorkspace::exchange_words(POLICY.buckets) as usize];
        let exchange = prepared.memory.add("exchange", Use::Scratch, &zeros);
        (prepared.params.launch.stages, prepared.params.values_in) =
            (blocks, prepared.memory.address(exchange));
        let shape = Launch {
            blocks,
            threads: POLICY.threads,
            cluster_width: if by == By::Cluster { blocks } else { 1 },
            shared_bytes: GridMemory::of(POLICY, size_of::<K>().max(4) as u32, 0, 0).bytes,
        };
        let kernels = match by {
            By::Block => [by_block::<u8>, by_block::<u16>, by_block::<u32>, by_block::<u64>],
            By::Cluster => [by_cluster::<u8>, by_cluster::<u16>, by_cluster::<u32>, by_cluster::<u64>],
            By::Grid => [by_grid::<u8>, by_grid::<u16>, by_grid::<u32>, by_grid::<u64>],
        };
        let kernel = kernels[size_of::<K>().trailing_zeros() as usize];
        match run_prepared(kernel, shape, prepared, cooperative(schedule), request, inputs, out) {
            Ok(_) => Ok(()),
            Err(fault) => panic!("{by:?} of {blocks}: {fault}\n  {request:?}"),
        }
    }
}

fn both<K: TestKey>(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let rng = &mut rng(seed);
        let len = rng.random_range(1..1500);
        let keys: Vec<K> = keys(rng, Distribution::ALL[seed as usize % Distribution::ALL.len()], len);
        let request = Request {
            requirement: Requirement::of(PAIRS[seed as usize % 5], Order::Unsorted),
            direction: pick(rng, &[Direction::Largest, Direction::Smallest]),
            // The exchange takes the place of the values.
            written: Written::KeysAndIndices(IndexType::U32),
            seed,
            ..Request::single(rng.random_range(1..=len))
        };
        let sets = [By::Cluster, By::Grid, By::Block].map(|by| {
            let stages = Stages {
                by,
                blocks: if by == By::Block { 1 } else { pick(rng, &[1, 2, 3, 8]) },
                schedule: Schedule::nth(seed),
            };
            let mut selected = harness::run(&stages, &request, &keys).selected.remove(0);
            selected.sort_unstable();
            selected
        });
        assert_eq!([&sets[1], &sets[2]], [&sets[0]; 2], "seed {seed}");
    }
}

#[test]
fn every_group_selects_the_same_items() {
    both::<u8>(0..some(40));
    both::<half::f16>(0..some(40));
    both::<f32>(0..some(80));
    both::<i64>(0..some(40));
}

/// The last bucket holds the worst key there can be, and either nothing else, or also the k-th key.
#[test]
fn a_plateau_in_the_last_bucket() {
    for (above, k) in [(0, 50), (1, 50), (1, 500)] {
        let key = |index: u32| if index % 201 == 7 { 1 << 30 } else { above * u32::from(index % 5 == 3) };
        let requirement = Requirement::of(PAIRS[3], Order::Unsorted);
        let request =
            Request { requirement, written: Written::KeysAndIndices(IndexType::U32), ..Request::single(k) };
        let stages = Stages { by: By::Block, blocks: 1, schedule: Schedule::nth(0) };
        harness::run(&stages, &request, &(0..1000).map(key).collect::<Vec<u32>>());
    }
}
