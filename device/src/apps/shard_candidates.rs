//! Copies the contribution of one GPU (a *rank*) to a top-k across several GPUs.
//!
//! Each rank has already selected the k best items of its shard, in sorted order. These items are its *list*.
//! Only a prefix of the list can be among the k best items of all ranks. The kernel copies that prefix to
//! this rank's part of a row that is zero everywhere else, so an all-reduce by sum then gives every rank the
//! whole row.
//!
//! The items of the prefix are the rank's *candidates*. The length of each prefix, and the offset of each
//! rank's part, are computed from [`RegularSamples`], which are every n-th item of each list. The ranks
//! exchange these samples beforehand, in a row that an earlier launch of this kernel fills in the same way.

use crate::arch::block;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::{block_reduce_add, block_reduce_scratch_words, strided};
use cluster_topk_abi::params::{RegularSamples, ShardCandidateParams};

/// Copies this rank's candidates of each segment to their position in the segment's output row, and writes
/// the segment's total number of candidates. If the address `params.sample_keys` is 0, it only copies each
/// whole list to the start of its output row.
///
/// # Safety
///
/// The kernel must be launched with [`ShardCandidateParams::blocks_per_segment`] blocks of `THREADS` threads
/// per segment, and [`ShardCandidateParams::SHARED_BYTES`] of dynamic shared memory. `params` must describe
/// live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &ShardCandidateParams) {
    // `max(1)` shows the compiler that the divisor is not 0, so that it emits no check.
    let blocks_per_segment = params.blocks_per_segment.max(1);
    let segment_index = u64::from(thread::block_index() / blocks_per_segment);
    let list = Segment::<K>::new(&params.call, segment_index);
    // A launch without samples copies all items, to the start of the output row.
    let (offset_in_row, item_count) = if params.sample_keys == 0 {
        (0, list.selected_count().into())
    } else {
        // SAFETY: the branch depends only on the parameters, so the whole block is here.
        let ShardCandidateCounts { lower_ranks, this_rank, total } =
            unsafe { count_candidates::<K, THREADS>(params, segment_index) };
        if thread::block_index().is_multiple_of(blocks_per_segment) && thread::index() == 0 {
            // SAFETY: the host provides one count per segment.
            unsafe { Global::<u32>::new(params.candidate_counts, list.num_segments().into()) }
                .store(segment_index, total);
        }
        // If each rank's samples are sorted, the candidates of all ranks always fit in the row. The clamps
        // keep the writes in bounds even if some rank has sent unsorted samples.
        let capacity = params.samples.max_candidates();
        let offset_in_row = u64::from(lower_ranks).min(capacity);
        (offset_in_row, u64::from(this_rank.min(list.selected_count())).min(capacity - offset_in_row))
    };
    let thread_in_segment = thread::block_index() % blocks_per_segment * THREADS + thread::index();
    for item in strided(thread_in_segment, item_count as u32, blocks_per_segment.saturating_mul(THREADS)) {
        // The first argument is the element of the outputs to write, and the second is the position in the
        // list.
        list.write_at_element(list.output_start() + offset_in_row + u64::from(item), item);
    }
}

/// The numbers of candidates that the ranks contribute to one segment.
struct ShardCandidateCounts {
    /// The number of candidates of all lower ranks, which is the offset of this rank's part of the row.
    lower_ranks: u32,
    /// The number of candidates of this rank.
    this_rank: u32,
    /// The number of candidates of all ranks.
    total: u32,
}

/// Computes the candidate counts of segment `segment_index` from the samples. Every thread gets the result.
///
/// # Safety
///
/// All threads of the block must call this function together, and the conditions of [`run`] apply.
#[inline(always)]
unsafe fn count_candidates<K: Key, const THREADS: u32>(
    params: &ShardCandidateParams,
    segment_index: u64,
) -> ShardCandidateCounts {
    let samples = params.samples;
    let sample_slots = samples.lists * samples.max_per_list;
    // SAFETY: the host provides the samples of every segment.
    let keys = unsafe {
        Global::<K>::new(params.sample_keys, u64::from(sample_slots) * u64::from(params.call.num_segments))
    };
    let row = ShardSampleRow {
        keys: keys.slice(segment_index * u64::from(sample_slots), sample_slots.into()),
        // SAFETY: the host provides one list length per rank.
        list_lengths: unsafe { Global::new(params.list_lengths, samples.lists.into()) },
        samples,
        order: KeyOrder::from_params(&params.call),
    };

    // Find the *cutoff sample*. The `samples_for_k` best samples of all lists together represent at least k
    // items, and the cutoff sample is the worst of them. It is the only sample that has exactly
    // `samples_for_k` − 1 samples before it.
    // SAFETY: the launch provides the shared memory.
    let cutoff_slot = unsafe { Shared::<u32>::carve(0, 1) };
    // This word of shared memory receives the cutoff sample's slot, that is, its index in `row.keys`. If
    // another rank has sent unsorted samples, there may be no cutoff sample, and slot 0 is used instead. The
    // result is then meaningless, but no access is out of bounds.
    if thread::index() == 0 {
        cutoff_slot.store(0, 0);
    }
    // SAFETY: the caller guarantees that the whole block is here.
    unsafe { block::sync() };
    for slot in strided(thread::index(), sample_slots, THREADS) {
        let sample = row.sample(slot);
        if sample.index < row.sample_count(sample.list) {
            // Count the samples of all lists up to and including this one, and stop early once there are too
            // many.
            let (mut samples_up_to_this, mut list) = (0, 0);
            while list < samples.lists && samples_up_to_this <= samples.samples_for_k {
                samples_up_to_this += row.count_samples_through(&sample, list);
                list += 1;
            }
            if samples_up_to_this == samples.samples_for_k && list == samples.lists {
                cutoff_slot.store(0, slot);
            }
        }
    }
    block::sync();
    let cutoff = row.sample(cutoff_slot.load(0));

    let candidate_count_of = |list: u32| {
        samples
            .candidates_in_list(row.list_lengths.load(list.into()), row.count_samples_through(&cutoff, list))
    };
    let (mut thread_lower_ranks, mut thread_total) = (0, 0);
    for list in strided(thread::index(), samples.lists, THREADS) {
        let list_candidates = candidate_count_of(list);
        thread_total += list_candidates;
        thread_lower_ranks += if list < params.rank { list_candidates } else { 0 };
    }
    let scratch_words = const { block_reduce_scratch_words(THREADS) };
    const { assert!(4 * (1 + 2 * block_reduce_scratch_words(THREADS)) <= ShardCandidateParams::SHARED_BYTES) };
    // SAFETY: the launch provides the shared memory, as the assertion above checks.
    let scratch = unsafe { Shared::carve(4, scratch_words) };
    // SAFETY: the caller guarantees that the whole block is here.
    let lower_ranks = unsafe { block_reduce_add::<THREADS>(scratch, thread_lower_ranks) };
    // SAFETY: the launch provides the shared memory, and this region follows the first scratch region.
    let scratch = unsafe { Shared::carve(4 + 4 * scratch_words, scratch_words) };
    let total = block_reduce_add::<THREADS>(scratch, thread_total);
    ShardCandidateCounts { lower_ranks, this_rank: candidate_count_of(params.rank), total }
}

/// The samples of all ranks for one segment. Each rank's list has [`RegularSamples::max_per_list`] slots, and
/// a list with fewer samples uses only its first slots.
struct ShardSampleRow<K: Key> {
    /// The sampled keys, list after list.
    keys: Global<K>,
    /// The number of items in each rank's list.
    list_lengths: Global<u32>,
    /// The number and the spacing of the samples.
    samples: RegularSamples,
    order: KeyOrder<K>,
}

/// One sampled key of a rank's list.
struct ShardSample<T> {
    /// The rank whose list the sample comes from.
    list: u32,
    /// The position of the sample among the samples of its list.
    index: u32,
    ordered_key: T,
}

impl<K: Key> ShardSampleRow<K> {
    #[inline(always)]
    fn sample(&self, slot: u32) -> ShardSample<K::Ordered> {
        let max_per_list = self.samples.max_per_list.max(1);
        ShardSample {
            list: slot / max_per_list,
            index: slot % max_per_list,
            ordered_key: self.order.ordered(self.keys.load(slot.into())),
        }
    }

    /// Returns the number of valid samples in list `list`.
    #[inline(always)]
    fn sample_count(&self, list: u32) -> u32 {
        self.samples.count_in_list(self.list_lengths.load(list.into()))
    }

    /// Returns the number of samples in list `list` that precede `last` in the combined order of all lists,
    /// counting `last` itself if it is in that list. Among equal keys, lower ranks come first, because their
    /// items have the lower indices.
    #[inline(always)]
    fn count_samples_through(&self, last: &ShardSample<K::Ordered>, list: u32) -> u32 {
        if list == last.list {
            return last.index + 1;
        }
        let (mut first, mut end) = (0, self.sample_count(list));
        while first < end {
            let middle = (first + end) / 2;
            let ShardSample { ordered_key, .. } = self.sample(list * self.samples.max_per_list + middle);
            if ordered_key < last.ordered_key || (ordered_key == last.ordered_key && list < last.list) {
                first = middle + 1;
            } else {
                end = middle;
            }
        }
        first
    }
}
