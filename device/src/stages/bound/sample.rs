//! Estimates a bound that is slightly worse than the k-th key from a small sample of the keys, so that the
//! filter can drop most other keys.
//!
//! A sample that contains a fraction f of the keys holds about k·f of the k best. The bound is therefore the
//! sampled key whose rank, counted from the best key, is somewhat more than k·f. [`sample_rank`] computes
//! that rank. In about one segment in a million, fewer than k keys pass this bound. The caller detects that
//! case, because it counts the keys that pass.
//!
//! The sample is stratified, so that neither sorted nor periodic input distorts the estimate. The segment is
//! divided into many equal *parts*, and each part contributes one *run* of up to 32 adjacent keys, which
//! starts at a pseudorandom position. The keys are loaded in *vectors* of 16 bytes, and stay in registers.
//!
//! All blocks of a group take the same sample, so they agree on the bound without a barrier. A group of many
//! blocks takes a [group sample](super::group_sample) instead, whose tighter bound is worth a barrier.

use crate::arch::{begin_stage, opaque, thread, warp};
use crate::group::BlockGroup;
use crate::primitives::extremes::block_extremes;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::ties::TiePreference;
use crate::source::{GlobalKeys, ItemSource};
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{KthSearch, refine};
use cluster_topk_abi::policy::{GridPolicy, sample_rank};

/// The maximum number of vectors that one thread samples.
const MAX_VECTORS_PER_THREAD: usize = 4;
/// The maximum number of keys in the vectors that one thread samples.
const MAX_KEYS_PER_THREAD: usize = 16;

/// The result of sampling a segment's keys.
#[derive(Clone, Copy, Debug)]
pub struct SampleEstimate<W> {
    /// The smallest ordered key in the sample, or [`OrderedKey::BEST`] in [`UNBOUNDED`](Self::UNBOUNDED).
    pub best_key: W,
    /// The estimated bound, which very probably admits the k best items.
    pub cutoff: Cutoff<W>,
}

impl<W: OrderedKey> SampleEstimate<W> {
    /// The estimate to use when no sample is taken. It admits every item.
    pub const UNBOUNDED: Self = Self { best_key: W::BEST, cutoff: Cutoff::ALL };
}

/// Describes which vectors of a segment are sampled: one run of adjacent vectors from each of many equal
/// parts of the segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct SampleLayout {
    /// Base-2 logarithm of the number of sampled vectors.
    log2_count: u32,
    /// The number of whole vectors in the segment.
    segment_vectors: u32,
    /// Base-2 logarithm of the number of vectors in a run. Runs are cheap, because loading a single vector
    /// takes as long as loading a whole cache line.
    log2_run_vectors: u32,
}

impl SampleLayout {
    /// Returns the layout of the largest sample whose number of vectors is a power of two and exceeds neither
    /// `max_vectors` nor `segment_vectors`. Both of these must be at least 1.
    #[inline(always)]
    pub(super) fn new(segment_vectors: u32, max_vectors: u32, log2_run_vectors: u32) -> Self {
        Self {
            log2_count: segment_vectors.min(max_vectors).bit_length().wrapping_sub(1),
            segment_vectors,
            log2_run_vectors,
        }
    }

    /// Returns the number of sampled vectors.
    #[inline(always)]
    pub(super) fn count(self) -> u32 {
        1u32.wrapping_shl(self.log2_count)
    }

    /// Returns the index within the segment of the sampled vector with number `sample_index`.
    #[inline(always)]
    pub(super) fn vector_index(self, sample_index: u32) -> u32 {
        let log2_run = self.log2_count.min(self.log2_run_vectors);
        let (segment_runs, log2_parts) =
            (self.segment_vectors.wrapping_shr(log2_run), self.log2_count.wrapping_sub(log2_run));
        let part = sample_index.wrapping_shr(log2_run);
        // `part_start` and `run` are positions in the segment, in units of one run.
        let part_start = (u64::from(part) * u64::from(segment_runs)).wrapping_shr(log2_parts) as u32;
        // Choose a pseudorandom run within the part. The constant is 2^32 divided by the golden ratio, but
        // any multiplicative hash would do. The product shifted by 32 scales `random` to the length of a
        // part.
        let random = part.wrapping_add(1).wrapping_mul(0x9e37_79b9);
        let run = part_start
            + ((u64::from(random) * u64::from(segment_runs.wrapping_shr(log2_parts))) >> 32) as u32;
        // The high bits of `sample_index` are `part`. Replace them with `run`, and keep the offset within the
        // run.
        sample_index.wrapping_add(run.wrapping_sub(part).wrapping_shl(log2_run))
    }
}

/// One thread's portion of the sampled keys, held in registers.
struct ThreadKeySample<K: Key> {
    ordered: [K::Ordered; MAX_KEYS_PER_THREAD],
    /// The index of the first key of each vector.
    first_indices: [u32; MAX_VECTORS_PER_THREAD],
    /// The number of this thread's vectors that belong to the sample. Its other vectors are ignored.
    vector_count: u32,
    /// If set, the thread contributes only this item instead of all its keys. The item consists of the
    /// thread's best key and the index of the first key of that key's vector.
    delegate: Option<(K::Ordered, u32)>,
}

impl<K: Key> ThreadKeySample<K> {
    const VECTORS_PER_THREAD: usize = GridPolicy::sample_vectors_per_thread(K::BYTES) as usize;

    /// Base-2 logarithm of the number of vectors in a run. A run has [`GridPolicy::MAX_SAMPLE_RUN`] keys,
    /// except for 64-bit keys, where it is one cache line.
    const LOG2_RUN_VECTORS: u32 =
        if K::BYTES > 4 { 3 } else { (GridPolicy::MAX_SAMPLE_RUN / K::PER_VEC16 as u32).ilog2() };

    /// Returns the thread's best sampled key, and the index of the first key of that key's vector.
    #[inline(always)]
    fn best(&self, preference: TiePreference) -> (K::Ordered, u32) {
        let mut best = (K::Ordered::WORST, self.first_indices[0]);
        for vector in 0..Self::VECTORS_PER_THREAD {
            let vector_keys = (0..K::PER_VEC16).map(|i| self.ordered[vector * K::PER_VEC16 + i]);
            let vector_best = vector_keys.fold(K::Ordered::WORST, Ord::min);
            // The vectors are in ascending order of index, so a later vector wins a tie only if larger
            // indices are preferred.
            let is_better = vector_best < best.0 || (vector_best == best.0 && preference.is_reversed());
            if is_better && (vector as u32) < self.vector_count {
                best = (vector_best, self.first_indices[vector]);
            }
        }
        best
    }
}

impl<K: Key> ItemSource<K::Ordered> for ThreadKeySample<K> {
    #[inline(always)]
    fn for_each(&self, mut visit: impl FnMut(K::Ordered, u32)) {
        if let Some((ordered, index)) = self.delegate {
            return visit(ordered, index);
        }
        for vector in 0..Self::VECTORS_PER_THREAD {
            if (vector as u32) < self.vector_count {
                // `opaque` stops the compiler from computing the preferences of all keys before the radix
                // passes, most of which do not need them.
                let first = opaque(self.first_indices[vector]);
                for i in 0..K::PER_VEC16 {
                    visit(self.ordered[vector * K::PER_VEC16 + i], first + i as u32);
                }
            }
        }
    }
}

/// Samples a segment of `len` keys, and returns a bound on its `k`-th best item. `capacity` is the number of
/// candidates that the filter can store. Returns [`SampleEstimate::UNBOUNDED`] if the segment is too short,
/// or `k` too large, for a sample to help.
///
/// If `samples_runs` is false, the sample consists of single vectors instead of runs. Such a sample takes
/// longer to load, but is not distorted when the best keys are stored next to each other. `while_loading` is
/// called once the sample's loads have been issued, and not at all if nothing is loaded.
///
/// If only a few sampled keys are to pass the bound, a thread rarely holds two of them. Each thread then
/// contributes just its best key, which is called its *delegate*. If the best keys are adjacent, however, a
/// thread can hold several, and more keys then pass the bound. Delegates are therefore used only if
/// `capacity` allows for the extra candidates.
///
/// # Safety
///
/// All threads of the block must call this function together, with the same arguments. Nothing else may use
/// the shared memory of `block` during the call.
#[inline(always)]
pub unsafe fn estimate_bound<K: Key, const THREADS: u32, const BUCKETS: u32>(
    block: &mut BlockGroup<THREADS, BUCKETS>,
    keys: &GlobalKeys<'_, K, THREADS>,
    k: u32,
    len: u32,
    preference: TiePreference,
    capacity: u32,
    samples_runs: bool,
    while_loading: impl FnOnce(),
) -> SampleEstimate<K::Ordered> {
    begin_stage!("sample");
    const {
        assert!(
            ThreadKeySample::<K>::VECTORS_PER_THREAD * K::PER_VEC16 <= MAX_KEYS_PER_THREAD
                && THREADS.is_power_of_two()
        )
    };
    // With at most four keys per thread, selecting from all keys is faster than sampling them first.
    if keys.vector_count() == 0 || len <= capacity.min(const { 4 * THREADS }) {
        return SampleEstimate::UNBOUNDED;
    }
    let log2_run_vectors = if samples_runs { ThreadKeySample::<K>::LOG2_RUN_VECTORS } else { 0 };
    let layout = SampleLayout::new(
        keys.vector_count(),
        const { ThreadKeySample::<K>::VECTORS_PER_THREAD as u32 * THREADS },
        log2_run_vectors,
    );
    // Positions past the end of the sample wrap around to its start. That avoids a branch, so all loads are
    // in flight together.
    let vector_indices: [u32; MAX_VECTORS_PER_THREAD] = core::array::from_fn(|i| {
        layout.vector_index((i as u32 * THREADS + thread::index()) & (layout.count() - 1))
    });
    let vectors = keys.load_vectors(vector_indices);
    while_loading();
    let sampled_keys = layout.count() * const { K::PER_VEC16 as u32 };
    // The rank, within the sample, of the key that becomes the bound.
    let rank = sample_rank(k, len, sampled_keys);
    if rank >= sampled_keys {
        return SampleEstimate::UNBOUNDED;
    }
    // The number of candidates in the worst case, if delegates are used. Each sampled vector then represents
    // `len >> layout.log2_count` keys of the segment, all of which pass the bound if the keys are sorted. The
    // first factor is the number of sampled vectors that may pass: `rank`, a quarter more for the slack that
    // `bound_from_sample` allows, and the vectors of one more run.
    let max_candidates = u64::from(rank + rank / 4 + const { 1 << ThreadKeySample::<K>::LOG2_RUN_VECTORS })
        * u64::from(len.wrapping_shr(layout.log2_count));
    let uses_delegates =
        samples_runs && rank <= THREADS / 4 && layout.count() >= THREADS && max_candidates <= capacity.into();

    // The array always has `MAX_KEYS_PER_THREAD` keys. If the vectors have fewer, `%` keeps the index in
    // bounds, and the extra keys are never used.
    let raw_keys =
        core::array::from_fn(|i| vectors[i / K::PER_VEC16 % MAX_VECTORS_PER_THREAD].get(i % K::PER_VEC16));
    let mut sample = ThreadKeySample::<K> {
        ordered: keys.key_order.ordered_array(&raw_keys),
        first_indices: vector_indices.map(|vector_index| keys.first_key_index(vector_index)),
        vector_count: layout.count().saturating_sub(thread::index()).div_ceil(THREADS),
        delegate: None,
    };
    let best_item = sample.best(preference);
    sample.delegate = uses_delegates.then_some(best_item);
    // At least `rank` sampled keys are at most the block's largest `range_end`, so the search can end there.
    // `best_of_lanes` guarantees that only if `rank <= THREADS`. Otherwise the search extends to `K::ONES`,
    // the largest possible ordered key.
    let range_end = best_of_lanes::<_, THREADS>(best_item.0, rank);
    let range_end =
        if rank <= THREADS { range_end.min(K::ONES.zero_extended()) } else { K::ONES.zero_extended() };
    // SAFETY: all threads of the block are here, and the sample has more than `rank` items. With delegates it
    // has `THREADS` items, and `rank` is at most a quarter of that.
    unsafe { bound_from_sample(block, &sample, best_item.0, range_end, rank, preference) }
}

/// Divides the block into sets of one, two or four adjacent threads, and returns the minimum of the ordered
/// key `best` over this thread's set. The sets are as large as possible, such that there are at least `rank`
/// of them.
///
/// Each set has a sampled key that equals its minimum. So if `rank` is at most `THREADS`, at least `rank`
/// sampled keys are as good as the worst of the sets' minima, and the histogram of the sample can end there.
/// Larger sets have better minima, which means narrower buckets and fewer atomic operations.
///
/// # Safety
///
/// All threads of the block must call this function together, with the same `rank`.
#[inline(always)]
unsafe fn best_of_lanes<W: OrderedKey, const THREADS: u32>(best: W, rank: u32) -> W {
    let mut set_best = best;
    for step in 0..2 {
        if rank <= THREADS >> (step + 1) {
            // SAFETY: the branch is uniform across the block.
            set_best = set_best.min(unsafe { warp::shuffle_xor(warp::FULL_MASK, set_best, 1 << step) });
        }
    }
    set_best
}

/// Returns a bound that admits the `rank` best items of `sample`, and at most a quarter more.
///
/// None of this thread's items may be better than `thread_min`. At least `rank` items of the whole sample
/// must have an ordered key that is at most the largest `thread_max` of the block's threads.
///
/// # Safety
///
/// All threads of the block must call this function together, with the same `rank`. Nothing else may use the
/// shared memory of `block` during the call.
#[inline(always)]
pub(super) unsafe fn bound_from_sample<S, W, const THREADS: u32, const BUCKETS: u32>(
    block: &mut BlockGroup<THREADS, BUCKETS>,
    sample: &S,
    thread_min: W,
    thread_max: W,
    rank: u32,
    preference: TiePreference,
) -> SampleEstimate<W>
where
    S: ItemSource<W>,
    W: OrderedKey,
{
    let (min_key, max_key) = block_extremes::<W, THREADS>(block.extremes_scratch(), thread_min, thread_max);
    let search = KthSearch { k: rank, min_key, max_key, slack: rank / 4, may_have_better: false };
    SampleEstimate { best_key: min_key, cutoff: refine(block, sample, preference, search) }
}
