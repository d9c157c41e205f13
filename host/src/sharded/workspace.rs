//! The workspace of a sharded call on a GPU, and how its steps share it.
#![allow(unsafe_code, reason = "parts of the workspace are addresses; see the arguments there")]

use super::candidates::{BUFFER_ALIGN, CandidateLayout, aligned_array_bytes};
use crate::gpu::{DeviceView, DeviceViewMut};
use crate::key::Key;

/// The parts of the workspace in their order, in bytes; each is a multiple of [`ALIGN`].
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardWorkspaceLayout {
    /// The candidates of all ranks.
    pub(super) candidate_bytes: usize,
    /// With samples: the number of candidates of each segment.
    pub(super) count_bytes: usize,
    /// With samples: this rank's sorted lists.
    pub(super) list_bytes: usize,
    /// With samples: the samples of all ranks.
    pub(super) sample_bytes: usize,
    /// What the two selections need, one after the other.
    pub(super) scratch_bytes: usize,
}

impl ShardWorkspaceLayout {
    pub(super) fn new(candidates: &CandidateLayout, scratch_bytes: usize) -> Self {
        let all = Self {
            candidate_bytes: candidates.buffer_bytes(),
            count_bytes: 0,
            list_bytes: 0,
            sample_bytes: 0,
            scratch_bytes,
        };
        let Some(samples) = candidates.samples() else { return all };
        let (segments, key_bytes) = (candidates.segment_count(), candidates.key_bytes());
        let lists = segments * candidates.list_len(candidates.rank());
        let sampled = segments * samples.lists as usize * samples.max_per_list as usize;
        Self {
            count_bytes: aligned_array_bytes(segments, 4),
            list_bytes: aligned_array_bytes(lists, key_bytes)
                + aligned_array_bytes(lists, candidates.payload().bytes()),
            sample_bytes: aligned_array_bytes(sampled, key_bytes),
            ..all
        }
    }

    pub(super) const fn total_bytes(self) -> usize {
        let Self { candidate_bytes, count_bytes, list_bytes, sample_bytes, scratch_bytes } = self;
        (candidate_bytes + count_bytes + list_bytes + sample_bytes).saturating_add(scratch_bytes)
    }
}

/// A part of the workspace.
#[derive(Clone, Copy)]
pub(super) struct WorkspaceRegion {
    pub(super) address: u64,
    pub(super) bytes: usize,
}

impl WorkspaceRegion {
    /// # Safety
    ///
    /// It is memory of the engine's device, aligned to 16 bytes, and nobody else uses it until the engine's
    /// stream has done all that is enqueued with its views.
    pub(super) const unsafe fn new(address: u64, bytes: usize) -> Self {
        Self { address, bytes }
    }

    /// The first `bytes` bytes, and the others.
    pub(super) fn split_at(self, bytes: usize) -> (Self, Self) {
        let bytes = bytes.min(self.bytes);
        let rest = Self { address: self.address + bytes as u64, bytes: self.bytes - bytes };
        (Self { bytes, ..self }, rest)
    }

    /// Without the first `bytes` bytes.
    pub(super) fn skip_bytes(self, bytes: usize) -> Self {
        self.split_at(bytes).1
    }

    /// All of it as elements that a call reads. They are initialised: a step before has written them, or set
    /// them to zero.
    pub(super) const fn view<'a, T>(self) -> DeviceView<'a, T> {
        // SAFETY: the promise of `new`; parts begin at multiples of their elements' size, which divides 16
        // where alignment matters.
        unsafe { DeviceView::from_raw(self.address, self.bytes / size_of::<T>()) }
    }

    /// All of it as elements that a call writes.
    pub(super) const fn view_mut<'a, T>(self) -> DeviceViewMut<'a, T> {
        // SAFETY: as above. A call refuses outputs that overlap.
        unsafe { DeviceViewMut::from_raw(self.address, self.bytes / size_of::<T>()) }
    }
}

/// Items: their keys, then their payloads.
#[derive(Clone, Copy)]
pub(super) struct DeviceItemBuffer {
    pub(super) keys: WorkspaceRegion,
    pub(super) payload: WorkspaceRegion,
}

impl DeviceItemBuffer {
    /// `count` items with `width` bytes beside each key, in memory of that size.
    pub(super) fn new<K: Key>(memory: WorkspaceRegion, count: usize, width: usize) -> Self {
        let (keys, payload) = memory.split_at(aligned_array_bytes(count, size_of::<K>()));
        Self { keys: keys.split_at(count * size_of::<K>()).0, payload: payload.split_at(count * width).0 }
    }

    /// Without the first `count` items.
    pub(super) fn skip_items<K: Key>(self, count: usize, width: usize) -> Self {
        Self {
            keys: self.keys.skip_bytes(count * size_of::<K>()),
            payload: self.payload.skip_bytes(count * width),
        }
    }
}

// Every call checks its workspace for this alignment.
const _: () = assert!(BUFFER_ALIGN == cluster_topk_abi::policy::SortWorkspace::ALIGN as usize);
