//! Copies the contribution of one GPU (a *rank*) to a top-k across several GPUs.
//!
//! Each rank has already selected the k best items of its shard, in sorted order. These items are its *list*.
//! Only a prefix of the list can be among the k best items of all ranks. The kernel copies that prefix to
//! this rank's part of a row that is zero everywhere else, so an all-reduce by sum then gives every rank the
//! whole row.
//!
//! The length of each prefix, and the offset of each rank's part, are computed from [`RegularSamples`], which are
//! every n-th item of each list. The ranks exchange these samples first, and this kernel copies them too.

use crate::arch::block;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::{block_reduce_add, block_reduce_scratch_words, strided};
use cluster_topk_abi::params::{RegularSamples, ShardCandidateParams};

/// Copies the candidates of a segment, by [`ShardCandidateParams::blocks_per_segment`] blocks.
///
/// # Safety
///
/// Launched with so many blocks of `THREADS` threads for each segment, and [`ShardCandidateParams::SHARED_BYTES`]
/// of dynamic shared memory; `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &ShardCandidateParams) {
    let blocks_per_segment = params.blocks_per_segment.max(1);
    let number = u64::from(thread::block_index() / blocks_per_segment);
    let list = Segment::<K>::new(&params.call, number);
    let (first, items) = if params.sample_keys == 0 {
        (0, list.selected_count().into())
    } else {
        // SAFETY: the whole block is here: what was branched on is the same for all its threads.
        let ShardCandidateCounts { lower_ranks, this_rank, total } =
            unsafe { count_candidates::<K, THREADS>(params, number) };
        if thread::block_index().is_multiple_of(blocks_per_segment) && thread::index() == 0 {
            // SAFETY: the host provides a number for each segment.
            unsafe { Global::<u32>::new(params.candidate_counts, list.num_segments().into()) }
                .store(number, total);
        }
        // A row has room for the most candidates that sorted samples leave.
        let room = params.samples.max_candidates();
        let first = u64::from(lower_ranks).min(room);
        (first, u64::from(this_rank.min(list.selected_count())).min(room - first))
    };
    let own = thread::block_index() % blocks_per_segment * THREADS + thread::index();
    for item in strided(own, items as u32, blocks_per_segment.saturating_mul(THREADS)) {
        list.write_at_element(list.output_start() + first + u64::from(item), item);
    }
}

/// The candidates of a segment.
struct ShardCandidateCounts {
    /// Those of the ranks before this one.
    lower_ranks: u32,
    /// Those of this rank.
    this_rank: u32,
    /// Those of all ranks.
    total: u32,
}

/// Counts the candidates of segment `number`, in every thread.
///
/// # Safety
///
/// All threads of the block call it together, with what the launch has promised.
#[inline(always)]
unsafe fn count_candidates<K: Key, const THREADS: u32>(
    params: &ShardCandidateParams,
    number: u64,
) -> ShardCandidateCounts {
    let samples = params.samples;
    let all = samples.lists * samples.max_per_list;
    // SAFETY: the launch provides the samples of every segment.
    let keys =
        unsafe { Global::<K>::new(params.sample_keys, u64::from(all) * u64::from(params.call.num_segments)) };
    let row = ShardSampleRow {
        keys: keys.slice(number * u64::from(all), all.into()),
        // SAFETY: as above, a number for each rank.
        list_lengths: unsafe { Global::new(params.list_lengths, samples.lists.into()) },
        samples,
        order: KeyOrder::from_params(&params.call),
    };

    // Finds the last of the `samples_for_k` best samples of all lists: the only sample with `samples_for_k` − 1 others
    // before it. SAFETY: the launch provides the memory.
    let last = unsafe { Shared::<u32>::carve(0, 1) };
    // If samples are not sorted, which another rank must have caused, there may be no such sample, and the
    // first one is taken. The items are then any, but no access is out of bounds.
    if thread::index() == 0 {
        last.store(0, 0);
    }
    // SAFETY: the whole block is here, by the caller's promise.
    unsafe { block::sync() };
    for at in strided(thread::index(), all, THREADS) {
        let sample = row.sample(at);
        if sample.index < row.sample_count(sample.list) {
            let (mut up_to, mut list) = (0, 0);
            while list < samples.lists && up_to <= samples.samples_for_k {
                up_to += row.count_samples_through(&sample, list);
                list += 1;
            }
            if up_to == samples.samples_for_k && list == samples.lists {
                last.store(0, at);
            }
        }
    }
    block::sync();
    let last = row.sample(last.load(0));

    let candidates = |list: u32| {
        samples.candidates_in_list(row.list_lengths.load(list.into()), row.count_samples_through(&last, list))
    };
    let (mut before, mut all) = (0, 0);
    for list in strided(thread::index(), samples.lists, THREADS) {
        let items = candidates(list);
        all += items;
        before += if list < params.rank { items } else { 0 };
    }
    let words = const { block_reduce_scratch_words(THREADS) };
    const { assert!(4 * (1 + 2 * block_reduce_scratch_words(THREADS)) <= ShardCandidateParams::SHARED_BYTES) };
    // SAFETY: the launch provides the memory.
    let scratch = unsafe { Shared::carve(4, words) };
    // SAFETY: the whole block is here.
    let lower_ranks = unsafe { block_reduce_add::<THREADS>(scratch, before) };
    // SAFETY: as for `scratch`, behind it.
    let scratch = unsafe { Shared::carve(4 + 4 * words, words) };
    let total = block_reduce_add::<THREADS>(scratch, all);
    ShardCandidateCounts { lower_ranks, this_rank: candidates(params.rank), total }
}

/// The samples of a segment: [`RegularSamples::max_per_list`] places for each list, of which a shorter list uses the
/// first.
struct ShardSampleRow<K: Key> {
    keys: Global<K>,
    /// The items of each list.
    list_lengths: Global<u32>,
    samples: RegularSamples,
    order: KeyOrder<K>,
}

/// A sample, and its place.
struct ShardSample<T> {
    list: u32,
    index: u32,
    ordered_key: T,
}

impl<K: Key> ShardSampleRow<K> {
    #[inline(always)]
    fn sample(&self, at: u32) -> ShardSample<K::Ordered> {
        let max_per_list = self.samples.max_per_list.max(1);
        ShardSample {
            list: at / max_per_list,
            index: at % max_per_list,
            ordered_key: self.order.ordered(self.keys.load(at.into())),
        }
    }

    /// The number of samples of a list.
    #[inline(always)]
    fn sample_count(&self, list: u32) -> u32 {
        self.samples.count_in_list(self.list_lengths.load(list.into()))
    }

    /// How many samples of `list` come before `last` or are it. Of equal ones those of the lower rank come
    /// first, since their items have the lower indices.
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
