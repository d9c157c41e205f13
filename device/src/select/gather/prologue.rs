//! How each block of a gather kernel starts: it finds its place in its group, and its segment.

#[cfg(feature = "cluster")]
use crate::arch::cluster;
use crate::arch::thread;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::KernelParams;

/// A block as one of the group that works on a segment. That of rank 0 is the *leader*.
#[derive(Clone, Copy)]
pub(super) struct Member {
    /// The number of the segment.
    pub(super) number: u32,
    pub(super) rank: u32,
    /// The blocks of the group.
    pub(super) size: u32,
}

impl Member {
    /// This block, if groups are clusters whose width is a power of two. That saves a division.
    #[cfg(feature = "cluster")]
    pub(super) fn of_cluster() -> Self {
        let log_width = cluster::width().trailing_zeros();
        Self { number: thread::block_index() >> log_width, rank: cluster::rank(), size: 1 << log_width }
    }

    /// This block, if groups are `size` consecutive blocks.
    pub(super) fn of_grid(size: u32) -> Self {
        let size = size.max(1);
        Self { number: thread::block_index() / size, rank: thread::block_index() % size, size }
    }

    /// Its segment, unless there is none or nothing is to be selected. If the block `fills`, it does its part of filling the output row.
    ///
    /// # Safety
    ///
    /// `params` describes live device memory. Blocks have `THREADS` threads.
    pub(super) unsafe fn begin<K: Key, const THREADS: u32>(
        self,
        params: &KernelParams,
        fills: bool,
    ) -> Option<Segment<'_, K>> {
        if self.number >= params.num_segments {
            return None;
        }
        // SAFETY: the caller's promise.
        let segment = unsafe { Segment::of(params, self.number.into()) };
        if fills {
            segment.fill(self.rank * THREADS + thread::index(), self.size * THREADS);
        }
        (segment.selected() > 0).then_some(segment)
    }
}
