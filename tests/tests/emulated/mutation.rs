//! Takes each barrier, fence and scope of the agents out in turn: every removal must be noticed.
//!
//! Noticed is a fault of the launch or a wrong answer, within [`SEEDS`] seeds. What is not noticed is either not tested or not
//! needed; the agents have nothing of the kind.

use crate::agents::{AGENTS, Agent};
use crate::cluster::Family;
use crate::held_tile::largest_in_one_block;
use crate::runner::judge;
use crate::{
    bucket_sort, cluster, cluster_filter, cluster_tile, grid, grid_prefilter, grid_tile, group_order,
    ordered, pipeline, probe, runner, subwarp,
};
use cluster_topk_abi::policy::SegmentLines;
use cluster_topk_emulate::{Mutation, Options, Report, Schedule, Site};
use cluster_topk_tests::generators::{Distribution, keys, rng, short_segments};
use cluster_topk_tests::request::{Form, Number, Order, Pair, Request, Requirement};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Seeds within which every removal is noticed.
const SEEDS: u64 = 55;

const ANY: Requirement = Requirement::of(Pair::NotGuaranteed, Order::Unsorted);
const SORTED: [Requirement; 2] = [Requirement::DEFAULT, Requirement::of(Pair::Larger, Order::StableSorted)];

/// One segment that fills the tile more or less; what the launch did, or that something is wrong.
fn one<K: cluster_topk_tests::key::TestKey>(
    agent: &Agent,
    requirement: Requirement,
    seed: u64,
    mutation: Option<Mutation>,
) -> Result<Report, String> {
    let rng = &mut rng(seed);
    let len = agent.capacity as usize - seed as usize % 7;
    let keys: Vec<K> = if seed % 10 == 5 {
        // Only every other warp has ties.
        (0..len as u64).map(|index| K::from_bits64(index / 32 % 2)).collect()
    } else {
        keys(rng, Distribution::ALL[seed as usize % Distribution::ALL.len()], len)
    };
    let k = [1, len / 8 + 1, len / 20 + 1, len / 3 + 1, len - 1][seed as usize / 3 % 5];
    let request = Request { requirement, seed, ..Request::single(k) };
    let options = Options { mutation, ..Schedule::nth(seed).into() };
    judge(&request, &keys, |inputs, out| runner::run(agent, options, &request, inputs, out))
}

/// Mutates every site that `run` reports; how many there are, and those that go unnoticed.
fn survivors(run: impl Fn(u64, Option<Mutation>) -> Result<Report, String>) -> (usize, Vec<Mutation>) {
    let (mut sites, mut scoped) = (BTreeSet::<Site>::new(), BTreeSet::<Site>::new());
    for seed in 0..SEEDS {
        let report = run(seed, None).unwrap_or_else(|fault| panic!("unmutated: {fault}"));
        sites.extend(report.sites);
        scoped.extend(report.scoped);
    }
    let mutations = sites.into_iter().map(Mutation::Remove).chain(scoped.into_iter().map(Mutation::Weaken));
    let mutations: Vec<Mutation> = mutations.collect();
    let mut unnoticed = Vec::new();
    for &mutation in &mutations {
        match (0..SEEDS).find_map(|seed| run(seed, Some(mutation)).err().map(|fault| (seed, fault))) {
            Some((seed, fault)) => println!("{mutation:?}\n  seed {seed}: {fault}"),
            None => unnoticed.push(mutation),
        }
    }
    (mutations.len(), unnoticed)
}

/// [`survivors`] of the sites that are `wanted`.
fn survivors_among(
    wanted: impl Fn(&Site) -> bool,
    run: impl Fn(u64, Option<Mutation>) -> Result<Report, String>,
) -> (usize, Vec<Mutation>) {
    survivors(|seed, mutation| {
        let mut report = run(seed, mutation)?;
        report.sites.retain(&wanted);
        report.scoped.retain(&wanted);
        Ok(report)
    })
}

/// The vote by which a block finds a plateau. It rarely decides a result here: `stages` has keys for which it does.
fn is_vote_on_plateau(site: &Site) -> bool {
    site.at.file().ends_with("group/block.rs") && site.op.name() == "block::sync_all"
}

fn agent(name: &str) -> &'static Agent {
    AGENTS.iter().find(|agent| agent.name.contains(name)).expect("an agent of that name")
}

#[test]
fn subwarp_selection() {
    for agent in subwarp::agents::<f32>() {
        let (count, unnoticed) = survivors(|seed, mutation| {
            let case = short_segments::<f32>(seed, 5, agent.capacity as usize, 8);
            let options = Options { mutation, ..Schedule::nth(seed).into() };
            judge(&case.request, &case.keys, |inputs, out| {
                runner::run(agent, options, &case.request, inputs, out)
            })
        });
        assert_eq!(unnoticed, []);
        assert!(count >= 2, "{count} sites");
    }
}

#[test]
fn warp_selection() {
    let (count, unnoticed) =
        survivors(|seed, mutation| one::<u32>(agent("warp::run::<u32, 8, 4>"), ANY, seed, mutation));
    assert_eq!(unnoticed, []);
    assert!(count >= 2, "{count} sites");
    let (count, unnoticed) =
        survivors(|seed, mutation| one::<u64>(agent("warp::run::<u64, 4, 4>"), ANY, seed, mutation));
    assert_eq!(unnoticed, []);
    assert!(count >= 2, "{count} sites");
    for requirement in SORTED {
        let (count, unnoticed) = survivors(|seed, mutation| {
            one::<u32>(agent("warp::run::<u32, 8, 4>"), requirement, seed, mutation)
        });
        assert_eq!(unnoticed, []);
        assert!(count >= 3, "{count} sites");
    }
}

#[test]
fn block_selection() {
    let (count, unnoticed) =
        survivors(|seed, mutation| one::<u32>(agent("block::run::<u32, 4, 2, 64>"), ANY, seed, mutation));
    assert_eq!(unnoticed, []);
    assert!(count >= 6, "{count} sites");
    let (count, unnoticed) =
        survivors(|seed, mutation| one::<u64>(agent("block::run::<u64, 2, 1, 64>"), ANY, seed, mutation));
    assert_eq!(unnoticed, []);
    assert!(count >= 6, "{count} sites");
    for (requirement, sites) in SORTED.map(|sorted| (sorted, 10)).into_iter().chain([(ANY, 8)]) {
        let (count, unnoticed) = survivors(|seed, mutation| {
            one::<u32>(agent("block::run::<u32, 16, 2, 64>"), requirement, seed, mutation)
        });
        assert_eq!(unnoticed, []);
        assert!(count >= sites, "{count} sites");
    }
}

#[test]
fn block_selection_that_reads_ahead() {
    let run = |seed: u64, mutation| {
        let agent = &pipeline::AGENTS[3];
        let requirement = [ANY, SORTED[0], SORTED[1]][seed as usize % 3];
        let (request, keys) = pipeline::rows::<f32>(seed, agent, requirement);
        let schedule = Schedule::nth(seed);
        let runner = pipeline::Emulated { agent, blocks: 2, schedule };
        let options = Options { mutation, ..schedule.into() };
        judge(&request, &keys, |inputs, out| runner.launch(options, &request, inputs, out))
    };
    let (count, unnoticed) = survivors(run);
    assert_eq!(unnoticed, []);
    assert!(count >= 14, "{count} sites");
}

#[test]
fn the_probe_by_blocks_and_by_clusters() {
    for width in [None, Some(4)] {
        let run = |seed, mutation| {
            let options = Options { mutation, ..Schedule::nth(seed).into() };
            let checked = || probe::run(options, width, 256, seed);
            let report = catch_unwind(AssertUnwindSafe(checked)).map_err(|_| "a wrong key".to_owned())?;
            report.map_err(|fault| fault.to_string())
        };
        let (count, unnoticed) = survivors(run);
        assert_eq!(unnoticed, []);
        assert!(count >= if width.is_some() { 9 } else { 4 }, "{count} sites");
    }
}

/// One segment of a cluster of `width` blocks; what the launch did, or that something is wrong.
fn by_cluster<K: cluster_topk_tests::key::TestKey>(
    agent: &'static cluster::Agent,
    width: u32,
    order: Order,
    family: Family,
    len: usize,
    seed: u64,
    mutation: Option<Mutation>,
) -> Result<Report, String> {
    let rng = &mut rng(seed);
    let len = len - seed as usize % 7;
    let keys: Vec<K> = keys(rng, Distribution::ALL[seed as usize % Distribution::ALL.len()], len);
    let mut k = [1, len / 20, len / 3 + 1, len - 1][seed as usize % 4];
    if order != Order::Unsorted {
        // What the leader sorts; one item is in order by itself.
        k = (k + 1).min(agent.policy.order().capacity() as usize);
    }
    let pair = [Pair::Larger, Pair::Smaller, Pair::NotGuaranteed][seed as usize % 3];
    let request = Request { requirement: Requirement::of(pair, order), seed, ..Request::single(k) };
    let options = Options { mutation, ..Schedule::nth(seed).into() };
    let stages = [1, 3, 40][seed as usize % 3];
    let shape =
        cluster::Shape { width, stages, family, single_block_max_seg_size: 0, min_chunks_per_block: 1 };
    let emulated = cluster::Emulated { agent, shape, schedule: options.schedule };
    judge(&request, &keys, |inputs, out| emulated.launch(options, &request, inputs, out))
}

#[test]
fn cluster_selection() {
    // The widest histogram, so that few keys are settled without another pass, and a small one, which they are not; more equal keys than
    // all lists hold where a pass over all may follow another.
    for (agent, width, order, family, len, least) in [
        ("Wide", 4, Order::Unsorted, Family::Resident, 500, 20),
        ("TwoLines", 3, Order::Unsorted, Family::Resident, 500, 15),
        ("TwoLines", 3, Order::Unsorted, Family::Streaming, 500, 15),
        ("TwoLines", 3, Order::Unsorted, Family::LargeK, 500, 15),
        ("Wide", 4, Order::Unsorted, Family::LargeK, 2000, 15),
        ("Wide", 3, Order::StableSorted, Family::Resident, 500, 24),
        ("Wide", 3, Order::StableSorted, Family::Streaming, 500, 24),
    ] {
        let agent = cluster::agent(agent);
        let run = |seed, mutation| match seed % 2 {
            0 => by_cluster::<f32>(agent, width, order, family, len, seed, mutation),
            _ => by_cluster::<u64>(agent, width, order, family, len, seed, mutation),
        };
        let (count, unnoticed) = survivors(run);
        assert_eq!(unnoticed, [], "{} of width {width}, {order:?}, {family:?}", agent.name);
        assert!(count >= least, "{count} sites");
    }
}

/// Two segments of a group of blocks; what the launch did, or that something is wrong.
fn by_grid<K: cluster_topk_tests::key::TestKey>(
    agent: &'static grid::Agent,
    order: Order,
    seed: u64,
    mutation: Option<Mutation>,
) -> Result<Report, String> {
    let len = 1500 - seed as usize % 7;
    let keys: Vec<K> =
        keys(&mut rng(seed), Distribution::ALL[seed as usize / 2 % Distribution::ALL.len()], 2 * len);
    let mut k = [1, len / 20, len / 3 + 1, len - 1][seed as usize % 4];
    if order != Order::Unsorted {
        k = (k + 1).min(agent.policy.order().capacity() as usize);
    }
    let pair = [Pair::Larger, Pair::Smaller, Pair::NotGuaranteed][seed as usize % 3];
    let form = Form::Rows { count: 2, size: Number::plain(len), pitch: None };
    let request = Request { requirement: Requirement::of(pair, order), form, seed, ..Request::single(k) };
    let options = Options { mutation, ..grid::cooperative(Schedule::nth(seed)) };
    // A single block whose candidates overflow sorts items that its other warps have stored.
    let members = if seed % 24 == 6 { 1 } else { 3 };
    let shape = grid::Shape { members, candidates: [0, 100, 2000][seed as usize % 3] };
    let emulated = grid::Emulated { agent, shape, schedule: options.schedule };
    judge(&request, &keys, |inputs, out| emulated.launch(options, &request, inputs, out))
}

#[test]
fn grid_selection() {
    // Blocks of one warp, and of several, which need barriers more.
    let run = |seed, mutation| {
        let order = if seed % 8 < 4 { Order::Unsorted } else { Order::StableSorted };
        match seed % 4 {
            0 => by_grid::<f32>(&grid::AGENTS[0], order, seed, mutation),
            1 => by_grid::<u64>(&grid::AGENTS[0], order, seed, mutation),
            2 => by_grid::<f32>(&grid::AGENTS[1], order, seed, mutation),
            _ => by_grid::<u64>(&grid::AGENTS[1], order, seed, mutation),
        }
    };
    let (count, unnoticed) = survivors_among(|site| !is_vote_on_plateau(site), run);
    assert_eq!(unnoticed, []);
    assert!(count >= 22, "{count} sites");
}

/// One segment of which an order agent sorts `k` items; what its launch did, or that something is wrong.
fn by_order<K: cluster_topk_tests::key::TestKey>(
    agent: &'static ordered::Agent,
    k: usize,
    seed: u64,
    mutation: Option<Mutation>,
) -> Result<Report, String> {
    let len = k + 100;
    let keys: Vec<K> = keys(&mut rng(seed), Distribution::ALL[seed as usize % Distribution::ALL.len()], len);
    let request = Request { requirement: SORTED[seed as usize % 2], seed, ..Request::single(k) };
    let options = Options { mutation, ..Schedule::nth(seed).into() };
    let selection = ordered::Selection::Oracle;
    let ordered = ordered::Ordered { agent, selection, schedule: options.schedule };
    judge(&request, &keys, |inputs, out| ordered.launch(options, &request, inputs, out))
}

/// Mutates launches in which one block selects from the candidates of those that take these `lines`, and expects as many sites for unsorted and for sorted output. Every
/// fourth seed puts the `k` best into one block, if these hold all keys: it has no room for so many candidates.
fn selection_of_candidates(
    lines: impl Fn(u64, u32, u32) -> SegmentLines,
    k: usize,
    sites: [usize; 2],
    run: impl Fn(u64, Options, &Request, &[f32]) -> Result<Report, String>,
) {
    let blocks = lines(0, 0, 0).blocks;
    for (order, sites) in [Order::Unsorted, Order::StableSorted].into_iter().zip(sites) {
        let run = |seed: u64, mutation| {
            let len = 500 - seed as usize % 7;
            let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
            let (keys, k): (Vec<f32>, _) = if seed % 4 == 1 {
                (largest_in_one_block(seed, len, |len, rank| lines(seed, len, rank)), k)
            } else if seed % 8 == 6 {
                // The first bucket holds many keys, of which fewer than k equal the best one.
                let key = |index: usize| if index % 97 == 2 { 1f32.next_up() } else { (index % 2) as f32 };
                ((0..len).map(key).collect(), 10)
            } else if seed % 12 == 8 {
                // Any of the ties may be selected. One warp of each block holds them all, so it must keep more than its share.
                let key =
                    |index: usize| f32::from(u8::from((index / 32 / blocks as usize).is_multiple_of(2)));
                ((0..len).map(key).collect(), 50)
            } else {
                (keys(&mut rng(seed), distribution, len), [1, 20, 60][seed as usize / 2 % 3])
            };
            let pair = [Pair::Larger, Pair::Smaller, Pair::NotGuaranteed][seed as usize % 3];
            let request = Request { requirement: Requirement::of(pair, order), seed, ..Request::single(k) };
            run(seed, Options { mutation, ..Schedule::nth(seed).into() }, &request, &keys)
        };
        // A cluster as a group has barriers for stages that these kernels do not use.
        let (count, unnoticed) = survivors_among(
            |site| !site.at.file().ends_with("group/cluster.rs") && !is_vote_on_plateau(site),
            run,
        );
        assert_eq!(unnoticed, []);
        assert!(count >= sites, "{count} sites");
    }
}

#[test]
fn cluster_selection_in_registers() {
    let lines = |seed: u64, len, rank| {
        cluster_tile::lines(&cluster_tile::AGENTS[1 + seed as usize % 2], 2)(len, rank)
    };
    selection_of_candidates(lines, 100, [15, 20], |seed, options, request, keys| {
        let agent = &cluster_tile::AGENTS[1 + seed as usize % 2];
        let spare = [0, 10, 100][seed as usize % 3];
        let runner = cluster_tile::Emulated { agent, width: 2, spare, schedule: options.schedule };
        judge(request, keys, |inputs, out| runner.launch(options, request, inputs, out))
    });
}

/// The sample, the filter and the selection from what is left, with rows that are too short for every third seed.
#[test]
fn cluster_that_reads_once() {
    selection_of_candidates(
        |_, len, rank| SegmentLines::of(len, rank, 2),
        60,
        [12, 16],
        |seed, options, request, keys| {
            let agent = &cluster_filter::AGENTS[seed as usize % 2];
            let spare = [300, 100, 0][seed as usize % 3];
            let runner = cluster_filter::Emulated { agent, width: 2, spare, schedule: options.schedule };
            judge(request, keys, |inputs, out| runner.launch(options, request, inputs, out))
        },
    );
}

#[test]
fn grid_selection_in_registers() {
    selection_of_candidates(
        |_, len, rank| SegmentLines::short(len, rank, 3, 4),
        60,
        [15, 20],
        |seed, options, request, keys| {
            let agent = &grid_tile::AGENTS[1 + seed as usize % 2];
            let runner = grid_tile::Emulated { agent, blocks: 3, schedule: options.schedule };
            judge(request, keys, |inputs, out| runner.launch(options, request, inputs, out))
        },
    );
}

/// The prefilter, and the second attempt. Keys of 8 bits overflow the rows.
#[test]
fn grid_that_prefilters() {
    let run = |seed: u64, mutation| {
        let (len, blocks) = (if seed % 10 == 4 { 300 } else { 3000 } - seed as usize % 7, 3);
        let distribution = Distribution::ALL[seed as usize / 2 % Distribution::ALL.len()];
        let pair = [Pair::Larger, Pair::Smaller, Pair::NotGuaranteed][seed as usize % 3];
        let request =
            Request { requirement: Requirement::of(pair, Order::Unsorted), seed, ..Request::single(60) };
        let options = Options { mutation, ..grid::cooperative(Schedule::nth(seed)) };
        let runner = grid_prefilter::Emulated {
            agent: &grid_prefilter::AGENTS[1],
            blocks,
            schedule: options.schedule,
        };
        if seed % 10 == 8 {
            let (request, keys) = (
                Request { k: Number::plain(1000), ..request },
                largest_in_one_block(seed, 20_000, |len, rank| SegmentLines::of(len, rank, 9)),
            );
            let runner = grid_prefilter::Emulated { blocks: 9, ..runner };
            judge(&request, &keys, |inputs, out| runner.launch(options, &request, inputs, out))
        } else if seed.is_multiple_of(2) {
            let keys: Vec<f32> = keys(&mut rng(seed), distribution, len);
            judge(&request, &keys, |inputs, out| runner.launch(options, &request, inputs, out))
        } else {
            let keys: Vec<u8> = keys(&mut rng(seed), distribution, 4 * len);
            judge(&request, &keys, |inputs, out| runner.launch(options, &request, inputs, out))
        }
    };
    // The sites of the other stages are left to the tests above.
    let is_own =
        |site: &Site| site.at.file().ends_with("delegates.rs") || site.at.file().ends_with("reread.rs");
    let (count, unnoticed) = survivors_among(is_own, run);
    assert_eq!(unnoticed, []);
    assert!(count >= 4, "{count} sites");
}

#[test]
fn ordering() {
    let agent = &ordered::AGENTS[1];
    let capacity = agent.policy.capacity() as usize;
    // In shared memory, and by radix passes.
    for (k, least) in [(capacity - 3, 4), (5 * capacity, 5)] {
        let run = |seed, mutation| match seed % 2 {
            0 => by_order::<f32>(agent, k, seed, mutation),
            _ => by_order::<u64>(agent, k, seed, mutation),
        };
        let (count, unnoticed) = survivors(run);
        assert_eq!(unnoticed, []);
        assert!(count >= least, "{count} sites");
    }
}

#[test]
fn ordering_by_groups() {
    let run = |seed: u64, mutation| {
        let distribution = Distribution::ALL[seed as usize / 2 % Distribution::ALL.len()];
        let keys: Vec<f32> = if seed == 53 {
            // Twenty buckets, each a little too large for shared memory: radix passes sort them.
            (0..12_000).map(|index| f32::from_bits(((index % 20) << 18) + index)).collect()
        } else {
            keys(&mut rng(seed), distribution, 2 * (1700 - seed as usize % 7))
        };
        let len = keys.len() / 2;
        let form = Form::Rows { count: 2, size: Number::plain(len), pitch: None };
        let request =
            Request { requirement: SORTED[seed as usize % 2], form, seed, ..Request::single(len - 100) };
        let options = Options { mutation, ..grid::cooperative(Schedule::nth(seed)) };
        let agent = &group_order::ORDER_AGENTS[seed as usize % 2];
        let grouped = group_order::Grouped { agent, groups: 1, members: 3, schedule: options.schedule };
        judge(&request, &keys, |inputs, out| grouped.launch(options, &request, inputs, out))
    };
    let (count, unnoticed) = survivors(run);
    assert_eq!(unnoticed, []);
    assert!(count >= 20, "{count} sites");
}

#[test]
fn sorting_by_buckets() {
    let run = |seed, mutation| {
        let options = Options { mutation, ..Schedule::nth(seed).into() };
        let spread = bucket_sort::SPREADS[seed as usize % 5];
        let checked = || match seed % 2 {
            0 => bucket_sort::one::<u32, u16, 64, 4>(options, 250, spread, seed),
            _ => bucket_sort::one::<u64, u32, 64, 4>(options, 250, spread, seed),
        };
        let report = catch_unwind(AssertUnwindSafe(checked)).map_err(|_| "a wrong place".to_owned())?;
        report.map_err(|fault| fault.to_string())
    };
    let (count, unnoticed) = survivors(run);
    assert_eq!(unnoticed, []);
    assert!(count >= 4, "{count} sites");
}
