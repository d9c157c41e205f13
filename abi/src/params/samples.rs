use super::KernelParams;

/// Regular samples of sorted lists: every [`step`](Self::step)-th item of each. They tell which items can be
/// among the k best of all lists.
///
/// If [`wanted`](Self::wanted) samples are as good as one of them or better, then so are `wanted × step` ≥ k
/// items. What comes behind that sample in the order of all items is not among the k best. So a list with `n`
/// of the `wanted` best samples has at most `(n + 1) × step − 1` of the k best, its first ones.
///
/// Sorting by regular samples (Shi and Schaeffer, 1992) bounds its parts in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Samples {
    /// The number of lists.
    pub lists: u32,
    /// Items from a sample to the next, at least 1.
    pub step: u32,
    /// The samples of a list of k items: no list has more.
    pub max_per_list: u32,
    /// The number of best samples that stand for k items.
    pub wanted: u32,
}

impl Samples {
    /// The samples of a list of k items, or up to twice as many. More would take longer to search, fewer
    /// would let more items through.
    const OF_A_LIST: u32 = 32;

    /// The samples of `lists` lists of up to `k` items, of which the `k` best are wanted; both are at least
    /// 1.
    #[must_use]
    pub const fn new(lists: u32, k: u32) -> Self {
        let step = if k < Self::OF_A_LIST { 1 } else { k / Self::OF_A_LIST };
        Self { lists, step, max_per_list: k / step, wanted: k.div_ceil(step) }
    }

    /// The samples of a list of `items` items.
    #[must_use]
    #[inline(always)]
    pub const fn of_list(self, items: u32) -> u32 {
        // A kernel has no path for a division by zero.
        items / if self.step == 0 { 1 } else { self.step }
    }

    /// How many items of a list can be among the k best: the list has `items` items, and `best` of its
    /// samples are among the best.
    #[must_use]
    #[inline(always)]
    pub const fn candidates(self, items: u32, best: u32) -> u32 {
        let max = (best + 1).saturating_mul(self.step) - 1;
        if items < max { items } else { max }
    }

    /// No more items than this are candidates, whatever the keys.
    #[must_use]
    #[inline(always)]
    pub const fn max_candidates(self) -> u64 {
        self.wanted as u64 * self.step as u64 + self.lists as u64 * (self.step as u64 - 1)
    }
}

/// Parameters of the kernels `place_candidates`, which copy items of this rank's sorted lists to where the
/// ranks add up theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct CandidateParams {
    /// A call whose segments are the lists. Its outputs have a row for each segment, in which the items of
    /// all ranks find room.
    pub call: KernelParams,
    /// The samples of all ranks' lists.
    pub samples: Samples,
    /// Device address of their keys: for each segment [`Samples::max_per_list`] keys of each rank. If it is
    /// 0, all items of the lists are copied to the start of their row, and the rest is not used.
    pub keys: u64,
    /// Device address of the number of items in each rank's lists, a `u32` each.
    pub items: u64,
    /// Device address of the number of all ranks' candidates for each segment, a `u32` each, which the
    /// kernel writes.
    pub counts: u64,
    /// Which of the ranks this is.
    pub rank: u32,
    /// Blocks for each segment, at least 1.
    pub blocks_per_segment: u32,
}

impl CandidateParams {
    /// Dynamic shared memory of a block, in bytes: a word, and two for each of 8 warps.
    pub const SHARED_BYTES: u32 = 4 * (1 + 2 * 8);
}

#[cfg(test)]
mod tests {
    use super::Samples;

    #[test]
    fn samples_stand_for_k_items() {
        for k in [1, 2, 63, 64, 65, 127, 128, 1000, 4096, 100_000, i32::MAX as u32] {
            let samples = Samples::new(8, k);
            assert!(
                samples.wanted * samples.step >= k && (samples.wanted - 1) * samples.step < k,
                "{samples:?}"
            );
            assert!(
                (samples.max_per_list..=samples.max_per_list + 1).contains(&samples.wanted),
                "{samples:?}"
            );
            assert!(samples.max_per_list < 2 * Samples::OF_A_LIST, "{samples:?}");
            // All of the best samples in one list, and the first items of the others.
            let candidates = samples.candidates(u32::MAX, samples.wanted);
            let others = 7 * samples.candidates(u32::MAX, 0);
            assert_eq!(u64::from(candidates) + u64::from(others), samples.max_candidates(), "{samples:?}");
        }
        assert_eq!(Samples::new(8, 6400), Samples { lists: 8, step: 200, max_per_list: 32, wanted: 32 });
        assert_eq!(Samples::new(8, 6400).candidates(150, 3), 150);
    }
}
