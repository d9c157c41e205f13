//! The launch that sorts the items which the cluster or the grid kernel selected, and the workspace between the two kernels: pure functions
//! over plain numbers.

use super::driver::LaunchShape;
use super::kernel_names::{KernelName, kernel_for};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{GroupOrderParams, OrderParams};
use cluster_topk_abi::plan::ClusterLimits;
use cluster_topk_abi::policy::{
    GridPolicy, GridWorkspace, GroupOrderMemory, OrderMemory, OrderPolicy, SortedBy, Workspace, word_bytes,
};

/// A kernel, the shape of its launch, and the workspace in which the selecting kernel leaves indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Launch {
    pub(crate) kernel: KernelName,
    pub(crate) shape: LaunchShape,
    pub(crate) workspace: Workspace,
    /// Bytes of the workspace, and of the exchange behind it.
    pub(crate) workspace_bytes: u64,
    /// The groups of blocks that sort a segment each, if it is not one block.
    pub(crate) groups: Option<Groups>,
}

/// Groups of blocks that sort a segment each, and exchange results behind the workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Groups {
    groups: u32,
    members: u32,
    /// Where their exchange starts, in bytes from the front of the workspace.
    exchange: u64,
}

impl Groups {
    /// Items that make it worth while to have another block.
    const ITEMS_PER_BLOCK: u64 = 512;

    /// Groups for few segments of many items each.
    fn of(segments: u64, workspace: Workspace, limits: &ClusterLimits) -> Option<Self> {
        let items = u64::from(workspace.items);
        if items <= OrderPolicy::DEFAULT.capacity().into() || segments == 0 {
            return None;
        }
        let members =
            u64::from(limits.cooperating_blocks(segments)).min(items / Self::ITEMS_PER_BLOCK) as u32;
        // Each member has four buckets for its words.
        let members = members.min(GridPolicy::DEFAULT.buckets / 4);
        // The segments are fewer than the multiprocessors.
        let exchange = workspace.bytes(segments).next_multiple_of(16);
        (members > 1).then_some(Self { groups: segments as u32, members, exchange })
    }

    /// Blocks that sort a segment together.
    pub(super) const fn members(self) -> u32 {
        self.members
    }

    /// Bytes of the exchange, which must be zero when the kernel starts.
    pub(super) fn exchange_bytes(self) -> u64 {
        u64::from(4 * GridWorkspace::exchange_words(GridPolicy::DEFAULT.buckets)) * u64::from(self.groups)
    }

    /// Where the exchange starts, in bytes from the front of the workspace.
    pub(super) const fn exchange(self) -> u64 {
        self.exchange
    }

    /// The parameters of a call whose exchange lies at the device address `exchange`.
    pub(super) const fn params(self, order: OrderParams, exchange: u64) -> GroupOrderParams {
        GroupOrderParams { order, exchange, groups: self.groups, members: self.members }
    }
}

/// The launch for `segments` segments of up to `items` selected items each; `None` if the output is
/// unsorted or the selecting kernel sorts it.
pub(crate) fn launch(
    width: KeyWidth,
    segments: u64,
    items: u64,
    by: SortedBy,
    limits: &ClusterLimits,
) -> Option<Launch> {
    match by {
        SortedBy::NotSorted | SortedBy::SelectingKernel => return None,
        SortedBy::OrderKernel => {}
    }
    let policy = OrderPolicy::DEFAULT;
    let workspace = Workspace::of(policy, word_bytes(width), items);
    if let Some(groups) = Groups::of(segments, workspace, limits) {
        let kernel = kernel_for!(width, "group-order", "group_order");
        let shape = LaunchShape {
            blocks: groups.groups * groups.members,
            threads: GridPolicy::DEFAULT.threads,
            shared_bytes: GroupOrderMemory::of(GridPolicy::DEFAULT, word_bytes(width)).bytes,
            cluster_width: 1,
        };
        let workspace_bytes = groups.exchange + groups.exchange_bytes();
        return Some(Launch { kernel, shape, workspace, workspace_bytes, groups: Some(groups) });
    }
    let kernel = kernel_for!(width, "order", "order");
    let shape = LaunchShape {
        // More segments than that are refused with the cluster launch, which has more blocks.
        blocks: segments.min(u32::MAX.into()) as u32,
        threads: policy.threads,
        shared_bytes: OrderMemory::of(policy, word_bytes(width), workspace.items).bytes,
        cluster_width: 1,
    };
    let workspace_bytes = workspace.bytes(segments);
    Some(Launch { kernel, shape, workspace, workspace_bytes, groups: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::built::KERNELS;
    use cluster_topk_abi::policy::{CLUSTER_SORTS_UP_TO, ClusterSizing};

    /// The fewest items that the order kernel sorts.
    fn few() -> u64 {
        CLUSTER_SORTS_UP_TO + 64
    }

    fn of(width: KeyWidth, segments: u64, items: u64, sorted: bool) -> Option<Launch> {
        launch(
            width,
            segments,
            items,
            SortedBy::of(sorted, items, ClusterSizing::Searched),
            &ClusterLimits::H200,
        )
    }

    #[test]
    fn launches_fit_the_kernels() {
        for width in KeyWidth::ALL {
            let launch = of(width, 7, few(), true).unwrap();
            let kernel = launch.kernel.built();
            assert_eq!(kernel.max_threads, launch.shape.threads);
            assert!(!kernel.needs_cluster);
            assert_eq!((launch.shape.blocks, launch.shape.cluster_width), (7, 1));
        }
        assert_eq!(KERNELS.iter().filter(|kernel| kernel.entry.starts_with("order_")).count(), 4);
    }

    /// It does not depend on the length of the segments, and there is none for unsorted output or few items.
    #[test]
    fn the_workspace_is_proportional_to_the_items() {
        for width in KeyWidth::ALL {
            assert_eq!(of(width, 7, 1_000_000, false), None);
            assert_eq!(of(width, 7, 0, true), None);
            assert_eq!(of(width, 7, CLUSTER_SORTS_UP_TO, true), None);
            for items in [few(), few() + 4096, 4097, 100_000, (1 << 31) - 1] {
                let one = of(width, 200, items, true).unwrap();
                let many = of(width, 1000, items, true).unwrap();
                assert_eq!(many.workspace_bytes, 5 * one.workspace_bytes);
                assert!((4 * items..=24 * items + 30).contains(&(one.workspace_bytes / 200)));
                assert!(one.shape.shared_bytes <= 99 << 10);
            }
        }
    }

    /// Many items of few segments are sorted by groups that are resident at once; their exchange lies behind the workspace.
    #[test]
    fn many_items_are_sorted_by_groups() {
        for width in KeyWidth::ALL {
            for segments in [1, 3, 66] {
                let launch = of(width, segments, 100_000, true).unwrap();
                let groups = launch.groups.unwrap();
                assert_eq!(launch.kernel.built().max_threads, launch.shape.threads);
                assert!(launch.shape.blocks <= 132 && launch.shape.shared_bytes <= 99 << 10, "{launch:?}");
                assert_eq!(u64::from(groups.groups), segments);
                assert!(groups.exchange() >= launch.workspace.bytes(segments));
                assert!(launch.workspace_bytes - groups.exchange() <= 30_000 * segments);
            }
            assert_eq!(of(width, 67, 100_000, true).unwrap().groups, None);
            assert_eq!(of(width, 1, 4096, true).unwrap().groups, None);
        }
        assert_eq!(KERNELS.iter().filter(|kernel| kernel.entry.starts_with("group_order_")).count(), 4);
    }

    /// Segments share the multiprocessors, a block has at least 512 items, and a group no more members than its exchange has room for.
    #[test]
    fn groups_are_as_large_as_it_pays() {
        let sort = |segments, items, multiprocessors| {
            launch(
                KeyWidth::W32,
                segments,
                items,
                SortedBy::OrderKernel,
                &ClusterLimits { multiprocessors, ..ClusterLimits::H200 },
            )
            .unwrap()
        };
        for (segments, items, multiprocessors, members) in [
            (1, 100_000, 132, 132),
            (3, 100_000, 132, 44),
            (66, 100_000, 132, 2),
            (1, 5000, 132, 9),
            (4, 20_000, 132, 33),
            (1, 1 << 30, 10_000, 512),
        ] {
            let launch = sort(segments, items, multiprocessors);
            assert_eq!(launch.groups.unwrap().members(), members, "{segments} × {items}");
            assert_eq!(launch.shape.blocks, segments as u32 * members);
        }
        // Each group has an exchange of its own, with a histogram of four bytes a bucket for each of several barriers.
        let exchange = |segments| {
            let launch = sort(segments, 100_000, 132);
            launch.workspace_bytes - launch.groups.unwrap().exchange()
        };
        assert_eq!(exchange(3), 3 * exchange(1));
        assert!(exchange(1) >= 2 * 4 * u64::from(GridPolicy::DEFAULT.buckets));
    }
}
