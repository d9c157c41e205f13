//! The fast path for a row that does not fit in registers. The row is read once, and only the *candidates*
//! are kept in shared memory. These are the keys that pass a bound estimated from a sample. Each step below
//! is followed by the module that implements it.
//!
//! ```text
//! load the sample, and start loading the row                   sample, stream
//! one warp finds the bound in the sample's histogram           sample
//! if that bound is unusable, all warps look for a better one   retry, plateau
//! keep and count the keys that pass the bound                  stream
//! for a split row, the last block takes all candidates         split
//! one warp finds the splitter in the group's histogram         pass_outcome
//! separate the better keys from the splitter's keys            batch
//! then, depending on the output order, one of:
//!     rank the splitter's keys, and write the items            any_order, ascending
//!     the leader gathers all items and sorts them              gather
//! ```
//!
//! There are five special cases:
//!
//! * If a split row's sample is *correlated*, the bound is also retried, even if it is usable. A sample is
//!   correlated if adjacent keys are so similar that it says less about the row than its size suggests.
//! * If the sample was misleading, the row is streamed again with a better bound.
//! * If the splitter has too many keys to rank, they are counted again in [finer](narrow) buckets.
//! * If the bound falls on a [`plateau`], the tied keys are not kept as candidates, but are searched for
//!   afterwards.
//! * A row with a NaN is left to the general path.
//!
//! | term | meaning |
//! | --- | --- |
//! | group, leader | the block or the cluster that selects from the row, and its block of rank 0 |
//! | splitter | the histogram bucket that contains the k-th key |
//! | winners | the candidates in the splitter that are selected |
//! | filter | the bound, together with the buckets in which the candidates are counted |
//! | pass (noun) | one count of the candidates in a histogram, by streaming the row or by recounting the slots |
//! | slots | the array in shared memory that holds a block's candidates |
//! | column | the best of several keys that one thread has sampled; see [`sample`] |
//! | plateau | a value that so many keys share that they would not fit in the slots |
//! | split row | a row that is shared by several blocks that are not a cluster |
//! | slab | the part of the workspace in which the blocks of a split row collect their candidates |
//! | head | the keys that precede the row in its first aligned 16-byte vector; not part of the row |
//! | position | a key's index plus the length of the head |
//! | page entry | the entry of the call's page table through which an output index is translated |
//! | normalised key | the key as an `f32`, negated if necessary so that larger is better |
//! | fallback flag | a word in shared memory that a block sets if it finds a NaN or has no usable bound |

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
use super::super::split::CandidateCounts; // The trait that provides `counts.clear`.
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

/// A long row, together with this block's role in reading it.
///
/// Unless a method says otherwise, all threads of the group must call its unsafe methods together, and may
/// branch only on values that all of them share. The barriers in the methods rely on that.
#[derive(Clone, Copy)]
struct LongRow<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: FastRow<'p, K, THREADS, IN_CLUSTER>,
    /// This block's rank among the blocks that read the row, which are either a cluster or the blocks of a
    /// split row.
    reader: RowReader,
}

/// Selects from a row that does not fit in registers. If several blocks share the row, `reader` says which
/// part this block reads.
///
/// # Safety
///
/// The conditions of [`super::select`] apply.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool, const IS_DIVIDED: bool>(
    row: FastRow<'_, K, THREADS, IN_CLUSTER>,
    reader: RowReader,
    block_memory: &mut ServingBlockMemory,
) -> JobOutcome {
    // `streaming_warps` is 0 if the planner leaves long rows to the general path.
    if (row.fast_params.long_rows.streaming_warps == 0) | (row.len <= row.fast_params.k) {
        return JobOutcome::USE_GENERAL_PATH;
    }
    let mut long_row = LongRow { row, reader };
    let memory = &mut LongRowMemory::new(&row.parameter.get());
    let sample = long_row.load_sample();
    memory.clear();
    // After this barrier, all loads of the sample are queued before those of the stream. The stream then
    // keeps the memory system busy until the bound is known.
    block::sync();
    long_row.start_stream(&mut memory.slots.rings);
    long_row.prefetch_page_entries();
    long_row.prefetch_edges();
    let columns =
        long_row.find_bound(sample, &mut memory.bound, &mut memory.counts.fallback_flag, block_memory);
    let filter = memory.bound.filter.load();
    if !filter.is_usable
        || long_row.is_split()
            && long_row.is_sample_correlated(columns, filter, &mut memory.counts.correlation_count)
    {
        let fast_params = &row.parameter.get().fast_path;
        // Reload the row from shared memory, so that this step does not share registers with the steps around
        // it. `find_bound` has saved the row in `sort_arguments`, whether or not the call sorts.
        let mut reloaded_row = FastRow::<K, THREADS, IN_CLUSTER>::from_header(
            fast_params,
            row.parameter,
            &block_memory.sort_arguments.row_header,
        );
        reloaded_row.head_len = row.head_len;
        let long_row = LongRow { row: reloaded_row, reader };
        long_row.retry_bound(
            columns,
            &mut memory.bound,
            &mut memory.counts.fallback_flag,
            &mut block_memory.exchange,
        );
        // A cluster continues even without a usable bound. The fallback flag then makes all of its blocks
        // give up together, in `evaluate_pass`.
        if !IN_CLUSTER && !memory.bound.filter.load().is_usable {
            // Wait for the stream's copies, because the general path reuses their destination.
            copy::wait::<0>();
            return JobOutcome::USE_GENERAL_PATH;
        }
    }
    let (mut outcome, mut splitter) = long_row.find_splitter(memory, block_memory);
    // Reload the parameters and the row, so that the values for the output occupy no registers while
    // streaming.
    let params = &row.parameter.get();
    let (fast_params, memory) = (&params.fast_path, &mut LongRowMemory::new(params));
    let mut reloaded_row = FastRow::<K, THREADS, IN_CLUSTER>::from_header(
        fast_params,
        row.parameter,
        &block_memory.sort_arguments.row_header,
    );
    reloaded_row.head_len = row.head_len;
    let long_row = LongRow { row: reloaded_row, reader: long_row.reader };
    if outcome == PassOutcome::ADD_PLATEAU_TIES {
        (outcome, splitter) = long_row.add_ties(splitter, memory, &mut block_memory.exchange);
    }
    if outcome != PassOutcome::READY_TO_RANK {
        return match outcome {
            _ if !IS_DIVIDED => JobOutcome::USE_GENERAL_PATH,
            PassOutcome::LEFT_TO_LAST_BLOCK => JobOutcome::DONE,
            PassOutcome::RECOVER_PART => JobOutcome::RECOVER_PART,
            // The remaining outcome is `USE_GENERAL_PATH`. For a split row, it means that the general path
            // must select from the slab. `find_splitter` resets `reader` in the last block of a split row, so
            // ask the job whether the row is split.
            _ if block_memory.jobs.current.load().reader.block_count > 1 => JobOutcome::RECOVER_SLAB,
            _ => JobOutcome::USE_GENERAL_PATH,
        };
    }
    if IS_ASCENDING {
        long_row.write_ascending(splitter, memory);
    } else if long_row.row.has_flag(FastPathFlags::SORTED) {
        return long_row.gather_in_leader(splitter, memory, &mut block_memory.sort_arguments.gathered_counts);
    } else {
        long_row.write_in_any_order(splitter, memory);
    }
    if long_row.group().rank == 0 {
        // Fewer than `k` items are selected if the call skips −∞ and too few other keys remain.
        long_row.row.output().finish_row(fast_params.k - splitter.missing_items());
    }
    JobOutcome::DONE
}

/// Stores the state that the general path needs after [`select`] has returned an outcome that
/// [needs recovery](JobOutcome::needs_recovery). This is a separate step, so that its instructions are not
/// placed among those that every row executes.
///
/// # Safety
///
/// Only one thread may call this, and shared memory must not have been written since `select` returned.
#[inline(always)]
pub(in super::super) unsafe fn store_recovery_state<K: Key, const THREADS: u32>(
    parameter: Parameter<ServingParams>,
    block_memory: &mut ServingBlockMemory,
) {
    let params = &parameter.get();
    let mut row = FastRow::<K, THREADS, false>::from_header(
        &params.fast_path,
        parameter,
        &block_memory.sort_arguments.row_header,
    );
    row.align();
    let recovery_state =
        LongRow { row, reader: RowReader::SINGLE_BLOCK }.recovery_state(&LongRowMemory::new(params).bound);
    block_memory.split.recovery.store(recovery_state);
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Returns the blocks that select together. Each block of a split row forms a group by itself.
    #[inline(always)]
    fn group(&self) -> ServingGroup<THREADS, IN_CLUSTER> {
        if IN_CLUSTER {
            ServingGroup { rank: self.reader.rank, size: self.reader.block_count }
        } else {
            ServingGroup::SINGLE_BLOCK
        }
    }

    #[inline(always)]
    fn is_split(&self) -> bool {
        !IN_CLUSTER && self.reader.block_count > 1
    }

    /// Collects the candidates, and repeats passes over the row or over the candidates until the splitter can
    /// be ranked or another outcome ends the search. The returned splitter is meaningful only for
    /// [`PassOutcome::READY_TO_RANK`] and [`PassOutcome::ADD_PLATEAU_TIES`].
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, after the stream has started and the filter has been
    /// stored.
    #[inline(always)]
    unsafe fn find_splitter(
        &mut self,
        memory: &mut LongRowMemory,
        block_memory: &mut ServingBlockMemory,
    ) -> (PassOutcome, LongRowSplitter) {
        let mut pass = 0;
        let mut should_stream = true;
        loop {
            // The number of candidates that a block has room for. It stays `u32::MAX` for candidates from the
            // slab or from an earlier pass, because they are known to fit.
            let mut capacity = u32::MAX;
            if should_stream {
                self.collect_candidates(&memory.bound.filter, &mut memory.slots, &mut memory.counts);
                if self.is_split() {
                    match self.publish_candidates(
                        &block_memory.split,
                        &memory.bound.filter,
                        &mut memory.slots.candidates,
                        &mut memory.counts,
                    ) {
                        CandidateLocation::InThisBlock => self.reader = RowReader::SINGLE_BLOCK,
                        CandidateLocation::LeftToLastBlock => {
                            return (PassOutcome::LEFT_TO_LAST_BLOCK, LongRowSplitter::NONE);
                        }
                        CandidateLocation::InSlab => {
                            // `select` turns this outcome into a recovery from the slab.
                            return (PassOutcome::USE_GENERAL_PATH, LongRowSplitter::NONE);
                        }
                        CandidateLocation::NotPublished => {
                            return (PassOutcome::RECOVER_PART, LongRowSplitter::NONE);
                        }
                    }
                } else {
                    capacity = self.row.fast_params.long_rows.candidate_capacity;
                }
            }
            let (outcome, splitter) = self.evaluate_pass(pass, capacity, memory);
            if (outcome == PassOutcome::READY_TO_RANK) | (outcome == PassOutcome::ADD_PLATEAU_TIES) {
                return (outcome, splitter);
            }
            // Every following step clears shared memory that peers may still be reading.
            self.group().sync();
            if outcome == PassOutcome::USE_GENERAL_PATH {
                return (outcome, splitter);
            }
            should_stream = outcome == PassOutcome::RETRY_WITH_NEW_BOUND;
            if should_stream {
                memory.counts.clear::<THREADS>();
                block::sync();
                self.start_stream(&mut memory.slots.rings);
            } else {
                self.narrow_splitter(
                    splitter,
                    &mut memory.bound.filter,
                    &mut memory.slots.candidates,
                    &mut memory.counts.histogram,
                    &mut block_memory.exchange,
                );
            }
            // The opaque value keeps the compiler from unrolling the loop.
            pass = opaque(pass + 1);
        }
    }
}
