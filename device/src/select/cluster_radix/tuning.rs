//! The compile-time parameters of a cluster radix kernel: its policy (as in CUB), how it loads the keys that
//! do not fit in shared memory, and whether it uses the search for large k.

use crate::primitives::bucket_sort::{BucketSortResult, BucketSortScratch};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use cluster_topk_abi::policy::ClusterPolicy;
use cluster_topk_abi::policy::tunables::RADIX_THREADS;

/// The compile-time parameters of a cluster radix kernel.
pub trait RadixTuning: Copy + core::fmt::Debug {
    /// The sizes of the blocks and of their buffers. The policy must be [valid](ClusterPolicy::is_valid).
    const POLICY: ClusterPolicy;
    /// Whether all keys reach the threads through a ring of *stages*, which are refilled during a loop over
    /// the keys if the keys do not all fit. A stage is a buffer in shared memory for one *chunk*, which is
    /// the keys of one bulk copy. Without streaming, each stage keeps one chunk for the whole kernel, and the
    /// threads load the other chunks directly from global memory.
    const STREAMS_CHUNKS: bool = false;
    /// Whether the kernel uses the search for large k (the module `large_k`), which requires
    /// [`Self::STREAMS_CHUNKS`]. That search gives correct results for any k.
    const USES_LARGE_K_SEARCH: bool = false;

    /// Sorts `count` items in place with [`bucket_sort`](crate::primitives::bucket_sort::bucket_sort()),
    /// using all threads of the block. `count` may be up to the capacity of the sort policy, which
    /// [`ClusterPolicy::sort_policy`] returns. Indices above `last_index` are clamped to `last_index`.
    ///
    /// # Safety
    ///
    /// The conditions of [`bucket_sort`](crate::primitives::bucket_sort::bucket_sort()) apply.
    unsafe fn sort<W: OrderedKey>(
        items: SharedItems<W, u32>,
        scratch: BucketSortScratch<W>,
        count: u32,
        last_index: u32,
    ) -> BucketSortResult<W, u32>;
}

/// Implements [`RadixTuning::sort`] for blocks of `$threads` threads. This is a macro because the sort takes
/// the number of threads as a const generic argument, which cannot be computed from `Self::POLICY`.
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
                let sort_policy = Self::POLICY.sort_policy();
                assert!(sort_policy.threads == $threads && sort_policy.items_per_thread == 4);
            }
            $crate::primitives::bucket_sort::bucket_sort::<W, u32, $threads, 4, _>(
                items,
                scratch,
                count,
                $crate::primitives::ordered_key::OrderedKey::bit_length(last_index),
                |slot| items.index(slot).min(last_index),
                |slot, _| items.ordered(slot),
                $crate::primitives::bucket_sort::BitonicFallback,
            )
        }
    };
}

/// The tuning `T` with streamed chunks, and with the search for large k if `LARGE_K` is true.
///
/// A launch with this tuning needs contiguous segments, and may have at most
/// [`pipeline_stages`](ClusterPolicy::pipeline_stages) stages.
#[derive(Clone, Copy, Debug)]
pub struct StreamedTuning<T, const LARGE_K: bool>(core::marker::PhantomData<T>);

/// The tuning of `radix_ring`, which streams its chunks and finds a bound on the k-th key before its first
/// radix pass.
pub type RingTuning<T> = StreamedTuning<T, false>;

/// The tuning of `radix_large_k`, which streams its chunks and uses the search for large k.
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

/// The tuning of `radix_resident`, from which [`RingTuning`] and [`LargeKTuning`] are derived.
#[derive(Clone, Copy, Debug)]
pub struct DefaultTuning;

impl RadixTuning for DefaultTuning {
    const POLICY: ClusterPolicy = ClusterPolicy::DEFAULT;
    impl_tuning_sort!(RADIX_THREADS);
}
