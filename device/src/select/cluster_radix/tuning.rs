//! The compile-time parameters of a cluster kernel: its policy (as in CUB), how it loads the keys that do not
//! fit shared memory, and whether it has the search for large k.

use crate::primitives::bucket_sort::{BucketSortResult, BucketSortScratch};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use cluster_topk_abi::policy::ClusterPolicy;
use cluster_topk_abi::policy::tunables::RADIX_THREADS;

/// The compile-time parameters of a cluster kernel.
pub trait RadixTuning: Copy + core::fmt::Debug {
    /// The policy; valid.
    const POLICY: ClusterPolicy;
    /// Whether all chunks are streamed through a ring of stages in shared memory, again in every pass.
    /// Otherwise each stage keeps its chunk, and the threads load the chunks without a stage from global
    /// memory.
    const STREAMS_CHUNKS: bool = false;
    /// Whether the search is the one for large k, which streams its chunks. It is right for any k.
    const USES_LARGE_K_SEARCH: bool = false;

    /// Sorts items in place by [`bucket_sort`](crate::primitives::bucket_sort::bucket_sort()), with as many
    /// threads as the policy says, for up to as many items as its [`order`](ClusterPolicy::order) holds.
    /// Indices above `last_index` count as that.
    ///
    /// # Safety
    ///
    /// That of [`bucket_sort`](crate::primitives::bucket_sort::bucket_sort()).
    unsafe fn sort<W: OrderedKey>(
        items: SharedItems<W, u32>,
        scratch: BucketSortScratch<W>,
        count: u32,
        last_index: u32,
    ) -> BucketSortResult<W, u32>;
}

/// Implements [`RadixTuning::sort`] for a number of threads, which is a compile-time parameter of the sort.
#[macro_export]
macro_rules! impl_tuning_sort {
    ($threads:tt) => {
        #[inline(always)]
        unsafe fn sort<W: $crate::primitives::ordered_key::OrderedKey>(
            items: $crate::primitives::items::SharedItems<W, u32>,
            scratch: $crate::primitives::bucket_sort::BucketSortScratch<W>,
            count: u32,
            last_index: u32,
        ) -> $crate::primitives::bucket_sort::BucketSortResult<W, u32> {
            const {
                let order = Self::POLICY.order();
                assert!(order.threads == $threads && order.items_per_thread == 4);
            }
            $crate::primitives::bucket_sort::bucket_sort::<W, u32, $threads, 4, _>(
                items,
                scratch,
                count,
                $crate::primitives::ordered_key::OrderedKey::bit_length(last_index),
                |at| items.index(at).min(last_index),
                |at, _| items.ordered(at),
                $crate::primitives::bucket_sort::BitonicFallback,
            )
        }
    };
}

/// The tuning `T`, but with streamed chunks, and with the search for large k or without. Its launches are
/// over adjacent keys, with at most as many stages as [`pipeline_stages`](ClusterPolicy::pipeline_stages).
#[derive(Clone, Copy, Debug)]
pub struct StreamedTuning<T, const LARGE_K: bool>(core::marker::PhantomData<T>);

/// The search by delegates and a candidate buffer, over streamed chunks.
pub type RingTuning<T> = StreamedTuning<T, false>;

/// The search for large k.
pub type LargeKTuning<T> = StreamedTuning<T, true>;

impl<T: RadixTuning, const LARGE_K: bool> RadixTuning for StreamedTuning<T, LARGE_K> {
    const POLICY: ClusterPolicy = T::POLICY;
    const STREAMS_CHUNKS: bool = true;
    const USES_LARGE_K_SEARCH: bool = LARGE_K;

    #[inline(always)]
    unsafe fn sort<W: OrderedKey>(
        items: SharedItems<W, u32>,
        scratch: BucketSortScratch<W>,
        count: u32,
        last_index: u32,
    ) -> BucketSortResult<W, u32> {
        T::sort(items, scratch, count, last_index)
    }
}

/// The tuning of the library's kernels.
#[derive(Clone, Copy, Debug)]
pub struct DefaultTuning;

impl RadixTuning for DefaultTuning {
    const POLICY: ClusterPolicy = ClusterPolicy::DEFAULT;
    impl_tuning_sort!(RADIX_THREADS);
}
