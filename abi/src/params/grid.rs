use super::{KernelParams, OrderParams};

/// A call as the grid kernel receives it. 296 bytes, aligned to 8.
///
/// The launch has `groups` times `members` blocks. There is a group for each segment, except under [`BATCH`](crate::policy::GridPolicy::BATCH), whose
/// blocks go on with further segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct GridParams {
    /// The call. Of its fields for the cluster backend only [`order_items`](KernelParams::order_items) counts: the selected
    /// items that a block has room for.
    pub call: KernelParams,
    /// Device address of the [workspace](crate::policy::GridWorkspace), aligned to 16 bytes; not used where groups are single blocks.
    pub workspace: u64,
    /// The number of groups.
    pub groups: u32,
    /// Blocks of a group, at least 1. If there are more, all blocks of the launch must run at once.
    pub members: u32,
    /// Candidates that a block has room for.
    pub candidates: u32,
    /// Which of its two launches this is, for the kernels whose blocks hold or prefilter all keys. The other kernels ignore it.
    pub step: GridStep,
}

/// A launch of a grid kernel whose blocks hold or prefilter all keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum GridStep {
    /// The first: [`GridParams::members`] blocks for each segment write their candidates to the workspace.
    Gather = 0,
    /// The second: one block for each segment selects from these.
    Select = 1,
}

const _: () = {
    use core::mem::{align_of, offset_of, size_of};
    assert!(size_of::<GridParams>() == 296 && align_of::<GridParams>() == 8);
    assert!(offset_of!(GridParams, call) == 0);
    assert!(offset_of!(GridParams, workspace) == 272);
    assert!(offset_of!(GridParams, groups) == 280);
    assert!(offset_of!(GridParams, members) == 284);
    assert!(offset_of!(GridParams, candidates) == 288);
    assert!(offset_of!(GridParams, step) == 292);
};

/// A sorted call as the kernel receives it that sorts the selected items of a segment by several blocks. 312 bytes, aligned to 8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct GroupOrderParams {
    /// The call, and where the selecting kernel has left the items' indices.
    pub order: OrderParams,
    /// Device address of the exchange of each group, one after the other: that part of a [workspace](crate::policy::GridWorkspace). Zero when
    /// the kernel starts.
    pub exchange: u64,
    /// The number of groups.
    pub groups: u32,
    /// Blocks of a group: at least 2, and four buckets of a histogram for each. All blocks of the launch must run at once.
    pub members: u32,
}

const _: () = {
    use core::mem::{align_of, offset_of, size_of};
    assert!(size_of::<GroupOrderParams>() == 312 && align_of::<GroupOrderParams>() == 8);
    assert!(offset_of!(GroupOrderParams, order) == 0);
    assert!(offset_of!(GroupOrderParams, exchange) == 296);
    assert!(offset_of!(GroupOrderParams, groups) == 304);
    assert!(offset_of!(GroupOrderParams, members) == 308);
};
