//! Decides how the cluster radix kernel bounds the k-th key before its first radix pass.
//!
//! The keys are divided into small *key groups*, which are unrelated to the group of blocks that works on a
//! segment. The best key of each key group is its *delegate*. The k-th best delegate is a valid bound on the
//! k-th key. Keys are *resident* if they stay in shared memory, rather than being read again from global
//! memory.

use super::{ClusterPartition, SegmentSplit};
use crate::key_order::KeyWidth;

/// With fewer delegates per selected item than this, the bound would be too loose to be useful.
const MIN_DELEGATES_PER_ITEM: u32 = 4;

/// Returns the number of keys in the group from which one delegate is taken. A group consists of the keys
/// that a thread holds at one time: two 16-byte vectors, or one vector if the keys are narrower than 32 bits.
#[must_use]
pub const fn keys_per_delegate(key_width: KeyWidth) -> u32 {
    let vectors = if key_width.bytes() < 4 { 1 } else { 2 };
    vectors * 16 / key_width.bytes()
}

/// The delegates from which the k-th key is bounded before the radix passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BoundSource {
    /// No bound is computed, because there are too few delegates.
    None,
    /// The bound comes from the delegates of all keys.
    AllDelegates,
    /// The bound comes only from the delegates of the keys that stay in shared memory. The other keys then
    /// need to be read only once.
    ResidentDelegates,
}

/// The number of key groups (and so of delegates) in a segment, and the cluster's capacity for candidates.
/// The host and all blocks of a cluster compute the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DelegateGroups {
    /// Number of groups in all chunks of the segment, rounded down.
    pub total_groups: u32,
    /// Number of groups that stay in shared memory, rounded down. It equals `total_groups` if all keys stay
    /// there.
    pub resident_groups: u32,
    /// Total number of candidates that the lists of all working blocks can hold.
    pub candidate_capacity: u32,
}

impl DelegateGroups {
    /// Counts the groups of a segment, for blocks that each hold `stages` chunks in shared memory and have a
    /// list for `list_capacity` candidates.
    #[must_use]
    pub const fn new(
        split: &SegmentSplit,
        partition: &ClusterPartition,
        key_width: KeyWidth,
        stages: u32,
        list_capacity: u32,
    ) -> Self {
        let group_keys_log2 = keys_per_delegate(key_width).trailing_zeros();
        let total_groups = split.bulk_keys >> group_keys_log2;
        let working_blocks = partition.effective_width;
        let resident_groups = if partition.max_rank_chunks() <= stages {
            total_groups
        } else {
            // One block has more chunks than stages, and the blocks' chunk counts differ by at most one, so
            // every block fills all of its stages. One chunk is not counted, because the last one may be
            // short.
            working_blocks.saturating_mul(stages).saturating_sub(1).saturating_mul(split.chunk_keys)
                >> group_keys_log2
        };
        Self {
            total_groups,
            resident_groups,
            candidate_capacity: working_blocks.saturating_mul(list_capacity),
        }
    }

    /// Returns whether the blocks' candidate lists can together hold the `k` best keys, with a third of their
    /// capacity to spare for other keys that pass the bound.
    #[must_use]
    pub const fn can_buffer(self, k: u32) -> bool {
        3 * k as u64 <= 2 * self.candidate_capacity as u64
    }

    /// Returns which delegates, if any, give a useful bound on the `k`-th key.
    #[must_use]
    pub const fn bound_source(self, k: u32) -> BoundSource {
        if self.total_groups / MIN_DELEGATES_PER_ITEM < k {
            BoundSource::None
        } else if self.resident_groups < self.total_groups
            && self.resident_groups / MIN_DELEGATES_PER_ITEM >= k
            // If the best keys are spread evenly, about `k * total_groups / resident_groups` keys are at
            // least as good as the k-th resident delegate. These keys may fill up to 30 % of the candidate
            // lists. The rest is a margin: the bound is the end of that delegate's histogram bucket, so the
            // bucket's other keys pass too. For floats, there are only four buckets per power of two.
            && 10 * k as u64 * self.total_groups as u64 <= 3 * self.candidate_capacity as u64 * self.resident_groups as u64
        {
            BoundSource::ResidentDelegates
        } else {
            BoundSource::AllDelegates
        }
    }

    /// Returns how many of `count` evenly spread keys or delegates are expected to be in shared memory,
    /// rounded down.
    #[must_use]
    pub const fn resident_portion(self, count: u32) -> u32 {
        match count.saturating_mul(self.resident_groups).checked_div(self.total_groups) {
            Some(portion) => portion,
            None => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::TileGeometry;
    use crate::partition::ScanOrder;
    use crate::policy::ClusterPolicy;

    #[test]
    fn counts_total_and_resident_groups() {
        assert_eq!(KeyWidth::ALL.map(keys_per_delegate), [16, 8, 8, 4]);
        // Two blocks share 25 chunks of 4,096 keys. The last chunk is short.
        let geometry = TileGeometry::of(&ClusterPolicy::DEFAULT, KeyWidth::W32, 0);
        let split = SegmentSplit::without_edges(&geometry, 100_000);
        let partition = ClusterPartition::new(&split, 2, 1, ScanOrder::Ascending);
        let groups_for_stages = |stages| DelegateGroups::new(&split, &partition, KeyWidth::W32, stages, 1000);
        assert_eq!(
            groups_for_stages(13),
            DelegateGroups { total_groups: 12_500, resident_groups: 12_500, candidate_capacity: 2000 }
        );
        assert_eq!(
            groups_for_stages(12),
            DelegateGroups { total_groups: 12_500, resident_groups: 23 * 512, candidate_capacity: 2000 }
        );
        assert_eq!(
            groups_for_stages(1),
            DelegateGroups { total_groups: 12_500, resident_groups: 512, candidate_capacity: 2000 }
        );
        assert_eq!([1, 12, 13].map(|stages| groups_for_stages(stages).resident_portion(100)), [4, 94, 100]);
    }

    #[test]
    fn bound_source_depends_on_k_and_on_resident_groups() {
        let all_resident =
            DelegateGroups { total_groups: 1000, resident_groups: 1000, candidate_capacity: 100 };
        assert_eq!(
            [1, 250, 251].map(|k| all_resident.bound_source(k)),
            [BoundSource::AllDelegates, BoundSource::AllDelegates, BoundSource::None]
        );
        // One in ten groups is in shared memory.
        let partly_resident =
            DelegateGroups { total_groups: 1000, resident_groups: 100, candidate_capacity: 400 };
        assert_eq!(
            [1, 12, 13, 250, 251].map(|k| partly_resident.bound_source(k)),
            [
                BoundSource::ResidentDelegates,
                BoundSource::ResidentDelegates,
                BoundSource::AllDelegates,
                BoundSource::AllDelegates,
                BoundSource::None
            ]
        );
        let with_huge_buffers = DelegateGroups { candidate_capacity: u32::MAX, ..partly_resident };
        assert_eq!(
            [25, 26].map(|k| with_huge_buffers.bound_source(k)),
            [BoundSource::ResidentDelegates, BoundSource::AllDelegates]
        );
        let none_resident = DelegateGroups { resident_groups: 0, ..with_huge_buffers };
        assert_eq!(none_resident.bound_source(1), BoundSource::AllDelegates);
    }

    #[test]
    fn k_may_fill_two_thirds_of_the_buffers() {
        let can_buffer = |candidate_capacity, k| {
            DelegateGroups { total_groups: 1000, resident_groups: 1000, candidate_capacity }.can_buffer(k)
        };
        assert_eq!(
            [can_buffer(300, 200), can_buffer(300, 201), can_buffer(0, 0), can_buffer(0, 1)],
            [true, false, true, false]
        );
        // The products in `can_buffer` exceed 32 bits here.
        assert_eq!([can_buffer(u32::MAX, 2_863_311_530), can_buffer(u32::MAX, 2_863_311_531)], [true, false]);
    }
}
