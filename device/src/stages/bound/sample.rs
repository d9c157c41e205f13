//! The sample: estimates a key slightly worse than the k-th from a small part of the keys, so that the filter
//! can drop most of the others.
//!
//! A sample of a fraction f of the keys holds about k·f of the k best, and its key of a slightly greater rank
//! is the bound ([`sample_rank`]). With that rank, fewer than k keys are within the bound in about one
//! segment in a million. The caller notices, since it counts the keys within the bound. All blocks of a group
//! take the same sample, which saves a barrier; if they are many, a [sample of the
//! group](super::group_sample) gains more. The sample is stratified: each of many equal parts of the segment
//! gives a run of up to 32 neighbouring keys at a random place, so that neither sorted nor periodic
//! input distorts the estimate. The sampled keys stay in registers.

use crate::arch::{begin_stage, opaque, thread, warp};
use crate::group::BlockGroup;
use crate::primitives::extremes::block_extremes;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::ties::TiePreference;
use crate::source::{GlobalKeys, ItemSource};
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{KthSearch, refine};
use cluster_topk_abi::policy::{GridPolicy, sample_rank};

/// The most vectors of a thread, and the most keys in them.
const MAX_VECTORS_PER_THREAD: usize = 4;
const MAX_KEYS_PER_THREAD: usize = 16;

/// What a sample says of a segment.
#[derive(Clone, Copy, Debug)]
pub struct SampleEstimate<W> {
    /// The best key of the sample.
    pub best_key: W,
    /// An item that is probably worse than the k-th.
    pub cutoff: Cutoff<W>,
}

impl<W: OrderedKey> SampleEstimate<W> {
    /// What is known without a sample.
    pub const UNBOUNDED: Self = Self { best_key: W::BEST, cutoff: Cutoff::ALL };
}

/// The sampled vectors of a segment: neighbours from each of many equal parts.
#[derive(Clone, Copy, Debug)]
pub(super) struct SampleLayout {
    /// The number of sampled vectors: two to this power.
    log2_count: u32,
    segment_vectors: u32,
    /// The binary logarithm of the number of neighbours. A vector alone takes as long to load as a line of
    /// the cache.
    log2_run_vectors: u32,
}

impl SampleLayout {
    /// Samples the greatest power of two of vectors that is at most `max` and at most the number of vectors.
    /// Both are at least 1.
    #[inline(always)]
    pub(super) fn new(segment_vectors: u32, max: u32, log2_run_vectors: u32) -> Self {
        Self {
            log2_count: segment_vectors.min(max).bit_length().wrapping_sub(1),
            segment_vectors,
            log2_run_vectors,
        }
    }

    #[inline(always)]
    pub(super) fn count(self) -> u32 {
        1u32.wrapping_shl(self.log2_count)
    }

    /// Sampled vector `nth`. The neighbours of a part begin at a pseudorandom place.
    #[inline(always)]
    pub(super) fn vector_index(self, nth: u32) -> u32 {
        let neighbours = self.log2_count.min(self.log2_run_vectors);
        let (places, bits) =
            (self.segment_vectors.wrapping_shr(neighbours), self.log2_count.wrapping_sub(neighbours));
        let part = nth.wrapping_shr(neighbours);
        let first = (u64::from(part) * u64::from(places)).wrapping_shr(bits) as u32;
        // Any multiplicative hash will do.
        let random = part.wrapping_add(1).wrapping_mul(0x9e37_79b9);
        let place = first + ((u64::from(random) * u64::from(places.wrapping_shr(bits))) >> 32) as u32;
        nth.wrapping_add(place.wrapping_sub(part).wrapping_shl(neighbours))
    }
}

/// A thread's sampled keys, in registers.
struct ThreadKeySample<K: Key> {
    ordered: [K::Ordered; MAX_KEYS_PER_THREAD],
    /// The index of the first key of each vector.
    first_indices: [u32; MAX_VECTORS_PER_THREAD],
    /// The number of vectors that are part of the sample.
    vector_count: u32,
    /// If only the thread's best key counts: that key, and the index of the first key of its vector.
    delegate: Option<(K::Ordered, u32)>,
}

impl<K: Key> ThreadKeySample<K> {
    const VECTORS_PER_THREAD: usize = GridPolicy::sample_vectors_per_thread(K::BYTES) as usize;

    /// The binary logarithm of the number of neighbouring vectors: they hold [`GridPolicy::MAX_SAMPLE_RUN`]
    /// keys, or are a line of the cache.
    const LOG2_RUN_VECTORS: u32 =
        if K::BYTES > 4 { 3 } else { (GridPolicy::MAX_SAMPLE_RUN / K::PER_VEC16 as u32).ilog2() };

    /// The best key, and the index of the first key of its vector.
    #[inline(always)]
    fn best(&self, preference: TiePreference) -> (K::Ordered, u32) {
        let mut best = (K::Ordered::WORST, self.first_indices[0]);
        for nth in 0..Self::VECTORS_PER_THREAD {
            let of_vector = (0..K::PER_VEC16).map(|lane| self.ordered[nth * K::PER_VEC16 + lane]);
            let of_vector = of_vector.fold(K::Ordered::WORST, Ord::min);
            // Vectors come in the order of their indices.
            let is_better = of_vector < best.0 || (of_vector == best.0 && preference.is_reversed());
            if is_better && (nth as u32) < self.vector_count {
                best = (of_vector, self.first_indices[nth]);
            }
        }
        best
    }
}

impl<K: Key> ItemSource<K::Ordered> for ThreadKeySample<K> {
    #[inline(always)]
    fn for_each(&self, mut each: impl FnMut(K::Ordered, u32)) {
        if let Some((ordered, index)) = self.delegate {
            return each(ordered, index);
        }
        for nth in 0..Self::VECTORS_PER_THREAD {
            if (nth as u32) < self.vector_count {
                // Opaque, so that the compiler does not compute the preferences of all keys ahead of the
                // passes, most of which need none.
                let first = opaque(self.first_indices[nth]);
                for lane in 0..K::PER_VEC16 {
                    each(self.ordered[nth * K::PER_VEC16 + lane], first + lane as u32);
                }
            }
        }
    }
}

/// Bounds the item of rank `k` of a segment of `len` keys, for a filter that has `room` for so many
/// candidates.
///
/// A sample that is not `in_runs` has single vectors. It takes longer, and is not misled if the best keys lie
/// side by side. `meanwhile` is called once the loads have been issued.
///
/// If few of the sampled keys are wanted, only the best of each thread counts. A thread rarely holds two of
/// them, unless the best keys lie side by side. Then the bound is looser, so each thread gives all its keys
/// unless the buffer has room for more candidates.
///
/// # Safety
///
/// All threads of the block call it together, and nobody else uses its memory.
#[inline(always)]
pub unsafe fn estimate_bound<K: Key, const THREADS: u32, const BUCKETS: u32>(
    block: &mut BlockGroup<THREADS, BUCKETS>,
    keys: &GlobalKeys<'_, K, THREADS>,
    k: u32,
    len: u32,
    preference: TiePreference,
    room: u32,
    in_runs: bool,
    meanwhile: impl FnOnce(),
) -> SampleEstimate<K::Ordered> {
    begin_stage!("sample");
    const {
        assert!(
            ThreadKeySample::<K>::VECTORS_PER_THREAD * K::PER_VEC16 <= MAX_KEYS_PER_THREAD
                && THREADS.is_power_of_two()
        )
    };
    // For up to four keys of each thread, selecting takes less time than sampling.
    if keys.vector_count() == 0 || len <= room.min(const { 4 * THREADS }) {
        return SampleEstimate::UNBOUNDED;
    }
    let neighbours = if in_runs { ThreadKeySample::<K>::LOG2_RUN_VECTORS } else { 0 };
    let parts = SampleLayout::new(
        keys.vector_count(),
        const { ThreadKeySample::<K>::VECTORS_PER_THREAD as u32 * THREADS },
        neighbours,
    );
    // Vectors beyond the sample repeat its first ones: without a branch all loads are in flight together.
    let numbers: [u32; MAX_VECTORS_PER_THREAD] = core::array::from_fn(|nth| {
        parts.vector_index((nth as u32 * THREADS + thread::index()) & (parts.count() - 1))
    });
    let vectors = keys.load_vectors(numbers);
    meanwhile();
    let sampled = parts.count() * const { K::PER_VEC16 as u32 };
    let rank = sample_rank(k, len, sampled);
    if rank >= sampled {
        return SampleEstimate::UNBOUNDED;
    }
    // Each sampled vector stands for `len >> parts.bits` keys. If keys are sorted, all of these pass, and so
    // do those up to the next run.
    let loosest = u64::from(rank + rank / 4 + const { 1 << ThreadKeySample::<K>::LOG2_RUN_VECTORS })
        * u64::from(len.wrapping_shr(parts.log2_count));
    let takes_best = in_runs && rank <= THREADS / 4 && parts.count() >= THREADS && loosest <= room.into();

    let held = core::array::from_fn(|nth| {
        vectors[nth / K::PER_VEC16 % MAX_VECTORS_PER_THREAD].get(nth % K::PER_VEC16)
    });
    let mut sample = ThreadKeySample::<K> {
        ordered: keys.key_order.ordered_array(&held),
        first_indices: numbers.map(|number| keys.first_key_index(number)),
        vector_count: parts.count().saturating_sub(thread::index()).div_ceil(THREADS),
        delegate: None,
    };
    let best = sample.best(preference);
    sample.delegate = takes_best.then_some(best);
    let reached = best_among_neighbors::<_, THREADS>(best.0, rank);
    let reached =
        if rank <= THREADS { reached.min(K::ONES.zero_extended()) } else { K::ONES.zero_extended() };
    // SAFETY: there are more keys than the rank says.
    unsafe { bound_from_sample(block, &sample, best.0, reached, rank, preference) }
}

/// The best key of a few neighbouring threads, of which each has its `best`. The threads form at least `rank`
/// such groups, if they are as many. So `rank` keys are within the worst result, where a histogram can end.
/// Larger groups give a better key, and so narrower buckets and fewer atomic operations.
///
/// # Safety
///
/// All threads of the block call it together with the same `rank`.
#[inline(always)]
unsafe fn best_among_neighbors<W: OrderedKey, const THREADS: u32>(best: W, rank: u32) -> W {
    let mut reached = best;
    for step in 0..2 {
        if rank <= THREADS >> (step + 1) {
            // SAFETY: the branch is the same in the whole block.
            reached = reached.min(unsafe { warp::shuffle_xor(warp::FULL_MASK, reached, 1 << step) });
        }
    }
    reached
}

/// Bounds the item of rank `rank` of a sample. None of this thread's items is better than `least`, and at
/// least `rank` items are within the greatest `greatest` of all threads.
///
/// # Safety
///
/// As for [`sample`].
#[inline(always)]
pub(super) unsafe fn bound_from_sample<S, W, const THREADS: u32, const BUCKETS: u32>(
    block: &mut BlockGroup<THREADS, BUCKETS>,
    sample: &S,
    least: W,
    greatest: W,
    rank: u32,
    preference: TiePreference,
) -> SampleEstimate<W>
where
    S: ItemSource<W>,
    W: OrderedKey,
{
    let (min_key, max_key) = block_extremes::<W, THREADS>(block.extremes_scratch(), least, greatest);
    let search = KthSearch { k: rank, min_key, max_key, slack: rank / 4, may_have_better: false };
    SampleEstimate { best_key: min_key, cutoff: refine(block, sample, preference, search) }
}
