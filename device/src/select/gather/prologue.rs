//! How each block of a gather kernel starts: it finds its place in its group, and its segment.

#[cfg(feature = "cluster")]
use crate::arch::cluster;
use crate::arch::thread;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::KernelParams;

/// A block as one of the group that works on a segment. That of rank 0 is the *leader*.
#[derive(Clone, Copy)]
pub(super) struct GatherMember {
    /// The number of the segment.
    pub(super) segment_index: u32,
    pub(super) rank: u32,
    /// The blocks of the group.
    pub(super) group_size: u32,
}

impl GatherMember {
    /// This block, if groups are clusters whose width is a power of two. That saves a division.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub(super) fn for_cluster() -> Self {
        let log_width = cluster::width().trailing_zeros();
        Self {
            segment_index: thread::block_index() >> log_width,
            rank: cluster::rank(),
            group_size: 1 << log_width,
        }
    }

    /// This block, if groups are `size` consecutive blocks.
    #[inline(always)]
    pub(super) fn for_grid(size: u32) -> Self {
        let size = size.max(1);
        Self {
            segment_index: thread::block_index() / size,
            rank: thread::block_index() % size,
            group_size: size,
        }
    }

    /// Its segment. If the block `fills`, it does its part of filling the output row.
    ///
    /// # Safety
    ///
    /// `params` describes live device memory. Blocks have `THREADS` threads.
    #[inline(always)]
    pub(super) unsafe fn segment<K: Key, const THREADS: u32>(
        self,
        params: &KernelParams,
        fills: bool,
    ) -> Segment<'_, K> {
        let segment = Segment::new(params, self.segment_index.into());
        if fills {
            segment.fill_padding(self.rank * THREADS + thread::index(), self.group_size * THREADS);
        }
        segment
    }
}

/// [`GatherMember::segment`]. Returns from the function if there is none, or if nothing is to be selected.
///
/// An `Option` would do, but its choice between `params` and a null pointer makes the compiler copy the
/// parameters to local memory.
macro_rules! segment_or_return {
    ($member:expr, $params:expr, $fills:expr) => {{
        if $member.segment_index >= $params.num_segments {
            return;
        }
        let segment = $member.segment::<K, THREADS>($params, $fills);
        if segment.selected_count() == 0 {
            return;
        }
        segment
    }};
}
pub(super) use segment_or_return;
