//! The general path, which handles any row, with any options and any keys. The right column names the module
//! for each step.
//!
//! ```text
//! one thread finds the row in memory                           place
//! if the block's keys fit in its slots:
//!     load them                                                fill
//! else:
//!     estimate a bound on the k-th key from a sample           sample, bound
//!     keep and count the keys that pass the bound              stream, marks, edges
//!     for a split row, the last block takes all candidates     split
//!     one warp finds the splitter in their histogram           candidates
//! if that fails for a split row, select exactly instead        rescue, best
//! narrow the splitter until it has few keys                    search, buckets
//! list the keys that are better than the splitter              list
//! write them while the leader ranks the splitter's keys        write, ascending
//! ```
//!
//! A *slot* holds one ordered key in shared memory. The *splitter* is the bucket that contains the k-th key.

mod ascending;
mod bound;
mod buckets;
mod candidates;
mod edges;
mod fill;
mod header;
mod key_test;
mod list;
mod memory;
mod recovery;
mod running_top_k;
mod sample;
mod search;
mod split;
mod stream;
mod write;

use super::group::ServingGroup;
use super::memory::{GeneralRowHeader, GroupExchange, RowJob, RowReader, ServingBlockMemory, SplitRowState};
use super::split::CandidateCounts;
use super::{IS_ASCENDING, JobOutcome, lane, thread_index};
use crate::arch::parameter::Parameter;
use crate::arch::{begin_stage, block, copy, opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::TiePreference;
use bound::SampleQuality;
use candidates::FirstPassOutcome;
use cluster_topk_abi::params::ServingParams;
use core::marker::PhantomData;
use core::ops::ControlFlow;
use fill::GeneralSlots;
use header::GeneralMethod;
use list::GeneralItemList;
use memory::GeneralMemory;
use search::GeneralSplitter;

/// Selects from the row of a job that has this `outcome` so far, and returns the next. That is
/// [`DONE`](JobOutcome::DONE) unless the row is split.
///
/// # Safety
///
/// All threads of the job's cluster call it together, in a launch of the serving kernel. No other block
/// still reads this one's shared memory, and no copy to it is under way.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool, const IS_DIVIDED: bool>(
    parameter: Parameter<ServingParams>,
    job: RowJob,
    outcome: JobOutcome,
    ServingBlockMemory { exchange, split, general_header, .. }: &mut ServingBlockMemory,
) -> JobOutcome {
    begin_stage!("general");
    if thread_index() == 0 {
        general_header.store_for_job::<K, THREADS, IN_CLUSTER>(&parameter.get(), job);
    }
    block::sync();
    let (method, reader) = general_header.method_and_reader();
    if method == GeneralMethod::SKIP_ROW {
        return JobOutcome::DONE;
    }
    // The compiler then knows that the row is not split.
    let reader = if IN_CLUSTER || IS_DIVIDED { reader } else { RowReader::SINGLE_BLOCK };
    let row = GeneralRow::<K, THREADS, IN_CLUSTER>::new(parameter, reader, general_header);
    let memory = &mut GeneralMemory::new::<THREADS>(&row.params.plan);
    // One warp does, while the others begin to load keys.
    if thread_index() >= THREADS - thread::WARP_SIZE {
        row.rematerialize().prepare_write(&mut memory.destination);
    }
    let listed = match method {
        GeneralMethod::TAKE_FIRST_KEYS => row.rematerialize().list_first_keys(&mut memory.list),
        GeneralMethod::RESIDENT => row.rematerialize().select_resident(memory, exchange),
        _ if row.is_split() & outcome.needs_recovery() => row.rematerialize().recover(outcome, split, memory),
        _ => row.select_streamed(memory, exchange, split),
    };
    if !listed.has_work() {
        if !IS_DIVIDED {
            return JobOutcome::DONE;
        }
        // The next call overwrites the row's place.
        block::sync();
        return listed.outcome();
    }
    if IS_ASCENDING {
        row.rematerialize().write_ascending(listed, memory, exchange);
    } else {
        row.rematerialize().write(listed, memory, exchange);
    }
    JobOutcome::DONE
}

/// A row, as a block of its group sees it.
///
/// All threads of the group call its methods together, and branch only on values that they share. The
/// barriers in the methods rest on that.
#[derive(Clone, Copy)]
struct GeneralRow<'m, K, const THREADS: u32, const IN_CLUSTER: bool> {
    parameter: Parameter<ServingParams>,
    params: ServingParams,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    /// Its place among the blocks of a split row. Each of those is a group of its own.
    split_reader: RowReader,
    header: &'m GeneralRowHeader,
    key: PhantomData<K>,
}

/// Samples that may mislead before the keys are read again in each pass, which no slots limit. Of independent
/// keys, one in some 10,000 does.
const MAX_SAMPLE_ATTEMPTS: u32 = 2;
/// The attempt of a split row that replaces the first, if that sample is [in doubt](super::split::trust).
const RESAMPLE_ATTEMPT: u32 = MAX_SAMPLE_ATTEMPTS + 1;

impl<'m, K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'m, K, THREADS, IN_CLUSTER> {
    /// The row of a block with this place among all that read it.
    #[inline(always)]
    fn new(parameter: Parameter<ServingParams>, reader: RowReader, header: &'m GeneralRowHeader) -> Self {
        let group = if IN_CLUSTER {
            ServingGroup { rank: reader.rank, size: reader.size }
        } else {
            ServingGroup::SINGLE_BLOCK
        };
        let split_reader = if IN_CLUSTER { RowReader::SINGLE_BLOCK } else { reader };
        Self { parameter, params: parameter.get(), group, split_reader, header, key: PhantomData }
    }

    /// Lists this block's part of the selected items, from keys that the slots hold.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn select_resident(
        &self,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) -> GeneralItemList {
        memory.counts.clear::<THREADS>();
        let (slots, extremes) = self.fill_slots(&mut memory.slots);
        let extremes = self.group.reduce_min_max(extremes, exchange);
        // The worst infinity often stands for a masked key, and would stretch the range.
        let greatest = extremes.biased_max.wrapping_sub(self.params.order.infinity_wrap_bias);
        let k = self.window().selected_count();
        let splitter = self.rematerialize().find_splitter(
            slots,
            GeneralSplitter::from_range(extremes.min, greatest, k),
            0,
            memory,
            exchange,
        );
        self.rematerialize().list_selected(slots, splitter, k, memory)
    }

    /// The same from keys that the slots do not hold. A block of a split row may end otherwise.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn select_streamed(
        mut self,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
        split: &mut SplitRowState,
    ) -> GeneralItemList {
        let mut attempt = 0;
        let first_pass = loop {
            let is_last_attempt = attempt == MAX_SAMPLE_ATTEMPTS;
            if self.rematerialize().find_bound(attempt, memory, exchange) == SampleQuality::Correlated {
                copy::wait::<0>();
                block::sync();
                attempt = opaque(RESAMPLE_ATTEMPT);
                continue;
            }
            self.rematerialize().collect_candidates(
                &memory.bound,
                &memory.edge_keys,
                &mut memory.slots,
                &mut memory.counts,
            );
            let is_split = self.is_split();
            if is_split {
                let next = self.rematerialize().publish_candidates(
                    split,
                    &memory.bound,
                    &mut memory.slots,
                    &mut memory.counts,
                );
                if let ControlFlow::Break(outcome) = next {
                    return GeneralItemList::without_work(outcome);
                }
            }
            // The other blocks may have left, so a further attempt is this one's alone.
            self.split_reader = RowReader::SINGLE_BLOCK;
            let first_pass = self.rematerialize().run_first_pass(is_split, is_last_attempt, memory, exchange);
            if first_pass.outcome != FirstPassOutcome::RETRY_WITH_NEW_BOUND {
                break first_pass;
            }
            // The next attempt clears what peers may still be reading.
            self.group.sync();
            // Opaque, so that the loop is not unrolled.
            attempt = opaque(if attempt == RESAMPLE_ATTEMPT { 1 } else { attempt + 1 });
        };
        let mut slots = GeneralSlots::for_candidates(first_pass.candidate_count);
        let mut splitter = first_pass.splitter;
        if first_pass.outcome != FirstPassOutcome::READY_TO_RANK {
            let reads_again = first_pass.outcome == FirstPassOutcome::REREAD_IN_EACH_PASS;
            if reads_again {
                self.group.sync();
                memory.counts.clear::<THREADS>();
                block::sync();
            }
            slots = if reads_again {
                GeneralSlots::IN_GLOBAL_MEMORY
            } else {
                self.rematerialize().pad_slots(slots, &mut memory.slots)
            };
            splitter = self.rematerialize().find_splitter(
                slots,
                splitter,
                u32::from(!reads_again),
                memory,
                exchange,
            );
        }
        self.rematerialize().list_selected(slots, splitter, first_pass.selected_count, memory)
    }

    #[inline(always)]
    fn is_split(&self) -> bool {
        !IN_CLUSTER && self.split_reader.size > 1
    }

    /// The block's place among all that read the row.
    #[inline(always)]
    fn reader(&self) -> RowReader {
        if IN_CLUSTER {
            RowReader { rank: self.group.rank, size: self.group.size }
        } else {
            self.split_reader
        }
    }

    /// The same row for the next step, which shares no value with earlier ones.
    #[inline(always)]
    fn rematerialize(&self) -> Self {
        let group = if IN_CLUSTER {
            ServingGroup { rank: opaque(self.group.rank), size: opaque(self.group.size) }
        } else {
            self.group
        };
        Self { params: self.parameter.get(), group, ..*self }
    }

    #[inline(always)]
    fn preference(&self) -> TiePreference {
        TiePreference::from_flags(self.params.call.flags, self.window().len())
    }
}
