//! Checks the shared memory layout of the serving kernel. Regions that are in use at the same time must not
//! overlap, and must be inside the launch's shared memory. The kernel's `memory` modules say which regions
//! each step uses.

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

/// Returns the byte range of `span`, and asserts that the span has at least `needed` elements.
#[track_caller]
fn bytes_with_capacity<T>(span: SmemSpan<T>, needed: u32) -> Bytes {
    assert!(needed <= span.len, "{needed} elements do not fit {}", span.len);
    bytes(span)
}

#[track_caller]
fn bytes<T>(span: SmemSpan<T>) -> Bytes {
    assert!(span.offset.is_multiple_of(16), "byte {} is not aligned to a vector", span.offset);
    span.offset..span.offset + span.len * size_of::<T>() as u32
}

/// Returns the bytes that a block needs to sort up to `items` items by key.
fn sort_bytes(threads: u32, items: u32) -> u32 {
    BucketSortLayout::new(BucketSortPolicy { threads, items_per_thread: 4 }, 4, items).bytes
}

/// Returns the words of scratch memory in which a block sorts the selected items, by index or by key. The
/// fast path's sort by key uses other memory.
fn sort_scratch_words(problem: &Problem, threads: u32) -> u32 {
    if problem.is_sorted_by_index {
        ServingMemory::ascending_bytes(threads, problem.max_items()) / 4
    } else if problem.is_sorted {
        sort_bytes(threads, problem.max_items()) / 4
    } else {
        0
    }
}

fn general_steps(plan: &ServingPlan, problem: &Problem, threads: u32) -> Vec<Step> {
    let spans = GeneralPathSpans::new(plan);
    let histogram = bytes(spans.histogram);
    let list = bytes_with_capacity(spans.list, problem.max_items());
    let slots = bytes_with_capacity(spans.slots, plan.max_resident_keys + ServingMemory::PADDING_WORDS);
    let sort_scratch = bytes_with_capacity(spans.sort_scratch, sort_scratch_words(problem, threads));
    let mut steps = vec![
        ("search", vec![histogram.clone(), list.clone(), slots]),
        ("order", vec![list.clone(), sort_scratch]),
    ];
    if plan.assignment == RowAssignment::Divided {
        steps.push((
            "recovery",
            vec![histogram, list, bytes_with_capacity(spans.recovery_items, problem.max_items() + 1)],
        ));
    }
    steps
}

fn fast_steps(plan: &ServingPlan, problem: &Problem, threads: u32) -> Vec<Step> {
    let call = KernelParams {
        k: ScalarSource::immediate(problem.max_items().into()),
        output_pitch: problem.max_items().into(),
        ..KernelParams::empty(KeyType::F32, Direction::Largest, Contract::DEFAULT)
    };
    let rows = FastPathParams::new(&call, plan);
    assert_eq!(rows.k, problem.max_items());
    let histogram =
        || ServingMemory::HISTOGRAM_OFFSET..ServingMemory::HISTOGRAM_OFFSET + 4 * FastPathParams::BUCKETS;
    let active_list = |list, gathered| if problem.is_sorted { bytes(gathered) } else { bytes(list) };

    let short = ShortRowSpans::new(&rows, threads);
    let mut steps = vec![(
        "short row",
        vec![histogram(), active_list(short.list, short.sort_list), bytes(short.page_entries)],
    )];
    if problem.is_sorted {
        let gathered = SmemSpan::for_sort_list(&rows);
        let buffer = rows.slots_offset..rows.slots_offset + sort_bytes(threads, gathered.len);
        steps.push(("sort", vec![bytes(gathered), buffer]));
    }
    if rows.long_rows.streaming_warps == 0 {
        return steps;
    }

    let long = LongRowSpans::new(&rows, plan);
    let list = || active_list(long.list, long.sort_list);
    let streamed_candidates =
        || long.candidates.offset..long.candidates.offset + 8 * rows.long_rows.candidate_capacity;
    steps.push(("stream", vec![histogram(), list(), streamed_candidates(), bytes(long.rings)]));
    steps.push((
        "all candidates",
        vec![histogram(), list(), bytes_with_capacity(long.candidates, plan.slab_capacity)],
    ));
    if problem.is_sorted_by_index {
        steps.push(("set bits", vec![histogram(), list(), streamed_candidates(), bytes(long.bitmap)]));
        steps.push(("count bits", vec![list(), bytes(long.word_prefix_sums), bytes(long.bitmap)]));
        steps.push((
            "no bitmap",
            vec![list(), bytes_with_capacity(long.sort_scratch, sort_scratch_words(problem, threads))],
        ));
    }
    steps
}

/// Checks the layout of `launch`. Does nothing if the launch is not of the serving kernel.
pub(crate) fn check(launch: &SelectionLaunch, problem: &Problem) {
    let Some(plan) = &launch.serving_plan else { return };
    let threads = launch.shape.threads;
    let scanned_rows = match plan.assignment {
        RowAssignment::ByBlockIndex => 0,
        RowAssignment::ByLength => plan.rows_per_scan,
        RowAssignment::Divided => problem.num_segments as u32,
    };
    let mut steps = vec![("survey", vec![bytes(SmemSpan::for_row_extents(plan, scanned_rows))])];
    steps.extend(general_steps(plan, problem, threads));
    if plan.start_mode != StartMode::GeneralPath {
        steps.extend(fast_steps(plan, problem, threads));
    }
    for (step, mut regions) in steps {
        // The fixed-size regions are in use during every step.
        regions.push(0..ServingMemory::HISTOGRAM_OFFSET);
        regions.sort_by_key(|region| (region.start, region.end));
        let are_disjoint = regions.windows(2).all(|pair| pair[0].end <= pair[1].start);
        let fit = regions.iter().all(|region| region.end <= launch.shape.shared_bytes);
        assert!(are_disjoint && fit, "{step}: {regions:?} of {plan:?} for {problem:?}");
    }
}
