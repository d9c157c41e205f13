use super::{ClusterPartition, SegmentSplit};
use crate::key_order::KeyWidth;

/// With fewer delegates per selected item than this, they bound the k-th key badly.
const MIN_DELEGATES_PER_ITEM: u32 = 4;

/// Keys of a group, whose best key is its delegate: those that a thread of the cluster backend holds at a
/// time, which is two vectors of 16 bytes, or one vector of keys below 32 bits.
#[must_use]
pub const fn keys_per_delegate(width: KeyWidth) -> u32 {
    let vectors = if width.bytes() < 4 { 1 } else { 2 };
    vectors * 16 / width.bytes()
}

/// What bounds the k-th key before the passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BoundSource {
    /// Nothing: there are too few groups.
    None,
    /// The delegates of all groups.
    AllDelegates,
    /// The delegates of the groups in shared memory, since there are enough of them; the others are read
    /// once.
    ResidentDelegates,
}

/// The groups of a segment, and how many candidates its blocks can buffer. The same in every block of a
/// cluster, and on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DelegateGroups {
    /// Groups of all keys, rounded down.
    pub total_groups: u32,
    /// Groups of the keys that stay in shared memory, rounded down; `all` if every key does.
    pub resident_groups: u32,
    /// Candidates that the buffers of all blocks hold.
    pub candidate_capacity: u32,
}

impl DelegateGroups {
    /// The groups of a segment of keys of one width, on blocks with `stages` stages and buffers of
    /// `list_capacity` candidates.
    #[must_use]
    pub const fn new(
        split: &SegmentSplit,
        partition: &ClusterPartition,
        width: KeyWidth,
        stages: u32,
        list_capacity: u32,
    ) -> Self {
        let shift = keys_per_delegate(width).trailing_zeros();
        let total_groups = split.bulk_keys >> shift;
        let ranks = partition.effective_width;
        let resident_groups = if partition.max_rank_chunks() <= stages {
            total_groups
        } else {
            // No block has fewer chunks than stages, since none has fewer than the others by more than one.
            // The last chunk may be short, so it does not count.
            ranks.saturating_mul(stages).saturating_sub(1).saturating_mul(split.chunk_keys) >> shift
        };
        Self { total_groups, resident_groups, candidate_capacity: ranks.saturating_mul(list_capacity) }
    }

    /// Whether the candidate buffers hold the `k` best keys, with some room for others within the bound.
    #[must_use]
    pub const fn can_buffer(self, k: u32) -> bool {
        3 * k as u64 <= 2 * self.candidate_capacity as u64
    }

    /// What bounds the `k`-th key well.
    #[must_use]
    pub const fn bound_source(self, k: u32) -> BoundSource {
        if self.total_groups / MIN_DELEGATES_PER_ITEM < k {
            BoundSource::None
        } else if self.resident_groups < self.total_groups
            && self.resident_groups / MIN_DELEGATES_PER_ITEM >= k
            // If keys are spread evenly, about k * all / in_stages keys reach the sample's k-th key. They may fill three tenths of the
            // buffers. The rest is for the other keys in the bucket of the k-th, which is a quarter of an octave of floating-point keys.
            && 10 * k as u64 * self.total_groups as u64 <= 3 * self.candidate_capacity as u64 * self.resident_groups as u64
        {
            BoundSource::ResidentDelegates
        } else {
            BoundSource::AllDelegates
        }
    }

    /// How many of `count` keys or delegates are in shared memory if they are spread evenly, rounded down.
    #[must_use]
    pub const fn resident_portion(self, count: u32) -> u32 {
        match count.saturating_mul(self.resident_groups).checked_div(self.total_groups) {
            Some(share) => share,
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
    fn groups_are_counted() {
        assert_eq!(KeyWidth::ALL.map(keys_per_delegate), [16, 8, 8, 4]);
        // 25 chunks of 4,096 keys, the last of them short, on two blocks.
        let geometry = TileGeometry::of(&ClusterPolicy::DEFAULT, KeyWidth::W32, 0);
        let split = SegmentSplit::without_edges(&geometry, 100_000);
        let partition = ClusterPartition::new(&split, 2, 1, ScanOrder::Ascending);
        let of = |stages| DelegateGroups::new(&split, &partition, KeyWidth::W32, stages, 1000);
        assert_eq!(
            of(13),
            DelegateGroups { total_groups: 12_500, resident_groups: 12_500, candidate_capacity: 2000 }
        );
        assert_eq!(
            of(12),
            DelegateGroups { total_groups: 12_500, resident_groups: 23 * 512, candidate_capacity: 2000 }
        );
        assert_eq!(
            of(1),
            DelegateGroups { total_groups: 12_500, resident_groups: 512, candidate_capacity: 2000 }
        );
        assert_eq!([1, 12, 13].map(|stages| of(stages).resident_portion(100)), [4, 94, 100]);
    }

    #[test]
    fn a_bound_for_every_k() {
        let all = DelegateGroups { total_groups: 1000, resident_groups: 1000, candidate_capacity: 100 };
        assert_eq!(
            [1, 250, 251].map(|k| all.bound_source(k)),
            [BoundSource::AllDelegates, BoundSource::AllDelegates, BoundSource::None]
        );
        // Ten keys for each that is sampled.
        let part = DelegateGroups { total_groups: 1000, resident_groups: 100, candidate_capacity: 400 };
        assert_eq!(
            [1, 12, 13, 250, 251].map(|k| part.bound_source(k)),
            [
                BoundSource::ResidentDelegates,
                BoundSource::ResidentDelegates,
                BoundSource::AllDelegates,
                BoundSource::AllDelegates,
                BoundSource::None
            ]
        );
        let buffered = DelegateGroups { candidate_capacity: u32::MAX, ..part };
        assert_eq!(
            [25, 26].map(|k| buffered.bound_source(k)),
            [BoundSource::ResidentDelegates, BoundSource::AllDelegates]
        );
        let none = DelegateGroups { resident_groups: 0, ..buffered };
        assert_eq!(none.bound_source(1), BoundSource::AllDelegates);
    }

    #[test]
    fn buffers_keep_a_third_of_their_capacity() {
        let buffers = |candidate_capacity, k| {
            DelegateGroups { total_groups: 1000, resident_groups: 1000, candidate_capacity }.can_buffer(k)
        };
        assert_eq!(
            [buffers(300, 200), buffers(300, 201), buffers(0, 0), buffers(0, 1)],
            [true, false, true, false]
        );
        // Beyond 32 bits.
        assert_eq!([buffers(u32::MAX, 2_863_311_530), buffers(u32::MAX, 2_863_311_531)], [true, false]);
    }
}
