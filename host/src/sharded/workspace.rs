//! Divides the workspace of a sharded call on a GPU into regions.
#![allow(unsafe_code, reason = "addresses parts of the workspace by raw device pointers")]

use super::candidates::{BUFFER_ALIGN, CandidateLayout, aligned_array_bytes};
use crate::gpu::{DeviceView, DeviceViewMut};
use crate::key::Key;

/// The size in bytes of each region of the workspace, in the order in which they are stored. Every region
/// starts at a multiple of [`BUFFER_ALIGN`].
///
/// The counts, lists and samples are empty unless the ranks [exchange samples](super#how-it-works).
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardWorkspaceLayout {
    /// The buffer that the ranks exchange. It holds the *candidates*: the items that each rank offers for the
    /// final selection.
    pub(super) candidate_bytes: usize,
    /// The number of candidates of each segment, as `u32`s.
    pub(super) count_bytes: usize,
    /// The items that this rank has selected from its shard, as one sorted *list* per segment.
    pub(super) list_bytes: usize,
    /// The keys that all ranks have sampled from their lists.
    pub(super) sample_bytes: usize,
    /// The scratch memory of the selection from the shard, which the selection from the candidates then
    /// reuses.
    pub(super) scratch_bytes: usize,
}

impl ShardWorkspaceLayout {
    pub(super) fn new(layout: &CandidateLayout, scratch_bytes: usize) -> Self {
        let without_samples = Self {
            candidate_bytes: layout.buffer_bytes(),
            count_bytes: 0,
            list_bytes: 0,
            sample_bytes: 0,
            scratch_bytes,
        };
        let Some(samples) = layout.samples() else { return without_samples };
        let (segment_count, key_bytes) = (layout.segment_count(), layout.key_bytes());
        let list_items = segment_count * layout.list_len(layout.rank());
        let sample_count = segment_count * samples.lists as usize * samples.max_per_list as usize;
        Self {
            count_bytes: aligned_array_bytes(segment_count, size_of::<u32>()),
            list_bytes: aligned_array_bytes(list_items, key_bytes)
                + aligned_array_bytes(list_items, layout.payload().bytes()),
            sample_bytes: aligned_array_bytes(sample_count, key_bytes),
            ..without_samples
        }
    }

    pub(super) const fn total_bytes(self) -> usize {
        let Self { candidate_bytes, count_bytes, list_bytes, sample_bytes, scratch_bytes } = self;
        (candidate_bytes + count_bytes + list_bytes + sample_bytes).saturating_add(scratch_bytes)
    }
}

/// A range of bytes within the workspace.
#[derive(Clone, Copy)]
pub(super) struct WorkspaceRegion {
    pub(super) address: u64,
    pub(super) bytes: usize,
}

impl WorkspaceRegion {
    /// Creates a region that covers the `bytes` bytes at `address`.
    ///
    /// # Safety
    ///
    /// The range must be live memory of the engine's device, and aligned to 16 bytes. Nothing else may use it
    /// until all work on views of this region, or of its parts, has completed.
    pub(super) const unsafe fn new(address: u64, bytes: usize) -> Self {
        Self { address, bytes }
    }

    /// Splits the region after `bytes` bytes, or at its end if it is shorter.
    pub(super) fn split_at(self, bytes: usize) -> (Self, Self) {
        let bytes = bytes.min(self.bytes);
        let rest = Self { address: self.address + bytes as u64, bytes: self.bytes - bytes };
        (Self { bytes, ..self }, rest)
    }

    /// Returns the region without its first `bytes` bytes.
    pub(super) fn skip_bytes(self, bytes: usize) -> Self {
        self.split_at(bytes).1
    }

    /// Returns the region as an input of a call. An earlier step on the stream must have written or zeroed
    /// the elements that the call reads.
    pub(super) const fn view<'a, T>(self) -> DeviceView<'a, T> {
        // SAFETY: the caller of `new` guarantees that the memory is live and not otherwise used, and an
        // earlier step has initialised the elements that are read. The workspace is aligned to 16 bytes, and
        // is only split at multiples of the size of the following region's elements.
        unsafe { DeviceView::from_raw(self.address, self.bytes / size_of::<T>()) }
    }

    /// Returns the region as an output of a call.
    pub(super) const fn view_mut<'a, T>(self) -> DeviceViewMut<'a, T> {
        // SAFETY: the memory is live and aligned, as explained in `view`. A call rejects outputs that
        // overlap, so it cannot get two mutable views of the same bytes.
        unsafe { DeviceViewMut::from_raw(self.address, self.bytes / size_of::<T>()) }
    }
}

/// The regions of the workspace that hold the keys of some items, and their payloads (values or indices).
#[derive(Clone, Copy)]
pub(super) struct DeviceItemBuffer {
    pub(super) keys: WorkspaceRegion,
    pub(super) payload: WorkspaceRegion,
}

impl DeviceItemBuffer {
    /// Lays out `count` items in `memory`, which must be large enough. All keys come first, and then the
    /// payloads, of `payload_bytes` bytes each.
    pub(super) fn new<K: Key>(memory: WorkspaceRegion, count: usize, payload_bytes: usize) -> Self {
        let (keys, payload) = memory.split_at(aligned_array_bytes(count, size_of::<K>()));
        Self {
            keys: keys.split_at(count * size_of::<K>()).0,
            payload: payload.split_at(count * payload_bytes).0,
        }
    }

    /// Returns the buffer without its first `count` items.
    pub(super) fn skip_items<K: Key>(self, count: usize, payload_bytes: usize) -> Self {
        Self {
            keys: self.keys.skip_bytes(count * size_of::<K>()),
            payload: self.payload.skip_bytes(count * payload_bytes),
        }
    }
}

// The regions need this alignment, and `Gpu::check_buffers` checks the workspace for `SortWorkspace::ALIGN`.
const _: () = assert!(BUFFER_ALIGN == cluster_topk_abi::policy::SortWorkspace::ALIGN as usize);
