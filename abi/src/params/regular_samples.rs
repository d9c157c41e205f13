//! Parameters for a top-k across several GPUs, and the sampling scheme that limits how many items each GPU
//! must send.

use super::KernelParams;

/// A sampling scheme for sorted lists that takes every [`step`](Self::step)-th item of each list. The samples
/// show which items can be among the k best of all lists.
///
/// Each sample represents `step` items: itself, and the `step − 1` better items just before it. The best
/// [`samples_for_k`](Self::samples_for_k) samples of all lists therefore represent at least k items, so an
/// item that is worse than all of these samples cannot be among the k best. If `n` of these samples come from
/// one list, only that list's first `(n + 1) × step − 1` items can be among the k best. Those items are the
/// list's *candidates*.
///
/// Parallel sorting by regular sampling (Shi and Schaeffer, 1992) bounds the size of its partitions in the
/// same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct RegularSamples {
    /// Number of lists.
    pub lists: u32,
    /// Distance between consecutive samples, in items; at least 1.
    pub step: u32,
    /// Number of samples in a full list of k items.
    pub max_per_list: u32,
    /// The smallest number of samples that together represent at least k items.
    pub samples_for_k: u32,
}

impl RegularSamples {
    /// The target number of samples in a list of k items. Rounding can make the actual number up to twice as
    /// large. More samples would take longer to search, and fewer would leave more candidates.
    const TARGET_PER_LIST: u32 = 32;

    /// Returns the scheme for finding the `k` best items of `lists` lists, each of which has up to `k` items.
    /// Both arguments must be at least 1.
    #[must_use]
    pub const fn new(lists: u32, k: u32) -> Self {
        let step = if k < Self::TARGET_PER_LIST { 1 } else { k / Self::TARGET_PER_LIST };
        Self { lists, step, max_per_list: k / step, samples_for_k: k.div_ceil(step) }
    }

    /// Returns the number of samples in a list of `items` items.
    #[must_use]
    #[inline(always)]
    pub const fn count_in_list(self, items: u32) -> u32 {
        // `step` is never 0, but the check keeps a panic path out of the kernel.
        items / if self.step == 0 { 1 } else { self.step }
    }

    /// Returns how many of a list's `items` items can be among the k best, given that the list has
    /// `best_samples` of the [`samples_for_k`](Self::samples_for_k) best samples.
    #[must_use]
    #[inline(always)]
    pub const fn candidates_in_list(self, items: u32, best_samples: u32) -> u32 {
        let max_candidates = (best_samples + 1).saturating_mul(self.step) - 1;
        if items < max_candidates { items } else { max_candidates }
    }

    /// Returns an upper bound on the total number of candidates in all lists, for any keys.
    #[must_use]
    #[inline(always)]
    pub const fn max_candidates(self) -> u64 {
        self.samples_for_k as u64 * self.step as u64 + self.lists as u64 * (self.step as u64 - 1)
    }
}

/// Parameters of the kernel `shard_candidates`, in a top-k across several GPUs (*ranks*). The kernel copies
/// the candidates from this rank's sorted lists into the buffer that the ranks then all-reduce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ShardCandidateParams {
    /// The parameters of a call whose segments are this rank's lists. Each segment has an output row with
    /// space for the candidates of all ranks.
    pub call: KernelParams,
    /// How the lists of all ranks were sampled.
    pub samples: RegularSamples,
    /// Device address of the sampled keys. Each segment has [`RegularSamples::max_per_list`] keys from each
    /// rank.
    ///
    /// If the address is 0, the kernel copies each whole list to the start of its output row, and ignores
    /// `samples`, `list_lengths`, `candidate_counts` and `rank`.
    pub sample_keys: u64,
    /// Device address of one `u32` per rank: the number of items in that rank's lists.
    pub list_lengths: u64,
    /// Device address of one `u32` per segment, which receives the total number of candidates of all ranks.
    pub candidate_counts: u64,
    /// The index of this rank.
    pub rank: u32,
    /// Number of blocks per segment; at least 1.
    pub blocks_per_segment: u32,
}

impl ShardCandidateParams {
    /// Dynamic shared memory per block, in bytes: one word, plus two words for each of the 8 warps.
    pub const SHARED_BYTES: u32 = 4 * (1 + 2 * 8);
}

#[cfg(test)]
mod tests {
    use super::RegularSamples;

    #[test]
    fn best_samples_represent_k_items_and_bound_the_candidates() {
        for k in [1, 2, 63, 64, 65, 127, 128, 1000, 4096, 100_000, i32::MAX as u32] {
            let samples = RegularSamples::new(8, k);
            assert!(
                samples.samples_for_k * samples.step >= k && (samples.samples_for_k - 1) * samples.step < k,
                "{samples:?}"
            );
            assert!(
                (samples.max_per_list..=samples.max_per_list + 1).contains(&samples.samples_for_k),
                "{samples:?}"
            );
            assert!(samples.max_per_list < 2 * RegularSamples::TARGET_PER_LIST, "{samples:?}");
            // The first list has all of the best samples, and the seven other lists have none of them.
            let in_first_list = samples.candidates_in_list(u32::MAX, samples.samples_for_k);
            let in_other_lists = 7 * samples.candidates_in_list(u32::MAX, 0);
            assert_eq!(
                u64::from(in_first_list) + u64::from(in_other_lists),
                samples.max_candidates(),
                "{samples:?}"
            );
        }
        assert_eq!(
            RegularSamples::new(8, 6400),
            RegularSamples { lists: 8, step: 200, max_per_list: 32, samples_for_k: 32 }
        );
        assert_eq!(RegularSamples::new(8, 6400).candidates_in_list(150, 3), 150);
    }
}
