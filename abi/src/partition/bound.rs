use super::{ClusterPartition, SegmentSplit};
use crate::key_order::KeyWidth;

/// With fewer delegates per selected item than this, they bound the k-th key badly.
const DELEGATES_PER_ITEM: u32 = 4;

/// Keys of a group, whose best key is its delegate: those that a thread of the cluster backend holds at a
/// time, which is two vectors of 16 bytes, or one vector of keys below 32 bits.
#[must_use]
pub const fn group_keys(width: KeyWidth) -> u32 {
    let vectors = if width.bytes() < 4 { 1 } else { 2 };
    vectors * 16 / width.bytes()
}

/// What bounds the k-th key before the passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bound {
    /// Nothing: there are too few groups.
    None,
    /// The delegates of all groups.
    All,
    /// The delegates of the groups in shared memory, since there are enough of them; the others are read
    /// once.
    InSharedMemory,
}

/// The groups of a segment, and how many candidates its blocks can buffer. The same in every block of a
/// cluster, and on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyGroups {
    /// Groups of all keys, rounded down.
    pub all: u32,
    /// Groups of the keys that stay in shared memory, rounded down; `all` if every key does.
    pub in_stages: u32,
    /// Candidates that the buffers of all blocks hold.
    pub buffered: u32,
}

impl KeyGroups {
    /// The groups of a segment of keys of one width, on blocks with `stages` stages and buffers of
    /// `list_capacity` candidates.
    #[must_use]
    pub const fn of(
        split: &SegmentSplit,
        partition: &ClusterPartition,
        width: KeyWidth,
        stages: u32,
        list_capacity: u32,
    ) -> Self {
        let shift = group_keys(width).trailing_zeros();
        let all = split.bulk_keys >> shift;
        let ranks = partition.effective_width;
        let in_stages = if partition.most_chunks() <= stages {
            all
        } else {
            // No block has fewer chunks than stages, since none has fewer than the others by more than one.
            // The last chunk may be short, so it does not count.
            ranks.saturating_mul(stages).saturating_sub(1).saturating_mul(split.chunk_keys) >> shift
        };
        Self { all, in_stages, buffered: ranks.saturating_mul(list_capacity) }
    }

    /// Whether the candidate buffers hold the `k` best keys, with some room for others within the bound.
    #[must_use]
    pub const fn buffers(self, k: u32) -> bool {
        3 * k as u64 <= 2 * self.buffered as u64
    }

    /// What bounds the `k`-th key well.
    #[must_use]
    pub const fn bound(self, k: u32) -> Bound {
        if self.all / DELEGATES_PER_ITEM < k {
            Bound::None
        } else if self.in_stages < self.all
            && self.in_stages / DELEGATES_PER_ITEM >= k
            // If keys are spread evenly, about k * all / in_stages keys reach the sample's k-th key. They may fill three tenths of the
            // buffers. The rest is for the other keys in the bucket of the k-th, which is a quarter of an octave of floating-point keys.
            && 10 * k as u64 * self.all as u64 <= 3 * self.buffered as u64 * self.in_stages as u64
        {
            Bound::InSharedMemory
        } else {
            Bound::All
        }
    }

    /// How many of `count` keys or delegates are in shared memory if they are spread evenly, rounded down.
    #[must_use]
    pub const fn scaled_to_stages(self, count: u32) -> u32 {
        match count.saturating_mul(self.in_stages).checked_div(self.all) {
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
        assert_eq!(KeyWidth::ALL.map(group_keys), [16, 8, 8, 4]);
        // 25 chunks of 4,096 keys, the last of them short, on two blocks.
        let geometry = TileGeometry::of(&ClusterPolicy::DEFAULT, KeyWidth::W32, 0);
        let split = SegmentSplit::generic(&geometry, 100_000);
        let partition = ClusterPartition::new(&split, 2, 1, ScanOrder::Ascending);
        let of = |stages| KeyGroups::of(&split, &partition, KeyWidth::W32, stages, 1000);
        assert_eq!(of(13), KeyGroups { all: 12_500, in_stages: 12_500, buffered: 2000 });
        assert_eq!(of(12), KeyGroups { all: 12_500, in_stages: 23 * 512, buffered: 2000 });
        assert_eq!(of(1), KeyGroups { all: 12_500, in_stages: 512, buffered: 2000 });
        assert_eq!([1, 12, 13].map(|stages| of(stages).scaled_to_stages(100)), [4, 94, 100]);
    }

    #[test]
    fn a_bound_for_every_k() {
        let all = KeyGroups { all: 1000, in_stages: 1000, buffered: 100 };
        assert_eq!([1, 250, 251].map(|k| all.bound(k)), [Bound::All, Bound::All, Bound::None]);
        // Ten keys for each that is sampled.
        let part = KeyGroups { all: 1000, in_stages: 100, buffered: 400 };
        assert_eq!(
            [1, 12, 13, 250, 251].map(|k| part.bound(k)),
            [Bound::InSharedMemory, Bound::InSharedMemory, Bound::All, Bound::All, Bound::None]
        );
        let buffered = KeyGroups { buffered: u32::MAX, ..part };
        assert_eq!([25, 26].map(|k| buffered.bound(k)), [Bound::InSharedMemory, Bound::All]);
        let none = KeyGroups { in_stages: 0, ..buffered };
        assert_eq!(none.bound(1), Bound::All);
    }

    #[test]
    fn buffers_keep_a_third_of_their_capacity() {
        let buffers = |buffered, k| KeyGroups { all: 1000, in_stages: 1000, buffered }.buffers(k);
        assert_eq!(
            [buffers(300, 200), buffers(300, 201), buffers(0, 0), buffers(0, 1)],
            [true, false, true, false]
        );
        // Beyond 32 bits.
        assert_eq!([buffers(u32::MAX, 2_863_311_530), buffers(u32::MAX, 2_863_311_531)], [true, false]);
    }
}
