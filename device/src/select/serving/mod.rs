//! The kernel for the calls of servers: lengths on the device, options, `k` up to 4,096. A call with few rows spends its time on barriers and
//! dependent loads, so this kernel has few of both. It tries the [`usual`] path first. All other rows take the general one:
//!
//! ```text
//! for each row of this group:                          assign
//!     slots = the block's keys, if they fit            fill
//!             else those within a bound                sample, stream
//!     of a split row, the last block takes all slots   split
//!     splitter = search(slots)                         one histogram, over the range that the keys have
//!     list the keys that are better than the splitter  write
//!     the leader ranks the few keys of the splitter
//!     each block translates and writes its list
//! ```
//!
//! A *group* is one block or a cluster. A *slot* holds an ordered key in shared memory. Items are ordered by key and then by
//! [preference](crate::primitives::ties), so no contract changes the steps.
//!
//! If keys change while the kernel runs, the result is arbitrary, but every loop ends and no access is out of bounds.

mod assign;
mod fill;
mod group;
mod place;
mod sample;
mod search;
mod split;
mod stream;
mod usual;
mod write;

use crate::arch::parameter::Parameter;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, opaque, thread};
use crate::output::row::Part;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::stages::cutoff::Cutoff;
use assign::Reader;
use cluster_topk_abi::params::{Assignment, ServingParams, UsualRows};
use cluster_topk_abi::policy::ServingMemory as Memory;
use core::marker::PhantomData;
use fill::Slots;
use group::Group;
use search::Splitter;

/// Selects from the rows that the launch assigns to this block, or to its cluster.
///
/// # Safety
///
/// Launched as the planner says: with blocks of `THREADS` threads, in clusters only if `IN_CLUSTER`, and with the shared memory of
/// [`ServingMemory`](Memory). `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    (parameter, usual): (Parameter<ServingParams>, &UsualRows),
) {
    if usual.k != 0 && usual::select::<K, THREADS, IN_CLUSTER>(usual, parameter) {
        return;
    }
    if !IN_CLUSTER {
        assign::list_rows::<THREADS>(&parameter.get());
    }
    let mut nth = 0;
    loop {
        let (params, group) = (parameter.get(), Group::<THREADS, IN_CLUSTER>::whole());
        let (number, split) = assign::row::<THREADS, IN_CLUSTER>(&params.plan, nth);
        if number == assign::END {
            return;
        }
        if nth > 0 {
            group.sync();
        }
        let row = Row::<K, THREADS, IN_CLUSTER> { parameter, params, group, split, key: PhantomData };
        row.prepare_write(number.into());
        let whole = Segment::<K>::whole(&params.call, number.into());
        let window = whole.window();
        let is_shared = window.len() > params.plan.alone_len;
        if is_shared || row.reader().rank == 0 {
            let row = if is_shared { row } else { Row { group: Group::ALONE, split: Reader::ALONE, ..row } };
            row.remember(&whole, &window, nth);
            let part = row.select(&window);
            if part.len > 0 || part.first == 0 {
                row.afresh().write(part);
            }
            nth = row.nth();
        }
        if IN_CLUSTER || parameter.get().plan.assignment == Assignment::Own {
            return;
        }
        nth += 1;
    }
}

/// A row, as a block of its group sees it.
///
/// Only [`run`] makes one, so the launch has all parts of [`ServingMemory`](Memory). All threads of the group call its methods together,
/// and branch only on values that they share. The barriers in the methods rest on that.
struct Row<K, const THREADS: u32, const IN_CLUSTER: bool> {
    parameter: Parameter<ServingParams>,
    params: ServingParams,
    group: Group<THREADS, IN_CLUSTER>,
    /// Its place among the blocks of a split row. Each of those is a group of its own.
    split: Reader,
    key: PhantomData<K>,
}

/// Samples that may mislead before the keys are read again in each pass, which no slots limit. Of independent keys, one in some 10,000 does.
const ATTEMPTS: u32 = 2;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    /// Leaves this block's part of the selected items in its list. `window` has the keys between those that are always selected.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the window that has been remembered.
    #[inline(always)]
    unsafe fn select(&self, window: &Segment<'_, K>) -> Part {
        let (plan, are_all_there) =
            (&self.params.plan, !window.mask.is_there && self.params.order.skipped == 0);
        if window.selected() == 0 || window.selected() == window.len() && are_all_there {
            return self.list_first(window);
        }
        self.clear_counts();
        let holds = are_all_there
            && self.params.call.key_element_stride == 1
            && self.split.size == 1
            && self.group.share(window.len()) <= plan.held;
        if holds {
            let (slots, extremes) = self.hold(window);
            let (extremes, k) = (self.group.exchange(extremes), self.window().selected());
            // The worst infinity often stands for a masked key, and would stretch the range.
            let greatest = extremes.biased.wrapping_sub(self.params.order.bias);
            let splitter = self.afresh().search(slots, extremes.least, greatest, k);
            return self.afresh().list(slots, splitter, k);
        }
        self.afresh().select_streamed(*window)
    }

    /// [`select`](Self::select) from keys that the slots do not hold.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, after [`clear_counts`](Self::clear_counts).
    #[inline(always)]
    unsafe fn select_streamed(mut self, mut window: Segment<'_, K>) -> Part {
        let mut attempt = 0;
        loop {
            let plan = self.afresh().params.plan;
            let sample = if self.reader().size > 1 { plan.shared_sample } else { plan.sample };
            let columns = self.afresh().sample(&window, sample.step, attempt);
            let mut bound = self.afresh().bound(columns, sample);
            let rereads = attempt == ATTEMPTS;
            if rereads {
                bound.cutoff = Cutoff::ALL;
            }
            self.afresh().filter(bound);
            let is_split = !IN_CLUSTER && self.split.size > 1;
            if is_split && !self.afresh().hand_over() {
                return Part { first: 1, len: 0, all: 0 };
            }
            // The other blocks may have left, so a further attempt is this one's alone.
            self.split = Reader::ALONE;
            let (kept, row) = (self.group.kept(self.counter(Memory::KEPT)), self.afresh());
            let (plan, k) = (&row.params.plan, self.window().selected());
            let fits = kept.most <= if is_split { plan.slab } else { plan.candidates() };
            let is_kept = !rereads && kept.is_alike && fits && (kept.all >= k || kept.admits_all);
            if !is_kept {
                self.group.sync();
                row.clear_counts();
            }
            if is_kept || rereads {
                if rereads {
                    block::sync();
                }
                let slots =
                    if rereads { Slots::UNREAD } else { row.kept(self.counter(Memory::KEPT).load(0)) };
                // Blocks with other buckets would disagree about their barriers. Keys have changed then, and nothing is selected.
                let (rank, mut splitter) = (if kept.is_alike { k.min(kept.all) } else { 0 }, Splitter::NONE);
                if rank > 0 {
                    splitter = row.search(slots, kept.range[0], kept.range[1], rank);
                }
                return self.afresh().list(slots, splitter, rank);
            }
            // Opaque, so that the loop is not unrolled.
            let remembered = row.window();
            (window.range, window.mask, attempt) = (remembered.range, remembered.mask, opaque(attempt + 1));
        }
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

/// `len` elements of shared memory from byte `offset` on.
///
/// # Safety
///
/// They lie within one part of [`ServingMemory`](Memory), in a launch of [`run`].
#[inline(always)]
unsafe fn shared<T: Scalar>(offset: u32, len: u32) -> Shared<T> {
    Shared::carve(opaque(offset), len)
}

/// The thread's index. The compiler does not compute what follows from it ahead of the loops over rows and stages, where that would take registers.
#[inline(always)]
fn own() -> u32 {
    opaque(thread::index())
}

/// The thread's lane, likewise.
#[inline(always)]
fn lane() -> u32 {
    own() % thread::WARP
}
