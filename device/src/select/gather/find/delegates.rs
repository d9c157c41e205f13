//! Candidates [by delegates](crate::stages::bound::delegates) that the block keeps while it reads. No sample
//! is needed.

use crate::arch::Scalar;
use crate::arch::shared::Shared;
use crate::group::Block;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::select::gather::deliver::{Deliver, Header};
use crate::select::gather::prologue::Member;
use crate::source::Keys;
use crate::stages::bound::delegates::{keep_best, list_words};
use cluster_topk_abi::policy::{HeldTile, Prefilter};

/// Reads the block's keys, and writes the best of them to its list, whose room is that of `planned`. Returns
/// the header.
///
/// # Safety
///
/// All threads of the block call it together, for a segment that selects something. Behind the block's memory
/// the launch provides eight bytes for each of its delegates.
#[inline(always)]
pub(in super::super) unsafe fn find<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    member: Member,
    own: &impl Deliver<K::Ordered>,
    planned: Prefilter,
) -> Header<K::Ordered> {
    let keys = Keys::<K, THREADS>::of(segment, KeyOrder::of(segment.params), member.rank, member.size);
    let wanted = Prefilter::of(K::BYTES, segment.selected(), member.size).rank;
    let policy = Prefilter { rank: wanted.min(planned.rank).min(THREADS * Prefilter::DELEGATES), ..planned };
    let memory = HeldTile::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, 0);
    let mut block = Block::<THREADS, { HeldTile::BUCKETS }>::new(&memory);
    let list = Shared::carve(memory.candidates, list_words(policy));
    let preference = Preference::of(segment.flags(), segment.len());
    let keep = |at, ordered, index| own.write(at, (ordered, index));
    let (last, count) = keep_best(&mut block, &keys, policy, preference, list, keep);
    Header { last, count: count.min(planned.row_len) }
}
