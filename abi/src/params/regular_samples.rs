use super::KernelParams;

/// Regular samples of sorted lists: every [`step`](Self::step)-th item of each. They tell which items can be
/// among the k best of all lists.
///
/// If [`samples_for_k`](Self::samples_for_k) samples are as good as one of them or better, then so are `samples_for_k × step` ≥ k
/// items. What comes behind that sample in the order of all items is not among the k best. So a list with `n`
/// of the `samples_for_k` best samples has at most `(n + 1) × step − 1` of the k best, its first ones.
///
/// Sorting by regular samples (Shi and Schaeffer, 1992) bounds its parts in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct RegularSamples {
    /// The number of lists.
    pub lists: u32,
    /// Items from a sample to the next, at least 1.
    pub step: u32,
    /// The samples of a list of k items: no list has more.
    pub max_per_list: u32,
    /// The number of best samples that stand for k items.
    pub samples_for_k: u32,
}

impl RegularSamples {
    /// The samples of a list of k items, or up to twice as many. More would take longer to search, fewer
    /// would let more items through.
    const TARGET_PER_LIST: u32 = 32;

    /// The samples of `lists` lists of up to `k` items, of which the `k` best are wanted; both are at least
    /// 1.
    #[must_use]
    pub const fn new(lists: u32, k: u32) -> Self {
        let step = if k < Self::TARGET_PER_LIST { 1 } else { k / Self::TARGET_PER_LIST };
        Self { lists, step, max_per_list: k / step, samples_for_k: k.div_ceil(step) }
    }

    /// The samples of a list of `items` items.
    #[must_use]
    #[inline(always)]
    pub const fn count_in_list(self, items: u32) -> u32 {
        // A kernel has no path for a division by zero.
        items / if self.step == 0 { 1 } else { self.step }
    }

    /// How many items of a list can be among the k best: the list has `items` items, and `best` of its
    /// samples are among the best.
    #[must_use]
    #[inline(always)]
    pub const fn candidates_in_list(self, items: u32, best: u32) -> u32 {
        let max = (best + 1).saturating_mul(self.step) - 1;
        if items < max { items } else { max }
    }

    /// No more items than this are candidates, whatever the keys.
    #[must_use]
    #[inline(always)]
    pub const fn max_candidates(self) -> u64 {
        self.samples_for_k as u64 * self.step as u64 + self.lists as u64 * (self.step as u64 - 1)
    }
}

/// Parameters of the kernels `place_candidates`, which copy items of this rank's sorted lists to where the
/// ranks add up theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ShardCandidateParams {
    /// A call whose segments are the lists. Its outputs have a row for each segment, in which the items of
    /// all ranks find room.
    pub call: KernelParams,
    /// The samples of all ranks' lists.
    pub samples: RegularSamples,
    /// Device address of their keys: for each segment [`RegularSamples::max_per_list`] keys of each rank. If it is
    /// 0, all items of the lists are copied to the start of their row, and the rest is not used.
    pub sample_keys: u64,
    /// Device address of the number of items in each rank's lists, a `u32` each.
    pub list_lengths: u64,
    /// Device address of the number of all ranks' candidates for each segment, a `u32` each, which the
    /// kernel writes.
    pub candidate_counts: u64,
    /// Which of the ranks this is.
    pub rank: u32,
    /// Blocks for each segment, at least 1.
    pub blocks_per_segment: u32,
}

impl ShardCandidateParams {
    /// Dynamic shared memory of a block, in bytes: a word, and two for each of 8 warps.
    pub const SHARED_BYTES: u32 = 4 * (1 + 2 * 8);
}

#[cfg(test)]
mod tests {
    use super::RegularSamples;

    #[test]
    fn samples_stand_for_k_items() {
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
            // All of the best samples in one list, and the first items of the others.
            let candidates = samples.candidates_in_list(u32::MAX, samples.samples_for_k);
            let others = 7 * samples.candidates_in_list(u32::MAX, 0);
            assert_eq!(u64::from(candidates) + u64::from(others), samples.max_candidates(), "{samples:?}");
        }
        assert_eq!(
            RegularSamples::new(8, 6400),
            RegularSamples { lists: 8, step: 200, max_per_list: 32, samples_for_k: 32 }
        );
        assert_eq!(RegularSamples::new(8, 6400).candidates_in_list(150, 3), 150);
    }
}
