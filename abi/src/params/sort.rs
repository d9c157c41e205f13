use super::{Flags, KernelParams, ValueKind};
use crate::policy::SortWorkspace;

/// A sorted call as the order kernel receives it: the call itself, and where the cluster kernel has left the
/// items' indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct SortParams {
    /// The call. The order kernel writes its output rows, with what fills them up. Its
    /// [`launch`](KernelParams::launch) describes that of the order kernel.
    pub call: KernelParams,
    /// Device address of the workspace, aligned to [`SortWorkspace::ALIGN`].
    pub workspace: u64,
    /// [`SortWorkspace::row_bytes`].
    pub row_bytes: u64,
    /// [`SortWorkspace::items`].
    pub row_capacity: u32,
    /// Zero.
    pub reserved: u32,
}

impl SortParams {
    /// The second launch of `call`, whose workspace lies at the device address `address`.
    #[must_use]
    pub const fn new(call: KernelParams, workspace: SortWorkspace, address: u64) -> Self {
        let SortWorkspace { row_capacity, row_bytes } = workspace;
        Self { call, workspace: address, row_bytes, row_capacity, reserved: 0 }
    }

    /// The first launch: the same items, in any order, their indices alone, into the rows of the workspace.
    #[must_use]
    pub const fn selection_params(&self) -> KernelParams {
        let output = Flags::WRITE_KEYS.union(Flags::FILL).union(Flags::SORTED).union(Flags::STABLE);
        KernelParams {
            values_in: 0,
            keys_out: 0,
            values_out: self.workspace,
            output_pitch: self.row_bytes / 4,
            flags: self.call.flags.difference(output),
            payload_bytes: 0,
            value_kind: ValueKind::IndexU32,
            ..self.call
        }
    }
}

/// A sorted call as the kernel receives it that sorts the selected items of a segment by a group of blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct GridSortParams {
    /// The call, and where the selecting kernel has left the items' indices.
    pub sort: SortParams,
    /// Device address of the exchange of each group, one after the other: that part of a
    /// [workspace](crate::policy::GridWorkspace). Zero when the kernel starts. A group of one block has
    /// none.
    pub exchange: u64,
}
