//! Sorts the selected items of a segment with a group of blocks, using a sample sort (Frazer and McKellar,
//! 1970). The group consists of the blocks that answer a [`RollCall`]. If there are many segments, each group
//! is a single block.
//!
//! 1. *Distribute.* The items and their ordered keys are moved into buckets in the segment's row of the
//!    workspace. The bucket boundaries come from a sorted sample, so the buckets have similar sizes for any
//!    key distribution.
//! 2. *Sort.* Each block takes a share of the buckets. It sorts as many consecutive buckets at a time as it
//!    can hold, and writes them to the output.
//! 3. *Repeat.* If a bucket is too large for a block, that block repeats both steps for the bucket on its
//!    own, in the other half of the workspace row.
//!
//! A second kernel, for small shares, gives each thread fewer items so that more threads take part.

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

/// About the clock cycles that one block needs for an item.
const CYCLES_PER_ITEM: f32 = 4.0;

/// Sorts and writes the items of the segment of this block's group.
///
/// # Safety
///
/// `THREADS` and `BUCKETS` make a [`GridPolicy`]. Launched with a group of blocks of `THREADS` threads for
/// each segment. They have the dynamic shared memory of
/// [`GridSortLayout`], and the [`InterpolationSortLayout`] that the call's launch parameters state. `params` describes
/// live device memory, every row of the workspace has two halves, and the selecting kernel has run with the
/// parameters [`selection`](cluster_topk_abi::params::SortParams::selection) on the same memory.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const THREADS: u32, const BUCKETS: u32>(
    params: &GridSortParams,
) {
    let call = &params.sort.call;
    let members = call.launch.members.max(1);
    let number = thread::block_index() / members;
    if number >= call.num_segments {
        return;
    }
    let selected = SortInput::<K>::new(&params.sort, number);
    // A short row can leave most of its output to fill. All blocks share that, also those too late for the roll call.
    selected
        .segment
        .fill_padding(thread::block_index() % members * THREADS + thread::index(), members * THREADS);
    let word_bytes = <K::Ordered as Scalar>::BYTES;
    let memory = GridSortLayout::new(GridPolicy { threads: THREADS, buckets: BUCKETS }, word_bytes);
    let bytes = const { 4 * GridWorkspace::exchange_words(BUCKETS) as u64 };
    let exchange = params.exchange.wrapping_add(u64::from(number).wrapping_mul(bytes));
    let roll_call =
        RollCall { expected_blocks: members, single_block_cycles: selected.count as f32 * CYCLES_PER_ITEM };
    let Some(mut grid) = GridGroup::<THREADS, BUCKETS>::join(roll_call, exchange, &memory.group) else {
        return;
    };
    let sorter = InterpolationSorter::<_, ITEMS>::carve(
        InterpolationSortLayout::new(word_bytes, memory.sort_offset, call.launch.list_capacity),
        THREADS,
    );
    let distributor = Distributor::carve(&memory, sorter, BUCKETS);
    let mut row = GridSortRow::new(selected, params.sort.row_capacity);

    let mut part = GridSortPart::all_selected(selected.count);
    while part.count > 0 {
        // SAFETY: the whole group distributes the first part, and the whole block any other.
        let ends = unsafe { distributor.distribute(&mut grid, &row, part) };
        sort_block_portion(&grid, &sorter, &mut row, part.in_other_half(), ends);
        grid = grid.single_block_group();
        part = row.take_postponed();
    }
}

/// Sorts and writes this block's share of a distributed `part`, whose buckets have these `ends`. It postpones
/// the buckets that it does not hold.
///
/// # Safety
///
/// All threads of the block call it together, after the distribution.
#[inline(always)]
unsafe fn sort_block_portion<K: Key, const ITEMS: usize>(
    group: &impl Group,
    sorter: &InterpolationSorter<K::Ordered, ITEMS>,
    row: &mut GridSortRow<'_, K>,
    part: GridSortPart,
    ends: Shared<u32>,
) {
    let share = part.count.div_ceil(group.size().max(1));
    let (mut from, _) = bucket_range_at(ends, group.rank() * share);
    let (share_end, _) = bucket_range_at(ends, (group.rank() + 1) * share);
    while from < share_end {
        let (mut to, bucket_end) = bucket_range_at(ends, share_end.min(from + sorter.capacity()));
        if to <= from && bucket_end - to < part.count {
            row.postpone(part.slice(from, bucket_end));
            from = bucket_end;
            continue;
        }
        if to <= from {
            // No splitter has parted the items, so they are equal: keys have changed while they were
            // selected.
            to = share_end.min(from + sorter.capacity());
        }
        let run = part.slice(from, to);
        let last = row.selected.last_index();
        let held = InterpolationSorter::load_thread_items(run.start, run.count, |positions: [u32; ITEMS]| {
            row.load(run, positions)
        });
        sorter.sort(run.count, run.count, last, |nth| held[nth]);
        let write = row.selected.segment.sorted_writer();
        // Whatever the workspace holds, no access leaves the keys.
        sorter.for_each_best(run.count, |place, ordered, index| {
            write(run.start + place, ordered, index.min(last))
        });
        block::sync();
        from = to;
    }
}

/// The start and the end of the bucket that has a place. Beyond the last bucket both are its end. The number
/// of `ends` is a power of two. Any thread.
#[inline(always)]
fn bucket_range_at(ends: Shared<u32>, place: u32) -> (u32, u32) {
    let (mut bucket, mut start, mut step) = (0, 0, ends.len() / 2);
    while step > 0 {
        let end = ends.load(bucket + step - 1);
        if end <= place {
            (bucket, start) = (bucket + step, end);
        }
        step /= 2;
    }
    let end = ends.load(bucket);
    (if end <= place { end } else { start }, end)
}
