//! Tests of the planner. Every launch must fit its kernel, every kernel must be used by some launch, and the
//! planner's rules must hold.
//!
//! `abi/plans.txt` records which variant has the lowest estimated time, so these tests avoid depending on
//! that. Some still need an estimate to be within a margin, such as those that call `competes`, so a refit of
//! the cost model can make them fail.

mod forms;
mod long;
mod prefill;
mod short;
mod sort;

use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::RowAssignment;
use cluster_topk_abi::plan::{
    AssumedLengths, AuxiliaryLaunches, CallFlags, Choice, DeviceLimits, Family, KernelName, LaunchStyle,
    Planner, Problem, ProblemSize, SelectionLaunch, Variant,
};
use cluster_topk_abi::policy::{InterpolationSortLayout, word_bytes};
use cluster_topk_abi::selector::{Backend, BackendOverride};
use cluster_topk_device::{KERNELS, Kernel};
use std::collections::BTreeSet;

const AMPERE: Planner = Planner { capability: ComputeCapability::new(8, 0), ..Planner::H200 };

const PLAIN: CallFlags = CallFlags::empty();
/// The flags of the adapters' call for a server's indexer, except for its output order: floats with lengths
/// and a page table.
const INDEXER: CallFlags = CallFlags::PLAIN_FLOAT_ROWS
    .union(CallFlags::LENGTHS_ON_DEVICE)
    .union(CallFlags::MAPS_INDICES)
    .union(CallFlags::INDEXER_ARGUMENTS);

/// Returns the problem that the library would plan for `shape`, which is `[segments, length, k]`. If the call
/// needs a compaction, it is given a workspace size.
fn call(key_width: KeyWidth, shape: [u64; 3], flags: CallFlags) -> Problem {
    let [num_segments, max_segment_size, max_k] = shape;
    let mut demand = Problem::new(key_width, ProblemSize { num_segments, max_segment_size, max_k }, flags);
    if let AuxiliaryLaunches::Compaction { workspace_bytes, .. } = &mut demand.auxiliary_launches {
        *workspace_bytes = 1 << 20;
    }
    demand
}

/// Like [`call`], but for ragged segments with the given mean length.
fn ragged(key_width: KeyWidth, shape: [u64; 3], mean_length: u64, flags: CallFlags) -> Problem {
    let mut demand = call(key_width, shape, flags | CallFlags::LENGTHS_ON_DEVICE);
    demand.mean_length = Some(mean_length);
    demand
}

/// Returns the compiled kernel with this name, and panics if there is none.
#[track_caller]
fn built(name: KernelName) -> &'static Kernel {
    let kernel = KERNELS.iter().find(|kernel| kernel.entry == name.entry && kernel.module == name.module);
    kernel.unwrap_or_else(|| panic!("{name:?} is not built"))
}

/// Returns the planner's choice if no backend is forced and the workspace is unlimited.
fn choice(planner: &Planner, demand: &Problem) -> Choice {
    planner.choose(demand, BackendOverride::Automatic, u64::MAX).unwrap()
}

/// Returns whether a feasible variant that satisfies `is_meant` is estimated to take at most 1.5 times as
/// long as the planner's choice. Testing only for feasibility would prove little, and which of two close
/// variants wins depends on the fit of the cost model.
fn competes(planner: &Planner, demand: &Problem, is_meant: impl Fn(&Choice) -> bool) -> bool {
    let least = choice(planner, demand).time_ns;
    planner.feasible_variants(demand).any(|rival| is_meant(&rival) && 2 * rival.time_ns <= 3 * least)
}

/// Each family is forced in turn, on the GPUs with the most and with the least shared memory.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn launches_fit_the_kernels_and_no_kernel_is_left_over() {
    let small = DeviceLimits { smem_per_block_optin_bytes: 99 << 10, sm_count: 20, ..DeviceLimits::H200 };
    let long = [16_385, 20_000, 1 << 15, 1 << 17, 1 << 18, 1 << 20, 1 << 30];
    let sizes: Vec<u64> =
        (0..=16_384).step_by(31).chain([32, 64, 1024, 1025, 4096, 8192, 16_384]).chain(long).collect();
    let mut used = BTreeSet::new();
    for planner in
        [Planner::H200, Planner { limits: small, ..Planner::H200 }, Planner { limits: small, ..AMPERE }]
    {
        for (width, &size) in
            KeyWidth::ALL.into_iter().flat_map(|width| sizes.iter().map(move |size| (width, size)))
        {
            for segments in [1, 3, 40, 133, 5000, 1 << 20] {
                for (k, flags) in [
                    (1, CallFlags::SORTED),
                    (8, PLAIN),
                    (200, PLAIN),
                    (200, CallFlags::SORTED | CallFlags::KTH_OUTPUTS),
                    (4096, CallFlags::PLAIN_FLOAT_ROWS | CallFlags::MAPS_INDICES | CallFlags::BY_INDEX),
                    (2048, CallFlags::SORTED),
                    (100_000, PLAIN),
                    (size, CallFlags::SORTED),
                ] {
                    let demand = call(width, [segments, size, k], flags);
                    let forced =
                        Family::ALL.iter().map(|&family| Planner { forced_family: Some(family), ..planner });
                    let choices = forced.chain([planner]).map(|planner| choice(&planner, &demand));
                    // A family that is forced does not divide.
                    let divided = Family::ALL
                        .iter()
                        .flat_map(|&family| Variant::for_family(family))
                        .filter(|variant| variant.style == LaunchStyle::Divided)
                        .filter_map(|variant| planner.evaluate(variant, &demand, AssumedLengths::MayBeShort));
                    for Choice { launch, sort, problem: demand, .. } in choices.chain(divided) {
                        check(&planner, &demand, &launch);
                        used.extend(
                            sort.map(|sort| sort.kernel.entry).into_iter().chain([launch.kernel.entry]),
                        );
                    }
                }
            }
        }
    }
    let selecting = KERNELS.iter().filter(|kernel| kernel.selects_or_sorts).map(|kernel| kernel.entry);
    let selecting = selecting.filter(|entry| !entry.ends_with("_by_length"));
    assert_eq!(selecting.filter(|entry| !used.contains(entry)).collect::<Vec<_>>(), [""; 0]);
}

/// An indexer's call has the same variants in both orders, and the planner chooses the same.
#[test]
fn the_ascending_order_has_the_launches_of_any_order() {
    let work = |choice: Choice| {
        let SelectionLaunch { shape, serving_plan, .. } = choice.launch;
        (
            choice.variant,
            shape.blocks,
            serving_plan.map(|plan| (plan.start_mode, plan.slot_capacity, plan.streaming_warps)),
        )
    };
    for width in [KeyWidth::W16, KeyWidth::W32] {
        for segments in [1, 2, 8, 32, 64, 128, 256, 1024, 4096] {
            for size in (12..=20).map(|log| 1 << log) {
                for k in [512, 1024, 2048] {
                    let [any, ascending] = [INDEXER, INDEXER | CallFlags::BY_INDEX].map(|flags| {
                        let demand = call(width, [segments, size, k], flags);
                        let all = Planner::H200.supported_variants(&demand, BackendOverride::Automatic);
                        let serving = all.map(|one| one.variant).filter(|one| one.family.is_serving());
                        (work(choice(&Planner::H200, &demand)), Vec::from_iter(serving))
                    });
                    assert_eq!(any, ascending, "{segments} x {size}, k {k}");
                }
            }
        }
    }
}

fn check(planner: &Planner, demand: &Problem, launch: &SelectionLaunch) {
    let (SelectionLaunch { family, shape, params, .. }, kernel, limits) =
        (*launch, built(launch.kernel), planner.limits);
    // That kernel is told how many threads it has.
    let has_its_threads = if family == Family::Sort {
        shape.threads <= kernel.max_threads && shape.threads == params.threads
    } else {
        shape.threads == kernel.max_threads
    };
    let holds = |fact: bool| assert!(fact, "{demand:?} {launch:?}");
    holds(has_its_threads && shape.blocks > 0);
    holds(shape.shared_bytes <= limits.smem_per_block_optin_bytes);
    holds(kernel.needs_cluster == (family.description().backend == Backend::Cluster));
    holds(!kernel.needs_cluster || planner.capability.cluster_capable());
    holds(launch.zeroed_bytes <= launch.workspace_bytes);
    let covers = u64::from(params.members) * u64::from(launch.key_capacity) >= demand.max_segment_size;
    let has_groups = u64::from(shape.blocks) == demand.num_segments * u64::from(params.members);
    match family {
        Family::Network => {
            let slots = u64::from(shape.blocks) * u64::from(shape.threads) * 16;
            holds(
                covers
                    && demand.are_sizes_known
                    && slots >= demand.num_segments * u64::from(launch.key_capacity),
            );
        }
        Family::Subwarp | Family::Warp => {
            let lanes = if family == Family::Warp { 32 } else { 4 << u32::from(launch.key_capacity > 128) };
            holds(covers && u64::from(shape.blocks * (shape.threads / lanes)) >= demand.num_segments);
        }
        Family::Sort => {
            let word = word_bytes(demand.key_width);
            holds(covers && has_groups && params.list_capacity == launch.key_capacity);
            holds(params.list_capacity <= shape.threads * InterpolationSortLayout::items_per_thread(word));
            holds(shape.shared_bytes == InterpolationSortLayout::new(word, 0, params.list_capacity).end);
        }
        Family::Block | Family::BlockOfMoreThreads => {
            holds(covers && has_groups && shape.shared_bytes <= 96 << 10)
        }
        Family::SampledCluster => {
            holds(covers && has_groups && shape.cluster_width == params.members);
            holds(params.candidate_capacity > 0 && params.list_capacity == demand.max_items());
        }
        Family::SampledCooperative => {
            holds(params.groups * params.members == shape.blocks);
            holds(params.members == 1 || shape.blocks <= kernel.min_blocks_per_sm * limits.sm_count);
            holds(
                params.candidate_capacity >= demand.max_sorted_items().max(shape.threads)
                    && params.list_capacity >= demand.max_sorted_items(),
            );
        }
        Family::Serving(_) | Family::ServingCluster(_) => {
            let plan = launch.serving_plan.unwrap();
            holds(
                (has_groups || plan.assignment == RowAssignment::Divided && launch.zeroed_bytes > 0)
                    && shape.cluster_width == params.members
                    && plan.slab_capacity <= plan.slot_capacity
                    && plan.streaming_warps * 512 <= plan.slot_capacity
                    && plan.memory.bytes == shape.shared_bytes,
            );
            holds(plan.memory.slots - plan.memory.list >= 4 * demand.max_items());
            // Where the rings begin, in both halves of the slots.
            let rings = [0, plan.slot_capacity]
                .map(|half| plan.memory.slots + 4 * (half + plan.candidate_capacity()));
            holds(rings.iter().all(|ring| ring.is_multiple_of(128)));
            holds(kernel.is_ascending == demand.is_sorted_by_index);
            holds(kernel.module.contains("divided") == (plan.assignment == RowAssignment::Divided));
        }
        Family::Prefill(_) => {
            let memory = launch.prefill_memory.unwrap();
            holds(covers && has_groups && memory.bytes == shape.shared_bytes);
            // Seven keys may lie in front of a row.
            holds(u64::from(memory.bitmap - memory.codes) >= demand.max_segment_size + 7);
            holds(memory.bytes - memory.list >= 2 * demand.max_items());
        }
        Family::ClusterRadix => {
            holds(has_groups && kernel.min_blocks_per_sm == planner.policy.min_blocks_per_sm)
        }
    }
}

/// Empty calls are planned like any other.
#[test]
fn calls_without_keys_or_items_have_a_plan() {
    for (planner, width) in
        [Planner::H200, AMPERE].into_iter().flat_map(|one| KeyWidth::ALL.map(|width| (one, width)))
    {
        for (segments, size, k) in
            [(0, 0, 0), (0, 100, 4), (1, 0, 4), (5000, 0, 4), (5000, 100, 0), (1, 1 << 24, 0)]
        {
            for options in [PLAIN, CallFlags::MAPS_INDICES, CallFlags::MASK, CallFlags::BY_INDEX] {
                let shape = [segments, size, k];
                let sorted =
                    if options == CallFlags::BY_INDEX { options } else { options | CallFlags::SORTED };
                for demand in [
                    call(width, shape, options),
                    call(width, shape, sorted | CallFlags::LENGTHS_ON_DEVICE | CallFlags::PLAIN_FLOAT_ROWS),
                    ragged(width, shape, 0, options),
                    ragged(width, shape, 0, sorted),
                ] {
                    assert_eq!(choice(&planner, &demand).problem.max_items(), k.min(size) as u32);
                    assert!(
                        planner
                            .supported_variants(&demand, BackendOverride::Automatic)
                            .all(|one| one.time_ns < 1 << 40)
                    );
                }
            }
        }
    }
}
