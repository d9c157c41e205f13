//! The first step of every block of a gather kernel, in which it finds its segment and its rank in the group.

#[cfg(feature = "cluster")]
use crate::arch::cluster;
use crate::arch::thread;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::KernelParams;

/// Identifies a block within the group of blocks that work on one segment. In the cluster kernel, the block
/// of rank 0 is the *leader*. In the grid kernel, the rank and the size are those of the launch, which the
/// [roll call](crate::group::RollCall) later replaces.
#[derive(Clone, Copy)]
pub(super) struct GatherMember {
    pub(super) segment_index: u32,
    pub(super) rank: u32,
    /// The number of blocks in the group.
    pub(super) group_size: u32,
}

impl GatherMember {
    /// Identifies this block in a launch whose groups are clusters. The cluster width must be a power of two,
    /// which lets a shift replace the division.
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

    /// Identifies this block in a launch whose groups each consist of `size` consecutive blocks.
    #[inline(always)]
    pub(super) fn for_grid(size: u32) -> Self {
        // `size` is never 0, but the compiler would otherwise check the divisions for it.
        let size = size.max(1);
        Self {
            segment_index: thread::block_index() / size,
            rank: thread::block_index() % size,
            group_size: size,
        }
    }

    /// Returns the group's segment. If `fills_padding` is set, the block also writes its portion of the
    /// padding, which fills the output row after the selected items.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, `segment_index` must be below the number of segments, and
    /// each block must have `THREADS` threads.
    #[inline(always)]
    pub(super) unsafe fn segment<K: Key, const THREADS: u32>(
        self,
        params: &KernelParams,
        fills_padding: bool,
    ) -> Segment<'_, K> {
        let segment = Segment::new(params, self.segment_index.into());
        if fills_padding {
            segment.fill_padding(self.rank * THREADS + thread::index(), self.group_size * THREADS);
        }
        segment
    }
}

/// Evaluates to [`GatherMember::segment`], but returns from the enclosing function if the block's segment
/// index is past the last segment, or if the segment selects no items. `K` and `THREADS` must be in scope.
///
/// This is a macro rather than a function that returns an `Option<Segment>`. A segment points to `params`,
/// and `None` would be represented by a null pointer in that field. Choosing between the two pointers makes
/// the compiler copy the kernel's parameters to local memory.
macro_rules! segment_or_return {
    ($member:expr, $params:expr, $fills_padding:expr) => {{
        if $member.segment_index >= $params.num_segments {
            return;
        }
        let segment = $member.segment::<K, THREADS>($params, $fills_padding);
        if segment.selected_count() == 0 {
            return;
        }
        segment
    }};
}
pub(super) use segment_or_return;
