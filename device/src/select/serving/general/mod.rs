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
mod best;
mod bound;
mod buckets;
mod candidates;
mod edges;
mod fill;
mod list;
mod marks;
mod memory;
mod place;
mod rescue;
mod sample;
mod search;
mod split;
mod stream;
mod write;

use super::group::Group;
use super::memory::{BlockMemory, Exchange, Job, Place, Reader, SplitNotes};
use super::split::CandidateCounts;
use super::{IS_ASCENDING, Outcome, lane, thread_index};
use crate::arch::parameter::Parameter;
use crate::arch::{begin_stage, block, copy, opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::Preference;
use bound::Trust;
use candidates::Verdict;
use cluster_topk_abi::params::ServingParams;
use core::marker::PhantomData;
use core::ops::ControlFlow;
use fill::Slots;
use list::Listed;
use memory::Memory;
use place::Method;
use search::Splitter;

/// Selects from the row of a job that has this `outcome` so far, and returns the next. That is
/// [`DONE`](Outcome::DONE) unless the row is split.
///
/// # Safety
///
/// All threads of the job's cluster call it together, in a launch of the serving kernel. No other block
/// still reads this one's shared memory, and no copy to it is under way.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool, const IS_DIVIDED: bool>(
    parameter: Parameter<ServingParams>,
    job: Job,
    outcome: Outcome,
    BlockMemory { exchange, split, place, .. }: &mut BlockMemory,
) -> Outcome {
    begin_stage!("general");
    if thread_index() == 0 {
        place.remember::<K, THREADS, IN_CLUSTER>(&parameter.get(), job);
    }
    block::sync();
    let (method, reader) = place.method_and_reader();
    if method == Method::NOTHING {
        return Outcome::DONE;
    }
    // The compiler then knows that the row is not split.
    let reader = if IN_CLUSTER || IS_DIVIDED { reader } else { Reader::ALONE };
    let row = Row::<K, THREADS, IN_CLUSTER>::read_by(parameter, reader, place);
    let memory = &mut Memory::new::<THREADS>(&row.params.plan);
    // One warp does, while the others begin to load keys.
    if thread_index() >= THREADS - thread::WARP {
        row.afresh().prepare_write(&mut memory.destination);
    }
    let listed = match method {
        Method::FIRST_KEYS => row.afresh().list_first(&mut memory.list),
        Method::HOLD => row.afresh().select_held(memory, exchange),
        _ if row.is_split() & outcome.is_trouble() => row.afresh().rescue(outcome, split, memory),
        _ => row.select_streamed(memory, exchange, split),
    };
    if !listed.has_work() {
        if !IS_DIVIDED {
            return Outcome::DONE;
        }
        // The next call overwrites the row's place.
        block::sync();
        return listed.outcome();
    }
    if IS_ASCENDING {
        row.afresh().write_ascending(listed, memory, exchange);
    } else {
        row.afresh().write(listed, memory, exchange);
    }
    Outcome::DONE
}

/// A row, as a block of its group sees it.
///
/// All threads of the group call its methods together, and branch only on values that they share. The
/// barriers in the methods rest on that.
#[derive(Clone, Copy)]
struct Row<'m, K, const THREADS: u32, const IN_CLUSTER: bool> {
    parameter: Parameter<ServingParams>,
    params: ServingParams,
    group: Group<THREADS, IN_CLUSTER>,
    /// Its place among the blocks of a split row. Each of those is a group of its own.
    split: Reader,
    place: &'m Place,
    key: PhantomData<K>,
}

/// Samples that may mislead before the keys are read again in each pass, which no slots limit. Of independent
/// keys, one in some 10,000 does.
const ATTEMPTS: u32 = 2;
/// The attempt of a split row that replaces the first, if that sample is [in doubt](super::split::trust).
const RESAMPLED: u32 = ATTEMPTS + 1;

impl<'m, K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'m, K, THREADS, IN_CLUSTER> {
    /// The row of a block with this place among all that read it.
    #[inline(always)]
    fn read_by(parameter: Parameter<ServingParams>, reader: Reader, place: &'m Place) -> Self {
        let group = if IN_CLUSTER { Group { rank: reader.rank, size: reader.size } } else { Group::ALONE };
        let split = if IN_CLUSTER { Reader::ALONE } else { reader };
        Self { parameter, params: parameter.get(), group, split, place, key: PhantomData }
    }

    /// Lists this block's part of the selected items, from keys that the slots hold.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn select_held(&self, memory: &mut Memory, exchange: &mut Exchange) -> Listed {
        memory.counts.clear::<THREADS>();
        let (slots, extremes) = self.hold(&mut memory.slots);
        let extremes = self.group.exchange(extremes, exchange);
        // The worst infinity often stands for a masked key, and would stretch the range.
        let greatest = extremes.biased.wrapping_sub(self.params.order.bias);
        let k = self.window().selected();
        let splitter =
            self.afresh().search(slots, Splitter::among(extremes.least, greatest, k), 0, memory, exchange);
        self.afresh().list(slots, splitter, k, memory)
    }

    /// The same from keys that the slots do not hold. A block of a split row may end otherwise.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn select_streamed(
        mut self,
        memory: &mut Memory,
        exchange: &mut Exchange,
        split: &mut SplitNotes,
    ) -> Listed {
        let mut attempt = 0;
        let first_pass = loop {
            let is_last_attempt = attempt == ATTEMPTS;
            if self.afresh().find_bound(attempt, memory, exchange) == Trust::InDoubt {
                copy::wait::<0>();
                block::sync();
                attempt = opaque(RESAMPLED);
                continue;
            }
            self.afresh().filter(&memory.bound, &memory.edges, &mut memory.slots, &mut memory.counts);
            let is_split = self.is_split();
            if is_split {
                let next =
                    self.afresh().hand_over(split, &memory.bound, &mut memory.slots, &mut memory.counts);
                if let ControlFlow::Break(outcome) = next {
                    return Listed::nothing(outcome);
                }
            }
            // The other blocks may have left, so a further attempt is this one's alone.
            self.split = Reader::ALONE;
            let first_pass = self.afresh().first_pass(is_split, is_last_attempt, memory, exchange);
            if first_pass.verdict != Verdict::MISLED {
                break first_pass;
            }
            // The next attempt clears what peers may still be reading.
            self.group.sync();
            // Opaque, so that the loop is not unrolled.
            attempt = opaque(if attempt == RESAMPLED { 1 } else { attempt + 1 });
        };
        let mut slots = Slots::of_candidates(first_pass.kept);
        let mut splitter = first_pass.splitter;
        if first_pass.verdict != Verdict::DECIDED {
            let reads_again = first_pass.verdict == Verdict::READ_AGAIN;
            if reads_again {
                self.group.sync();
                memory.counts.clear::<THREADS>();
                block::sync();
            }
            slots = if reads_again { Slots::UNREAD } else { self.afresh().padded(slots, &mut memory.slots) };
            splitter = self.afresh().search(slots, splitter, u32::from(!reads_again), memory, exchange);
        }
        self.afresh().list(slots, splitter, first_pass.selected, memory)
    }

    #[inline(always)]
    fn is_split(&self) -> bool {
        !IN_CLUSTER && self.split.size > 1
    }

    /// The block's place among all that read the row.
    #[inline(always)]
    fn reader(&self) -> Reader {
        if IN_CLUSTER { Reader { rank: self.group.rank, size: self.group.size } } else { self.split }
    }

    /// The same row for the next step, which shares no value with earlier ones.
    #[inline(always)]
    fn afresh(&self) -> Self {
        let group = if IN_CLUSTER {
            Group { rank: opaque(self.group.rank), size: opaque(self.group.size) }
        } else {
            self.group
        };
        Self { params: self.parameter.get(), group, ..*self }
    }

    #[inline(always)]
    fn preference(&self) -> Preference {
        Preference::of(self.params.call.flags, self.window().len())
    }
}
