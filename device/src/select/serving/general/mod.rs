//! The general path, which handles any row, with any options and any keys. The right column names the module
//! for each step.
//!
//! ```text
//! one thread finds the row in memory                           header
//! if the block's keys are contiguous, cannot be absent, and fit in its slots (a resident row):
//!     load them                                                fill
//! else (a streamed row):
//!     estimate a bound on the k-th key from a sample           sample, bound
//!     keep and count the keys that pass the bound              stream, key_test, edges
//!     for a split row, the last block takes all candidates     split
//!     one warp finds the splitter in their histogram           candidates
//! if a split row has too many candidates, select exactly       recovery, running_top_k
//! narrow the splitter until it has few keys                    splitter, buckets
//! list the keys that are better than the splitter              list
//! write them while the leader ranks the splitter's keys        write, ascending
//! ```
//!
//! | term | meaning |
//! | --- | --- |
//! | slot | a word of shared memory that holds one ordered key |
//! | pass | one count of the keys, or of the candidates, in a histogram |
//! | attempt | one try at sampling a bound and streaming the row with it |
//! | splitter | the histogram bucket that contains the k-th key |
//! | list | the array in shared memory in which a block collects its selected items |
//! | window | the row without the keys at its two ends that an option forces into the result |
//! | absent key | a key that cannot be selected, because a mask excludes it or the call skips −∞ |
//! | preference | a key's rank in the [tie-break order](crate::primitives::ties). It also identifies the key's index |
//! | split row | a row that is shared by several blocks that are not a cluster |
//! | slab | the part of the workspace in which the blocks of a split row collect their candidates |
//!
//! Most steps are called on [`row.rematerialize()`](GeneralRow::rematerialize). That does not change the row.
//! It makes the step reload the kernel's parameters, so that they occupy no registers during earlier steps.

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
mod split;
mod splitter;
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
use splitter::GeneralSplitter;

/// Runs the general path for `job`, whose outcome so far is `outcome`. Returns the next outcome, which is
/// always [`DONE`](JobOutcome::DONE) unless the row is split.
///
/// # Safety
///
/// All threads of the job's cluster must call this together, in the serving kernel. No other block may still
/// be reading this block's shared memory, and no asynchronous copy into that memory may be in flight.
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
    // Without clusters or a divided launch, a block always reads its row alone. The constant tells the
    // compiler so.
    let reader = if IN_CLUSTER || IS_DIVIDED { reader } else { RowReader::SINGLE_BLOCK };
    let row = GeneralRow::<K, THREADS, IN_CLUSTER>::new(parameter, reader, general_header);
    let memory = &mut GeneralMemory::new::<THREADS>(&row.params.plan);
    // The last warp prepares the output while the other warps start loading keys.
    if thread_index() >= THREADS - thread::WARP_SIZE {
        row.rematerialize().prepare_write(&mut memory.destination);
    }
    let item_list = match method {
        GeneralMethod::TAKE_FIRST_KEYS => row.rematerialize().list_first_keys(&mut memory.list),
        GeneralMethod::RESIDENT => row.rematerialize().select_resident(memory, exchange),
        _ if row.is_split() & outcome.needs_recovery() => row.rematerialize().recover(outcome, split, memory),
        _ => row.select_streamed(memory, exchange, split),
    };
    // If the block has nothing to write, the list carries the job's next outcome instead.
    if !item_list.has_work() {
        if !IS_DIVIDED {
            return JobOutcome::DONE;
        }
        // The next call of this function overwrites the header, which other threads may still be reading.
        block::sync();
        return item_list.outcome();
    }
    if IS_ASCENDING {
        row.rematerialize().write_ascending(item_list, memory, exchange);
    } else {
        row.rematerialize().write(item_list, memory, exchange);
    }
    JobOutcome::DONE
}

/// A block's view of the row that it processes on the general path.
///
/// All threads of the group run the steps together, and choose the next step only by values that are the same
/// in all of them. The barriers inside the methods rely on this.
#[derive(Clone, Copy)]
struct GeneralRow<'m, K, const THREADS: u32, const IN_CLUSTER: bool> {
    parameter: Parameter<ServingParams>,
    params: ServingParams,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    /// The block's rank among the blocks of a split row, and the number of these blocks. Each block of a
    /// split row is a group by itself.
    split_reader: RowReader,
    header: &'m GeneralRowHeader,
    key: PhantomData<K>,
}

/// The number of samples that are tried before the kernel gives up on finding a bound. Attempts 0 and 1 each
/// use a sample's bound. The last attempt, which has this number, uses no bound and rereads the row in every
/// pass. With independent keys, about one sample in 10,000 fails.
const MAX_SAMPLE_ATTEMPTS: u32 = 2;
/// The number of an extra attempt for a split row. If the sample of attempt 0 is
/// [correlated](super::split::correlation), this attempt replaces attempt 0 with a new sample. If it fails
/// too, attempt 1 follows.
const RESAMPLE_ATTEMPT: u32 = MAX_SAMPLE_ATTEMPTS + 1;

impl<'m, K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'m, K, THREADS, IN_CLUSTER> {
    /// Creates the view for the block that `reader` identifies.
    #[inline(always)]
    fn new(parameter: Parameter<ServingParams>, reader: RowReader, header: &'m GeneralRowHeader) -> Self {
        let group = if IN_CLUSTER {
            ServingGroup { rank: reader.rank, size: reader.block_count }
        } else {
            ServingGroup::SINGLE_BLOCK
        };
        let split_reader = if IN_CLUSTER { RowReader::SINGLE_BLOCK } else { reader };
        Self { parameter, params: parameter.get(), group, split_reader, header, key: PhantomData }
    }

    /// Loads this block's keys into its slots, finds the k-th key, and lists the block's selected items.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together.
    #[inline(always)]
    unsafe fn select_resident(
        &self,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) -> GeneralItemList {
        memory.counts.clear::<THREADS>();
        let (slots, min_max) = self.fill_slots(&mut memory.slot_region);
        let min_max = self.group.reduce_min_max(min_max, exchange);
        // The biased maximum ignores the worst infinity, which often marks a masked key and would stretch the
        // histogram's range. Subtracting the bias gives the maximum of the other keys.
        let max_key = min_max.biased_max.wrapping_sub(self.params.order.infinity_wrap_bias);
        let k = self.window().selected_count();
        // The 0 is the number of passes that have already run.
        let splitter = self.rematerialize().find_splitter(
            slots,
            GeneralSplitter::from_range(min_max.min, max_key, k),
            0,
            memory,
            exchange,
        );
        self.rematerialize().list_selected(slots, splitter, k, memory)
    }

    /// Streams a row that is not [resident](GeneralMethod::RESIDENT), finds the k-th key, and lists the
    /// block's selected items. A block of a split row may instead return a list [without
    /// work](GeneralItemList::without_work).
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together.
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
                // Wait for the stream's copies, because the next attempt starts the stream again.
                copy::wait::<0>();
                block::sync();
                attempt = opaque(RESAMPLE_ATTEMPT);
                continue;
            }
            self.rematerialize().collect_candidates(
                &memory.bound,
                &memory.edge_keys,
                &mut memory.slot_region,
                &mut memory.counts,
            );
            let is_split = self.is_split();
            if is_split {
                let control_flow = self.rematerialize().publish_candidates(
                    split,
                    &memory.bound,
                    &mut memory.slot_region,
                    &mut memory.counts,
                );
                if let ControlFlow::Break(outcome) = control_flow {
                    return GeneralItemList::without_work(outcome);
                }
            }
            // The other blocks of a split row may have exited, so this block makes any further attempt alone.
            self.split_reader = RowReader::SINGLE_BLOCK;
            let first_pass = self.rematerialize().run_first_pass(is_split, is_last_attempt, memory, exchange);
            if first_pass.outcome != FirstPassOutcome::RETRY_WITH_NEW_BOUND {
                break first_pass;
            }
            // The next attempt clears counts that other blocks may still be reading.
            self.group.sync();
            // `opaque` keeps the compiler from unrolling the loop.
            attempt = opaque(if attempt == RESAMPLE_ATTEMPT { 1 } else { attempt + 1 });
        };
        let mut slots = GeneralSlots::for_candidates(first_pass.candidate_count);
        let mut splitter = first_pass.splitter;
        if first_pass.outcome != FirstPassOutcome::READY_TO_RANK {
            let rereads_keys = first_pass.outcome == FirstPassOutcome::REREAD_IN_EACH_PASS;
            if rereads_keys {
                self.group.sync();
                memory.counts.clear::<THREADS>();
                block::sync();
            }
            slots = if rereads_keys {
                GeneralSlots::IN_GLOBAL_MEMORY
            } else {
                self.rematerialize().pad_slots(slots, &mut memory.slot_region)
            };
            // The third argument is the number of passes that have already run. A search that rereads the
            // keys starts again from 0.
            splitter = self.rematerialize().find_splitter(
                slots,
                splitter,
                u32::from(!rereads_keys),
                memory,
                exchange,
            );
        }
        self.rematerialize().list_selected(slots, splitter, first_pass.selected_count, memory)
    }

    #[inline(always)]
    fn is_split(&self) -> bool {
        !IN_CLUSTER && self.split_reader.block_count > 1
    }

    /// Returns the number of blocks that read the row, and this block's rank among them, whether they are a
    /// cluster or share a split row.
    #[inline(always)]
    fn reader(&self) -> RowReader {
        if IN_CLUSTER {
            RowReader { rank: self.group.rank, block_count: self.group.size }
        } else {
            self.split_reader
        }
    }

    /// Returns an identical row, but hides that from the compiler. A step that is called on the result
    /// reloads the parameters and recomputes the values that it needs, so that they occupy no registers
    /// before the step.
    #[inline(always)]
    fn rematerialize(&self) -> Self {
        let group = if IN_CLUSTER {
            ServingGroup { rank: opaque(self.group.rank), size: opaque(self.group.size) }
        } else {
            self.group
        };
        Self { params: self.parameter.get(), group, ..*self }
    }

    /// Returns the mapping between the [window](Self::window)'s indices and their tie-break preferences.
    #[inline(always)]
    fn preference(&self) -> TiePreference {
        TiePreference::from_flags(self.params.call.flags, self.window().len())
    }
}
