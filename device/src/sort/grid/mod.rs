//! Sorts the selected items of a segment with a group of blocks, using a sample sort (Frazer and McKellar,
//! 1970). The group consists of the blocks that answer a [`RollCall`] in time, which shows that they are
//! running and can wait for each other. If there are many segments, each group is a single block.
//!
//! 1. *Distribute.* The items and their ordered keys are moved into buckets in the segment's row of the
//!    workspace. The bucket boundaries, or *splitters*, come from a sorted sample, so the buckets have
//!    similar sizes for any key distribution.
//! 2. *Sort.* Each block takes a portion of the buckets, and divides it into *runs* of as many consecutive
//!    buckets as the block can hold. It sorts each run and writes it to the output.
//! 3. *Repeat.* If a bucket is too large for a block, that block *postpones* it. The block later repeats both
//!    steps for the bucket on its own.
//!
//! The items that one round of these steps handles are called a *part*: first all selected items, and later
//! one postponed bucket. The workspace row has two halves, and each distribution moves a part to the other
//! half.
//!
//! The kernel is compiled a second time for calls in which each block gets few items. That version gives each
//! thread fewer items, so that more threads take part.

mod distribute;
mod row;

use super::selected::SortInput;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, thread};
use crate::group::{GridGroup, Group, RollCall};
use crate::primitives::interpolation_sort::InterpolationSorter;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::GridSortParams;
use cluster_topk_abi::policy::{GridPolicy, GridSortLayout, GridWorkspace, InterpolationSortLayout};
use distribute::Distributor;
use row::{GridSortPart, GridSortRow};

/// A rough estimate of the clock cycles that a single block needs per item. The roll call derives from it how
/// long to wait for missing blocks. For long sorts, the real cost is about twice as high.
const CYCLES_PER_ITEM: f32 = 4.0;

/// Sorts and writes the selected items of one segment per group of blocks.
///
/// # Safety
///
/// * `THREADS` and `BUCKETS` must form a valid [`GridPolicy`].
/// * The kernel must be launched with `params.sort.call.launch.members` blocks of `THREADS` threads per
///   segment.
/// * The launch must provide dynamic shared memory for a [`GridSortLayout`], and for an
///   [`InterpolationSortLayout`] with the capacity that the call's launch parameters state.
/// * `params` must describe live device memory, and every row of the workspace must have two halves.
/// * If a segment has more than one block, the regions at `params.exchange` must be zero.
/// * A selection kernel must have run on the same memory, with
///   [`SortParams::selection_params`](cluster_topk_abi::params::SortParams::selection_params).
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const THREADS: u32, const BUCKETS: u32>(
    params: &GridSortParams,
) {
    let call = &params.sort.call;
    let blocks_per_segment = call.launch.members.max(1);
    let segment_index = thread::block_index() / blocks_per_segment;
    if segment_index >= call.num_segments {
        return;
    }
    let selected = SortInput::<K>::new(&params.sort, segment_index);
    // The output of a short segment can be mostly padding. All launched blocks share that work, including the
    // blocks that will miss the roll call.
    selected.segment.fill_padding(
        thread::block_index() % blocks_per_segment * THREADS + thread::index(),
        blocks_per_segment * THREADS,
    );
    let ordered_key_bytes = <K::Ordered as Scalar>::BYTES;
    let layout = GridSortLayout::new(GridPolicy { threads: THREADS, buckets: BUCKETS }, ordered_key_bytes);
    // The blocks of a group communicate through an *exchange region* in global memory, one per segment. It
    // consists of 4-byte words.
    let exchange_bytes = const { 4 * GridWorkspace::exchange_words(BUCKETS) as u64 };
    let exchange_address =
        params.exchange.wrapping_add(u64::from(segment_index).wrapping_mul(exchange_bytes));
    let roll_call = RollCall {
        expected_blocks: blocks_per_segment,
        single_block_cycles: selected.count as f32 * CYCLES_PER_ITEM,
    };
    let Some(mut group) = GridGroup::<THREADS, BUCKETS>::join(roll_call, exchange_address, &layout.group)
    else {
        return;
    };
    let sorter = InterpolationSorter::<_, ITEMS>::carve(
        InterpolationSortLayout::new(ordered_key_bytes, layout.sort_offset, call.launch.list_capacity),
        THREADS,
    );
    let distributor = Distributor::carve(&layout, sorter, BUCKETS);
    let mut row = GridSortRow::new(selected, params.sort.row_capacity);

    let mut part = GridSortPart::all_selected(selected.count);
    while part.count > 0 {
        // SAFETY: all blocks of the group distribute the first part together. For every later part, the group
        // is this block alone, and all of its threads are here.
        let bucket_ends = unsafe { distributor.distribute(&mut group, &row, part) };
        sort_block_portion(&group, &sorter, &mut row, part.in_other_half(), bucket_ends);
        group = group.single_block_group();
        part = row.take_postponed();
    }
}

/// Sorts and writes this block's portion of the buckets of `part`. `bucket_ends` holds the end of each
/// bucket, relative to the start of the part. A bucket that is too large for the block is pushed onto the
/// stack of postponed parts in `row`, unless it is the whole part.
///
/// # Safety
///
/// All threads of the block must call this function together, after `part` has been distributed.
#[inline(always)]
unsafe fn sort_block_portion<K: Key, const ITEMS: usize>(
    group: &impl Group,
    sorter: &InterpolationSorter<K::Ordered, ITEMS>,
    row: &mut GridSortRow<'_, K>,
    part: GridSortPart,
    bucket_ends: Shared<u32>,
) {
    // `max(1)` spares the compiler a check for division by zero.
    let items_per_block = part.count.div_ceil(group.size().max(1));
    // Divide the items equally among the blocks, and then move each boundary back to the start of its bucket.
    let (mut run_start, _) = bucket_range_at(bucket_ends, group.rank() * items_per_block);
    let (portion_end, _) = bucket_range_at(bucket_ends, (group.rank() + 1) * items_per_block);
    while run_start < portion_end {
        // The run ends where the first bucket that does not fit begins. If that leaves the run empty, the
        // bucket is too large for the block, and is postponed unless it is the whole part.
        let (mut run_end, bucket_end) =
            bucket_range_at(bucket_ends, portion_end.min(run_start + sorter.capacity()));
        if run_end <= run_start && bucket_end - run_end < part.count {
            row.postpone(part.slice(run_start, bucket_end));
            run_start = bucket_end;
            continue;
        }
        if run_end <= run_start {
            // One bucket holds the whole part, so no splitter has separated the items, and distributing them
            // again would not help. The items must be identical in key and index, which happens only if the
            // keys changed during the selection. Any split into runs is then correct.
            run_end = portion_end.min(run_start + sorter.capacity());
        }
        let run = part.slice(run_start, run_end);
        let last_index = row.selected.last_index();
        let thread_items =
            InterpolationSorter::load_thread_items(run.start, run.count, |positions: [u32; ITEMS]| {
                row.load(run, positions)
            });
        // Sort all items of the run: the sorter's `k` is the run's length.
        sorter.sort(run.count, run.count, last_index, |i| thread_items[i]);
        let write = row.selected.segment.sorted_writer();
        // Clamping the index keeps all accesses in bounds, even if the workspace holds garbage.
        sorter.for_each_best(run.count, |rank, ordered, index| {
            write(run.start + rank, ordered, index.min(last_index))
        });
        block::sync();
        run_start = run_end;
    }
}

/// Returns the start and the end of the bucket that contains `position`. If `position` is past the last
/// bucket, both results are the end of the last bucket. The length of `bucket_ends` must be a power of two.
#[inline(always)]
fn bucket_range_at(bucket_ends: Shared<u32>, position: u32) -> (u32, u32) {
    let (mut bucket, mut start, mut step) = (0, 0, bucket_ends.len() / 2);
    while step > 0 {
        let end = bucket_ends.load(bucket + step - 1);
        if end <= position {
            (bucket, start) = (bucket + step, end);
        }
        step /= 2;
    }
    let end = bucket_ends.load(bucket);
    (if end <= position { end } else { start }, end)
}
