//! The workspace of a sharded call on a GPU, and how its steps share it.
#![allow(unsafe_code, reason = "parts of the workspace are addresses; see the arguments there")]

use super::candidates::{ALIGN, Candidates, payload_at};
use crate::gpu::{DeviceView, DeviceViewMut};
use crate::key::Key;

/// The parts of the workspace in their order, in bytes; each is a multiple of [`ALIGN`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Workspace {
    /// The candidates of all ranks.
    pub(super) candidates: usize,
    /// With samples: the number of candidates of each segment.
    pub(super) counts: usize,
    /// With samples: this rank's sorted lists.
    pub(super) lists: usize,
    /// With samples: the samples of all ranks.
    pub(super) samples: usize,
    /// What the two selections need, one after the other.
    pub(super) scratch: usize,
}

impl Workspace {
    pub(super) fn of(candidates: &Candidates, scratch: usize) -> Self {
        let all = Self { candidates: candidates.bytes(), counts: 0, lists: 0, samples: 0, scratch };
        let Some(samples) = candidates.samples() else { return all };
        let (segments, key_bytes) = (candidates.segments(), candidates.key_bytes());
        let lists = segments * candidates.list(candidates.rank());
        let sampled = segments * samples.lists as usize * samples.max_per_list as usize;
        Self {
            counts: payload_at(segments, 4),
            lists: payload_at(lists, key_bytes) + payload_at(lists, candidates.payload().bytes()),
            samples: payload_at(sampled, key_bytes),
            ..all
        }
    }

    pub(super) const fn bytes(self) -> usize {
        let Self { candidates, counts, lists, samples, scratch } = self;
        (candidates + counts + lists + samples).saturating_add(scratch)
    }
}

/// A part of the workspace.
#[derive(Clone, Copy)]
pub(super) struct Bytes {
    pub(super) address: u64,
    pub(super) bytes: usize,
}

impl Bytes {
    /// # Safety
    ///
    /// It is memory of the engine's device, aligned to 16 bytes, and nobody else uses it until the engine's
    /// stream has done all that is enqueued with its views.
    pub(super) const unsafe fn new(address: u64, bytes: usize) -> Self {
        Self { address, bytes }
    }

    /// The first `bytes` bytes, and the others.
    pub(super) fn split(self, bytes: usize) -> (Self, Self) {
        let bytes = bytes.min(self.bytes);
        let rest = Self { address: self.address + bytes as u64, bytes: self.bytes - bytes };
        (Self { bytes, ..self }, rest)
    }

    /// Without the first `bytes` bytes.
    pub(super) fn from(self, bytes: usize) -> Self {
        self.split(bytes).1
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
pub(super) struct Items {
    pub(super) keys: Bytes,
    pub(super) payload: Bytes,
}

impl Items {
    /// `count` items with `width` bytes beside each key, in memory of that size.
    pub(super) fn new<K: Key>(memory: Bytes, count: usize, width: usize) -> Self {
        let (keys, payload) = memory.split(payload_at(count, size_of::<K>()));
        Self { keys: keys.split(count * size_of::<K>()).0, payload: payload.split(count * width).0 }
    }

    /// Without the first `count` items.
    pub(super) fn from<K: Key>(self, count: usize, width: usize) -> Self {
        Self { keys: self.keys.from(count * size_of::<K>()), payload: self.payload.from(count * width) }
    }
}

// Every call checks its workspace for this alignment.
const _: () = assert!(ALIGN == cluster_topk_abi::policy::SortWorkspace::ALIGN as usize);
