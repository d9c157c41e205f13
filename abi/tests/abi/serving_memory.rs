//! The regions of a serving kernel's shared memory that are in use together lie apart, and within the memory
//! of the launch. The `memory` modules of the kernel say which these are.

use cluster_topk_abi::key_order::{Direction, KeyType};
use cluster_topk_abi::params::{
    FastPathParams, GeneralPathSpans, KernelParams, LongRowSpans, RowAssignment, ScalarSource, ServingPlan,
    ShortRowSpans, SmemSpan, StartMode,
};
use cluster_topk_abi::plan::{Problem, SelectionLaunch};
use cluster_topk_abi::policy::{BucketSortLayout, BucketSortPolicy, ServingMemory};
use cluster_topk_abi::requirement::Contract;
use std::ops::Range;

type Bytes = Range<u32>;

/// The name of a step, and the regions that it uses.
type Step = (&'static str, Vec<Bytes>);

/// The bytes of a span, which must have at least `needed` elements.
#[track_caller]
fn holding<T>(span: SmemSpan<T>, needed: u32) -> Bytes {
    assert!(needed <= span.len, "{needed} elements do not fit {}", span.len);
    bytes(span)
}

#[track_caller]
fn bytes<T>(span: SmemSpan<T>) -> Bytes {
    assert!(span.offset.is_multiple_of(16), "no vector begins at byte {}", span.offset);
    span.offset..span.offset + span.len * size_of::<T>() as u32
}

/// The bytes in which a block sorts up to so many `items` by key.
fn sort_bytes(threads: u32, items: u32) -> u32 {
    BucketSortLayout::new(BucketSortPolicy { threads, items_per_thread: 4 }, 4, items).bytes
}

/// The words in which a block puts the selected items in order, unless the fast path sorts them.
fn ordering_words(demand: &Problem, threads: u32) -> u32 {
    if demand.is_sorted_by_index {
        ServingMemory::ascending_bytes(threads, demand.max_items()) / 4
    } else if demand.is_sorted {
        sort_bytes(threads, demand.max_items()) / 4
    } else {
        0
    }
}

fn general_steps(plan: &ServingPlan, demand: &Problem, threads: u32) -> Vec<Step> {
    let spans = GeneralPathSpans::new(plan);
    let histogram = bytes(spans.histogram);
    let list = holding(spans.list, demand.max_items());
    let slots = holding(spans.slots, plan.max_resident_keys + ServingMemory::PADDING_SLOTS);
    let ordering = holding(spans.sort_scratch, ordering_words(demand, threads));
    let mut steps = vec![
        ("search", vec![histogram.clone(), list.clone(), slots]),
        ("order", vec![list.clone(), ordering]),
    ];
    if plan.assignment == RowAssignment::Divided {
        steps.push(("rescue", vec![histogram, list, holding(spans.recovery_items, demand.max_items() + 1)]));
    }
    steps
}

fn fast_steps(plan: &ServingPlan, demand: &Problem, threads: u32) -> Vec<Step> {
    let call = KernelParams {
        k: ScalarSource::immediate(demand.max_items().into()),
        output_pitch: demand.max_items().into(),
        ..KernelParams::empty(KeyType::F32, Direction::Largest, Contract::DEFAULT)
    };
    let rows = FastPathParams::new(&call, plan);
    assert_eq!(rows.k, demand.max_items());
    let histogram =
        || ServingMemory::HISTOGRAM_OFFSET..ServingMemory::HISTOGRAM_OFFSET + 4 * FastPathParams::BUCKETS;
    let list_of = |list, gathered| if demand.is_sorted { bytes(gathered) } else { bytes(list) };

    let short = ShortRowSpans::new(&rows, threads);
    let mut steps = vec![(
        "short row",
        vec![histogram(), list_of(short.list, short.sort_list), bytes(short.page_entries)],
    )];
    if demand.is_sorted {
        let gathered = SmemSpan::for_sort_list(&rows);
        let buffer = rows.slots_offset..rows.slots_offset + sort_bytes(threads, gathered.len);
        steps.push(("sort", vec![bytes(gathered), buffer]));
    }
    if rows.long_rows.streaming_warps == 0 {
        return steps;
    }

    let long = LongRowSpans::new(&rows, plan);
    let list = || list_of(long.list, long.sort_list);
    let within_room =
        || long.candidates.offset..long.candidates.offset + 8 * rows.long_rows.candidate_capacity;
    steps.push(("stream", vec![histogram(), list(), within_room(), bytes(long.rings)]));
    steps.push(("all candidates", vec![histogram(), list(), holding(long.candidates, plan.slab_capacity)]));
    if demand.is_sorted_by_index {
        steps.push(("set bits", vec![histogram(), list(), within_room(), bytes(long.bitmap)]));
        steps.push(("count bits", vec![list(), bytes(long.word_prefix_sums), bytes(long.bitmap)]));
        steps.push(("no bitmap", vec![list(), holding(long.sort_scratch, ordering_words(demand, threads))]));
    }
    steps
}

/// Checks a launch, if it is of the serving kernel.
pub(crate) fn check(launch: &SelectionLaunch, demand: &Problem) {
    let Some(plan) = &launch.serving_plan else { return };
    let threads = launch.shape.threads;
    let surveyed = match plan.assignment {
        RowAssignment::ByBlockIndex => 0,
        RowAssignment::ByLength => plan.rows_per_scan,
        RowAssignment::Divided => demand.num_segments as u32,
    };
    let mut steps = vec![("survey", vec![bytes(SmemSpan::for_row_extents(plan, surveyed))])];
    steps.extend(general_steps(plan, demand, threads));
    if plan.start_mode != StartMode::GeneralPath {
        steps.extend(fast_steps(plan, demand, threads));
    }
    for (step, mut regions) in steps {
        // The regions of a fixed size are in use throughout.
        regions.push(0..ServingMemory::HISTOGRAM_OFFSET);
        regions.sort_by_key(|region| (region.start, region.end));
        let lie_apart = regions.windows(2).all(|pair| pair[0].end <= pair[1].start);
        let fit = regions.iter().all(|region| region.end <= launch.shape.shared_bytes);
        assert!(lie_apart && fit, "{step}: {regions:?} of {plan:?} for {demand:?}");
    }
}
