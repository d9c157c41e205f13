//! Column ids in device memory, and the launch that builds their [`IdMask`] in the workspace.
#![allow(unsafe_code, reason = "launching a kernel is unsafe")]

use super::{IdMask, IdRows};
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, KernelLaunch, RawBuffer};
use crate::key::Key;
use crate::table::Mask;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{Eligibility, IdMaskParams, TableRows};
use cluster_topk_abi::plan::KernelName;

/// The location of the column ids, as a kernel receives it.
#[derive(Clone, Copy)]
pub(crate) struct DeviceIdTable {
    pub(crate) address: u64,
    /// The distance between consecutive rows of ids, in elements.
    pub(crate) pitch: u64,
}

impl DeviceIdTable {
    /// Tells a kernel that the call has no ids.
    pub(crate) const ABSENT: Self = Self { address: 0, pitch: 0 };
}

/// Returns the kernel that builds an [`IdMask`].
///
/// The kernel reads no keys. It depends on `K` only because the `join_lists` module of each key width has a
/// copy of it, so that a merge does not have to load a second module.
pub(crate) const fn id_mask_kernel<K: Key>() -> KernelName {
    kernel_for!(K::TYPE.width(), "join_lists", "_mark")
}

impl IdRows<'_, DeviceMemory> {
    /// Registers the ids as an input of `launch`, and returns their location.
    /// [`check_buffer_len`](Self::check_buffer_len) must have succeeded for these `dimensions`, which are
    /// `[rows, length]`.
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

    /// Returns this mask as the [`Eligibility`] that a kernel's parameters hold.
    pub(crate) const fn to_eligibility(self) -> Eligibility {
        let words = self.length.div_ceil(32);
        let rows = TableRows { pitch: words as u64, count: self.rows as u64, ..TableRows::SHARED };
        Eligibility { mask: self.words.address, rows, words_per_row: words as u32, ..Eligibility::ALL }
    }

    /// Enqueues the kernel that writes the bits of this mask.
    ///
    /// # Safety
    ///
    /// * The current kernel of `launch` is [`id_mask_kernel`], and [`KernelLaunch::finish_binding`] has
    ///   succeeded.
    /// * `ids` and `input_mask` are bound to `launch`, and cover the rows for which this mask was allocated.
    /// * The words of this mask were allocated from the workspace that `finish_binding` has checked.
    /// * If the launch is captured, the conditions of [`Request::capture`](crate::Request::capture) apply.
    pub(crate) unsafe fn enqueue_build(
        &self,
        launch: &KernelLaunch<'_>,
        ids: DeviceIdTable,
        input_mask: Eligibility,
    ) -> Result<(), Error> {
        // The kernel's threads divide the words of the mask among them, so a word takes the place of an item
        // in `launch_per_item`.
        let make_params = |threads_log2| IdMaskParams {
            ids: ids.address,
            id_pitch: ids.pitch,
            input_mask,
            mask_out: self.words.address,
            rows: self.rows as u32,
            length: self.length as u32,
            threads_log2,
            reserved: 0,
        };
        // SAFETY: the caller guarantees that the launch is ready and that the inputs cover these rows. The
        // output is in the checked workspace, and was allocated with one word for every 32 columns of each
        // row.
        unsafe { launch.launch_per_item([self.rows, self.length.div_ceil(32)], make_params) }
    }
}
