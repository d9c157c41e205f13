//! The kernel that writes marks into the workspace.
#![allow(unsafe_code, reason = "a launch is unsafe")]

use super::{IdMask, IdRows};
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, KernelLaunch, RawBuffer};
use crate::key::Key;
use crate::table::Mask;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{Eligibility, IdMaskParams, TableRows};
use cluster_topk_abi::plan::KernelName;

/// Where a kernel finds ids.
#[derive(Clone, Copy)]
pub(crate) struct DeviceIdTable {
    pub(crate) address: u64,
    /// Elements from those of a row to the next one's.
    pub(crate) pitch: u64,
}

impl DeviceIdTable {
    /// How a kernel is told that there is none.
    pub(crate) const ABSENT: Self = Self { address: 0, pitch: 0 };
}

/// Each module for lists has it, so a merge of such keys needs no other.
pub(crate) const fn id_mask_kernel<K: Key>() -> KernelName {
    kernel_for!(K::TYPE.width(), "join_lists", "_mark")
}

impl IdRows<'_, DeviceMemory> {
    /// They [cover](Self::covers) these dimensions.
    pub(crate) fn lower<'s>(
        &'s self,
        launch: &mut KernelLaunch<'s>,
        dimensions: [usize; 2],
    ) -> Result<DeviceIdTable, Error> {
        let address =
            launch.bind_input(BufferName::Ids, &self.ids, self.required_elements(dimensions) as usize)?;
        Ok(DeviceIdTable { address, pitch: self.pitch as u64 })
    }
}

impl IdMask<RawBuffer<u32>> {
    pub(crate) fn as_mask<'m>(&self) -> Mask<'m, DeviceMemory> {
        self.mask_from_words(self.words.view())
    }

    /// The same for a kernel.
    pub(crate) const fn to_eligibility(&self) -> Eligibility {
        let words = self.length.div_ceil(32);
        let rows = TableRows { pitch: words as u64, count: self.rows as u64, ..TableRows::SHARED };
        Eligibility { mask: self.words.address, rows, words_per_row: words as u32, ..Eligibility::ALL }
    }

    /// Writes them. The launch has turned to the [kernel](id_mask_kernel).
    ///
    /// # Safety
    ///
    /// The launch has begun. The `ids` and the `given` mask cover the rows for which the words were taken.
    pub(crate) unsafe fn enqueue_build(
        &self,
        launch: &KernelLaunch<'_>,
        ids: DeviceIdTable,
        input_mask: Eligibility,
    ) -> Result<(), Error> {
        let of_threads = |threads_log2| IdMaskParams {
            ids: ids.address,
            id_pitch: ids.pitch,
            input_mask,
            mask_out: self.words.address,
            rows: self.rows as u32,
            length: self.length as u32,
            threads_log2,
            reserved: 0,
        };
        // SAFETY: the caller's promise.
        unsafe { launch.launch_per_item([self.rows, self.length.div_ceil(32)], of_threads) }
    }
}
