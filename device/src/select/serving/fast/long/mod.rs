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
mod pass_outcome;
mod plateau;
mod retry;
mod sample;
mod split;
mod stream;

use super::super::IS_ASCENDING;
use super::super::group::ServingGroup;
use super::super::memory::ServingBlockMemory;
use super::super::split::CandidateCounts;
use super::JobOutcome;
use super::row::FastRow;
use crate::arch::parameter::Parameter;
use crate::arch::{block, copy, opaque};
use crate::primitives::ordered_key::Key;
use crate::select::serving::memory::RowReader;
use cluster_topk_abi::params::FastPathFlags;
use cluster_topk_abi::params::ServingParams;
use memory::LongRowMemory;
use pass_outcome::{LongRowSplitter, PassOutcome};
use split::CandidateLocation;

/// A long row, as one of the blocks that read it sees it.
///
/// All threads of the group call its unsafe methods together, and branch only on values that they share. The
/// barriers in the methods rest on that.
#[derive(Clone, Copy)]
struct LongRow<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: FastRow<'p, K, THREADS, IN_CLUSTER>,
    /// The block's place among all that read the row: those of its cluster, or those of a split row.
    reader: RowReader,
}

/// Selects from a row, or does this `reader`'s part of that.
///
/// # Safety
///
/// As for [`super::select`].
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool, const IS_DIVIDED: bool>(
    row: FastRow<'_, K, THREADS, IN_CLUSTER>,
    reader: RowReader,
    of_block: &mut ServingBlockMemory,
) -> JobOutcome {
    if (row.fast_params.long_rows.streaming_warps == 0) | (row.len <= row.fast_params.k) {
        return JobOutcome::USE_GENERAL_PATH;
    }
    let mut long = LongRow { row, reader };
    let memory = &mut LongRowMemory::new(&row.parameter.get());
    let sample = long.load_sample();
    memory.clear();
    // The sample's loads are now ahead of the stream, which keeps the memory busy until the bound is known.
    block::sync();
    long.start_stream(&mut memory.slots.rings);
    long.prefetch_page_entries();
    long.prefetch_edges();
    let columns = long.find_bound(sample, &mut memory.bound, &mut memory.counts.fallback_flag, of_block);
    let filter = memory.bound.filter.load();
    if !filter.is_usable
        || long.is_split() && long.is_sample_correlated(columns, filter, &mut memory.counts.correlation_count)
    {
        let rows = &row.parameter.get().fast_path;
        // The noted row shares no registers with the steps before and behind.
        let mut noted = FastRow::<K, THREADS, IN_CLUSTER>::from_header(
            rows,
            row.parameter,
            &of_block.sort_arguments.row_header,
        );
        noted.head_len = row.head_len;
        let long = LongRow { row: noted, reader };
        long.retry_bound(
            columns,
            &mut memory.bound,
            &mut memory.counts.fallback_flag,
            &mut of_block.exchange,
        );
        if !IN_CLUSTER && !memory.bound.filter.load().is_usable {
            copy::wait::<0>();
            return JobOutcome::USE_GENERAL_PATH;
        }
    }
    let (mut verdict, mut splitter) = long.find_splitter(memory, of_block);
    let params = &row.parameter.get();
    let (rows, memory) = (&params.fast_path, &mut LongRowMemory::new(params));
    let mut noted = FastRow::<K, THREADS, IN_CLUSTER>::from_header(
        rows,
        row.parameter,
        &of_block.sort_arguments.row_header,
    );
    noted.head_len = row.head_len;
    let long = LongRow { row: noted, reader: long.reader };
    if verdict == PassOutcome::ADD_PLATEAU_TIES {
        (verdict, splitter) = long.add_ties(splitter, memory, &mut of_block.exchange);
    }
    if verdict != PassOutcome::READY_TO_RANK {
        return match verdict {
            _ if !IS_DIVIDED => JobOutcome::USE_GENERAL_PATH,
            PassOutcome::LEFT_TO_LAST_BLOCK => JobOutcome::DONE,
            PassOutcome::RECOVER_PART => JobOutcome::RECOVER_PART,
            // The last block reads as one that is alone, so only the job still tells that the row is split.
            _ if of_block.jobs.current.load().reader.size > 1 => JobOutcome::RECOVER_SLAB,
            _ => JobOutcome::USE_GENERAL_PATH,
        };
    }
    if IS_ASCENDING {
        long.write_ascending(splitter, memory);
    } else if long.row.has_flag(FastPathFlags::SORTED) {
        return long.gather_in_leader(splitter, memory, &mut of_block.sort_arguments.gathered_counts);
    } else {
        long.write_in_any_order(splitter, memory);
    }
    if long.group().rank == 0 {
        long.row.output().finish_row(rows.k - splitter.missing_items());
    }
    JobOutcome::DONE
}

/// Notes the trouble with which [`select`] has ended. That is a step of its own, so that its code does not
/// lie between those of every row.
///
/// # Safety
///
/// One thread calls it, and nothing has been written to shared memory since.
#[inline(always)]
pub(in super::super) unsafe fn store_recovery_state<K: Key, const THREADS: u32>(
    parameter: Parameter<ServingParams>,
    of_block: &mut ServingBlockMemory,
) {
    let params = &parameter.get();
    let mut row = FastRow::<K, THREADS, false>::from_header(
        &params.fast_path,
        parameter,
        &of_block.sort_arguments.row_header,
    );
    row.align();
    let trouble =
        LongRow { row, reader: RowReader::SINGLE_BLOCK }.recovery_state(&LongRowMemory::new(params).bound);
    of_block.split.recovery.store(trouble);
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// The blocks that select together. Each block of a split row is a group of its own.
    #[inline(always)]
    fn group(&self) -> ServingGroup<THREADS, IN_CLUSTER> {
        if IN_CLUSTER {
            ServingGroup { rank: self.reader.rank, size: self.reader.size }
        } else {
            ServingGroup::SINGLE_BLOCK
        }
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
        memory: &mut LongRowMemory,
        of_block: &mut ServingBlockMemory,
    ) -> (PassOutcome, LongRowSplitter) {
        let mut pass = 0;
        let mut streams = true;
        loop {
            // Candidates that come from elsewhere have all found room.
            let mut room = u32::MAX;
            if streams {
                self.collect_candidates(&memory.bound.filter, &mut memory.slots, &mut memory.counts);
                if self.is_split() {
                    match self.publish_candidates(
                        &of_block.split,
                        &memory.bound.filter,
                        &mut memory.slots.candidates,
                        &mut memory.counts,
                    ) {
                        CandidateLocation::InThisBlock => self.reader = RowReader::SINGLE_BLOCK,
                        CandidateLocation::LeftToLastBlock => {
                            return (PassOutcome::LEFT_TO_LAST_BLOCK, LongRowSplitter::NONE);
                        }
                        CandidateLocation::InSlab => {
                            return (PassOutcome::USE_GENERAL_PATH, LongRowSplitter::NONE);
                        }
                        CandidateLocation::NotPublished => {
                            return (PassOutcome::RECOVER_PART, LongRowSplitter::NONE);
                        }
                    }
                } else {
                    room = self.row.fast_params.long_rows.candidate_capacity;
                }
            }
            let (verdict, splitter) = self.evaluate_pass(pass, room, memory);
            if (verdict == PassOutcome::READY_TO_RANK) | (verdict == PassOutcome::ADD_PLATEAU_TIES) {
                return (verdict, splitter);
            }
            // What follows clears what peers may still be reading.
            self.group().sync();
            if verdict == PassOutcome::USE_GENERAL_PATH {
                return (verdict, splitter);
            }
            streams = verdict == PassOutcome::RETRY_WITH_NEW_BOUND;
            if streams {
                memory.counts.clear::<THREADS>();
                block::sync();
                self.start_stream(&mut memory.slots.rings);
            } else {
                self.narrow_splitter(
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
