//! The fast path for a row that does not fit in registers. The row is read once, and only the *candidates*
//! are kept in shared memory. These are the keys that pass a bound estimated from a sample. The right column
//! names the module for each step.
//!
//! ```text
//! load the sample, and start loading the row                   sample, stream
//! one warp finds the bound in the sample's histogram           sample
//! if that bound is unusable, all warps look for a better one   retry, plateau
//! keep and count the keys that pass the bound                  stream
//! for a split row, the last block takes all candidates         split
//! one warp finds the splitter in the group's histogram         verdict
//! separate the better keys from the splitter's keys            batch
//! then, depending on the output order, one of:
//!     rank the splitter's keys, and write the items            any_order, ascending
//!     the leader gathers all items and sorts them              gather
//! ```
//!
//! There are four special cases:
//!
//! * If the sample was misleading, the row is streamed again with a better bound.
//! * If the splitter has too many keys to rank, they are counted again in [finer](narrow) buckets.
//! * If the bound falls on a [`plateau`], the tied keys are not kept as candidates, but are searched for
//!   afterwards.
//! * A row with a NaN is left to the general path.

mod any_order;
mod ascending;
mod batch;
mod filter;
mod gather;
mod memory;
mod narrow;
mod plateau;
mod retry;
mod sample;
mod split;
mod stream;
mod verdict;

use super::super::IS_ASCENDING;
use super::super::group::Group;
use super::super::memory::BlockMemory;
use super::super::split::CandidateCounts;
use super::Outcome;
use super::row::Row;
use crate::arch::parameter::Parameter;
use crate::arch::{block, copy, opaque};
use crate::primitives::ordered_key::Key;
use crate::select::serving::memory::Reader;
use cluster_topk_abi::params::FastFlags;
use cluster_topk_abi::params::ServingParams;
use memory::Memory;
use split::Candidates;
use verdict::{Splitter, Verdict};

/// A long row, as one of the blocks that read it sees it.
///
/// All threads of the group call its unsafe methods together, and branch only on values that they share. The
/// barriers in the methods rest on that.
#[derive(Clone, Copy)]
struct LongRow<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: Row<'p, K, THREADS, IN_CLUSTER>,
    /// The block's place among all that read the row: those of its cluster, or those of a split row.
    reader: Reader,
}

/// Selects from a row, or does this `reader`'s part of that.
///
/// # Safety
///
/// As for [`super::select`].
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool, const IS_DIVIDED: bool>(
    row: Row<'_, K, THREADS, IN_CLUSTER>,
    reader: Reader,
    of_block: &mut BlockMemory,
) -> Outcome {
    if (row.rows.long.readers == 0) | (row.len <= row.rows.k) {
        return Outcome::LEFT;
    }
    let mut long = LongRow { row, reader };
    let memory = &mut Memory::new(&row.parameter.get());
    let sample = long.load_sample();
    memory.clear();
    // The sample's loads are now ahead of the stream, which keeps the memory busy until the bound is known.
    block::sync();
    long.start_stream(&mut memory.slots.rings);
    long.prefetch_entries();
    long.prefetch_edges();
    let columns = long.find_bound(sample, &mut memory.bound, &mut memory.counts.obstacles, of_block);
    let filter = memory.bound.filter.load();
    if !filter.is_open || long.is_split() && long.is_in_doubt(columns, filter, &mut memory.counts.pairs) {
        let rows = &row.parameter.get().fast;
        // The noted row shares no registers with the steps before and behind.
        let mut noted = Row::<K, THREADS, IN_CLUSTER>::noted(rows, row.parameter, &of_block.for_sort.row);
        noted.head = row.head;
        let long = LongRow { row: noted, reader };
        long.retry_bound(columns, &mut memory.bound, &mut memory.counts.obstacles, &mut of_block.exchange);
        if !IN_CLUSTER && !memory.bound.filter.load().is_open {
            copy::wait::<0>();
            return Outcome::LEFT;
        }
    }
    let (mut verdict, mut splitter) = long.find_splitter(memory, of_block);
    let params = &row.parameter.get();
    let (rows, memory) = (&params.fast, &mut Memory::new(params));
    let mut noted = Row::<K, THREADS, IN_CLUSTER>::noted(rows, row.parameter, &of_block.for_sort.row);
    noted.head = row.head;
    let long = LongRow { row: noted, reader: long.reader };
    if verdict == Verdict::ON_PLATEAU {
        (verdict, splitter) = long.add_ties(splitter, memory, &mut of_block.exchange);
    }
    if verdict != Verdict::DECIDED {
        return match verdict {
            _ if !IS_DIVIDED => Outcome::LEFT,
            Verdict::HANDED_OVER => Outcome::DONE,
            Verdict::IN_TROUBLE => Outcome::PART_IN_TROUBLE,
            // The last block reads as one that is alone, so only the job still tells that the row is split.
            _ if of_block.jobs.present.load().reader.size > 1 => Outcome::SLAB_IN_TROUBLE,
            _ => Outcome::LEFT,
        };
    }
    if IS_ASCENDING {
        long.write_ascending(splitter, memory);
    } else if long.row.has(FastFlags::SORTED) {
        return long.gather(splitter, memory, &mut of_block.for_sort.gathering);
    } else {
        long.write_in_any_order(splitter, memory);
    }
    if long.group().rank == 0 {
        long.row.output().finish(rows.k - splitter.missing());
    }
    Outcome::DONE
}

/// Notes the trouble with which [`select`] has ended. That is a step of its own, so that its code does not
/// lie between those of every row.
///
/// # Safety
///
/// One thread calls it, and nothing has been written to shared memory since.
#[inline(always)]
pub(in super::super) unsafe fn note_trouble<K: Key, const THREADS: u32>(
    parameter: Parameter<ServingParams>,
    of_block: &mut BlockMemory,
) {
    let params = &parameter.get();
    let mut row = Row::<K, THREADS, false>::noted(&params.fast, parameter, &of_block.for_sort.row);
    row.align();
    let trouble = LongRow { row, reader: Reader::ALONE }.trouble(&Memory::new(params).bound);
    of_block.split.trouble.store(trouble);
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// The blocks that select together. Each block of a split row is a group of its own.
    #[inline(always)]
    fn group(&self) -> Group<THREADS, IN_CLUSTER> {
        if IN_CLUSTER { Group { rank: self.reader.rank, size: self.reader.size } } else { Group::ALONE }
    }

    #[inline(always)]
    fn is_split(&self) -> bool {
        !IN_CLUSTER && self.reader.size > 1
    }

    /// Keeps the candidates, and counts them until their splitter can be ranked, or this block's part
    /// has ended otherwise.
    ///
    /// # Safety
    ///
    /// The stream has started, and the bound is known.
    #[inline(always)]
    unsafe fn find_splitter(
        &mut self,
        memory: &mut Memory,
        of_block: &mut BlockMemory,
    ) -> (Verdict, Splitter) {
        let mut pass = 0;
        let mut streams = true;
        loop {
            // Candidates that come from elsewhere have all found room.
            let mut room = u32::MAX;
            if streams {
                self.keep_candidates(&memory.bound.filter, &mut memory.slots, &mut memory.counts);
                if self.is_split() {
                    match self.hand_over(
                        &of_block.split,
                        &memory.bound.filter,
                        &mut memory.slots.candidates,
                        &mut memory.counts,
                    ) {
                        Candidates::AllHere => self.reader = Reader::ALONE,
                        Candidates::Elsewhere => return (Verdict::HANDED_OVER, Splitter::NONE),
                        Candidates::InSlab => return (Verdict::HOPELESS, Splitter::NONE),
                        Candidates::InTrouble => return (Verdict::IN_TROUBLE, Splitter::NONE),
                    }
                } else {
                    room = self.row.rows.long.room;
                }
            }
            let (verdict, splitter) = self.judge(pass, room, memory);
            if (verdict == Verdict::DECIDED) | (verdict == Verdict::ON_PLATEAU) {
                return (verdict, splitter);
            }
            // What follows clears what peers may still be reading.
            self.group().sync();
            if verdict == Verdict::HOPELESS {
                return (verdict, splitter);
            }
            streams = verdict == Verdict::MISLED;
            if streams {
                memory.counts.clear::<THREADS>();
                block::sync();
                self.start_stream(&mut memory.slots.rings);
            } else {
                self.narrow(
                    splitter,
                    &mut memory.bound.filter,
                    &mut memory.slots.candidates,
                    &mut memory.counts.histogram,
                    &mut of_block.exchange,
                );
            }
            // Opaque, so that the loop is not unrolled.
            pass = opaque(pass + 1);
        }
    }
}
