//! The regions of a serving kernel's shared memory that are in use together lie apart, and within the memory
//! of the launch. The `memory` modules of the kernel say which these are.

use cluster_topk_abi::key_order::{Direction, KeyType};
use cluster_topk_abi::params::{
    Assignment, FastRows, GeneralSpans, KernelParams, LongSpans, ScalarSource, ServingPlan, ShortSpans, Span,
    Start,
};
use cluster_topk_abi::plan::{Demand, Launch};
use cluster_topk_abi::policy::{OrderMemory, OrderPolicy, ServingMemory};
use cluster_topk_abi::requirement::Contract;
use std::ops::Range;

type Bytes = Range<u32>;

/// The name of a step, and the regions that it uses.
type Step = (&'static str, Vec<Bytes>);

/// The bytes of a span, which must have at least `needed` elements.
#[track_caller]
fn holding<T>(span: Span<T>, needed: u32) -> Bytes {
    assert!(needed <= span.len, "{needed} elements do not fit {}", span.len);
    bytes(span)
}

#[track_caller]
fn bytes<T>(span: Span<T>) -> Bytes {
    assert!(span.offset.is_multiple_of(16), "no vector begins at byte {}", span.offset);
    span.offset..span.offset + span.len * size_of::<T>() as u32
}

/// The bytes in which a block sorts up to so many `items` by key.
fn sort_bytes(threads: u32, items: u32) -> u32 {
    OrderMemory::of(OrderPolicy { threads, items_per_thread: 4 }, 4, items).bytes
}

/// The words in which a block puts the selected items in order, unless the fast path sorts them.
fn ordering_words(demand: &Demand, threads: u32) -> u32 {
    if demand.by_index {
        ServingMemory::ascending_bytes(threads, demand.items()) / 4
    } else if demand.sorts {
        sort_bytes(threads, demand.items()) / 4
    } else {
        0
    }
}

fn general_steps(plan: &ServingPlan, demand: &Demand, threads: u32) -> Vec<Step> {
    let spans = GeneralSpans::of(plan);
    let histogram = bytes(spans.histogram);
    let list = holding(spans.list, demand.items());
    let slots = holding(spans.slots, plan.held + ServingMemory::PADDING);
    let ordering = holding(spans.ordering, ordering_words(demand, threads));
    let mut steps = vec![
        ("search", vec![histogram.clone(), list.clone(), slots]),
        ("order", vec![list.clone(), ordering]),
    ];
    if plan.assignment == Assignment::Divided {
        steps.push(("rescue", vec![histogram, list, holding(spans.rescued, demand.items() + 1)]));
    }
    steps
}

fn fast_steps(plan: &ServingPlan, demand: &Demand, threads: u32) -> Vec<Step> {
    let call = KernelParams {
        k: ScalarSource::immediate(demand.items().into()),
        output_pitch: demand.items().into(),
        ..KernelParams::empty(KeyType::F32, Direction::Largest, Contract::DEFAULT)
    };
    let rows = FastRows::of(&call, plan);
    assert_eq!(rows.k, demand.items());
    let histogram = || ServingMemory::HISTOGRAM..ServingMemory::HISTOGRAM + 4 * FastRows::BUCKETS;
    let list_of = |list, gathered| if demand.sorts { bytes(gathered) } else { bytes(list) };

    let short = ShortSpans::of(&rows, threads);
    let mut steps =
        vec![("short row", vec![histogram(), list_of(short.list, short.gathered), bytes(short.entries)])];
    if demand.sorts {
        let gathered = Span::of_gathered_items(&rows);
        let buffer = rows.slots..rows.slots + sort_bytes(threads, gathered.len);
        steps.push(("sort", vec![bytes(gathered), buffer]));
    }
    if rows.long.readers == 0 {
        return steps;
    }

    let long = LongSpans::of(&rows, plan);
    let list = || list_of(long.list, long.gathered);
    let within_room = || long.candidates.offset..long.candidates.offset + 8 * rows.long.room;
    steps.push(("stream", vec![histogram(), list(), within_room(), bytes(long.rings)]));
    steps.push(("all candidates", vec![histogram(), list(), holding(long.candidates, plan.slab)]));
    if demand.by_index {
        steps.push(("set bits", vec![histogram(), list(), within_room(), bytes(long.bitmap)]));
        steps.push(("count bits", vec![list(), bytes(long.before_word), bytes(long.bitmap)]));
        steps.push(("no bitmap", vec![list(), holding(long.ordering, ordering_words(demand, threads))]));
    }
    steps
}

/// Checks a launch, if it is of the serving kernel.
pub(crate) fn check(launch: &Launch, demand: &Demand) {
    let Some(plan) = &launch.serving else { return };
    let threads = launch.shape.threads;
    let surveyed = match plan.assignment {
        Assignment::Own => 0,
        Assignment::ByLength => plan.rows_at_once,
        Assignment::Divided => demand.num_segments as u32,
    };
    let mut steps = vec![("survey", vec![bytes(Span::of_extents(plan, surveyed))])];
    steps.extend(general_steps(plan, demand, threads));
    if plan.start != Start::General {
        steps.extend(fast_steps(plan, demand, threads));
    }
    for (step, mut regions) in steps {
        // The regions of a fixed size are in use throughout.
        regions.push(0..ServingMemory::HISTOGRAM);
        regions.sort_by_key(|region| (region.start, region.end));
        let lie_apart = regions.windows(2).all(|pair| pair[0].end <= pair[1].start);
        let fit = regions.iter().all(|region| region.end <= launch.shape.shared_bytes);
        assert!(lie_apart && fit, "{step}: {regions:?} of {plan:?} for {demand:?}");
    }
}
