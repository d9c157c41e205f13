//! Parameters of the kernels that sort the selected items in a separate launch.

use super::{Flags, KernelParams, ValueKind};
use crate::policy::SortWorkspace;

/// Parameters of a sort kernel that runs after a selection kernel. The selection kernel leaves the indices of
/// the selected items in the workspace, and the sort kernel writes the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct SortParams {
    /// The parameters of the whole call. The sort kernel writes the call's output rows, including their
    /// padding. The [`launch`](KernelParams::launch) field describes the launch of the sort kernel.
    pub call: KernelParams,
    /// Device address of the workspace, aligned to [`SortWorkspace::ALIGN`].
    pub workspace: u64,
    /// Distance between consecutive rows of the workspace, in bytes.
    pub row_bytes: u64,
    /// Maximum number of items in a row of the workspace.
    pub row_capacity: u32,
    /// Padding; always 0.
    pub reserved: u32,
}

impl SortParams {
    /// Returns the parameters that sort the items of `call`. The workspace is at the device address
    /// `address`, and its rows have the given `layout`.
    #[must_use]
    pub const fn new(call: KernelParams, layout: SortWorkspace, address: u64) -> Self {
        let SortWorkspace { row_capacity, row_bytes } = layout;
        Self { call, workspace: address, row_bytes, row_capacity, reserved: 0 }
    }

    /// Returns the parameters of the selection launch that precedes the sort. That launch selects the same
    /// items, but writes only their indices, unsorted, to the rows of the workspace.
    #[must_use]
    pub const fn selection_params(&self) -> KernelParams {
        let output_flags = Flags::WRITE_KEYS.union(Flags::FILL).union(Flags::SORTED).union(Flags::STABLE);
        KernelParams {
            values_in: 0,
            keys_out: 0,
            values_out: self.workspace,
            // The pitch counts 4-byte indices.
            output_pitch: self.row_bytes / 4,
            flags: self.call.flags.difference(output_flags),
            payload_bytes: 0,
            value_kind: ValueKind::IndexU32,
            ..self.call
        }
    }
}

/// Parameters of the grid sample sort, in which a group of blocks sorts the selected items of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct GridSortParams {
    /// The call, and the workspace in which the selection kernel has left the items' indices.
    pub sort: SortParams,
    /// Device address of the [regions](crate::policy::GridWorkspace) through which the blocks of each group
    /// exchange results. The regions of all groups are consecutive, and must be zero when the kernel starts.
    /// A group of a single block needs no region.
    pub exchange: u64,
}
