//! The kernel for the calls of servers: lengths on the device, options, `k` up to 4,096. A call with few rows spends its time on barriers and
//! dependent loads, so this kernel has few of both. It tries the [`usual`] path first. All other rows take the general one:
//!
//! ```text
//! for each row of this group:                          assign
//!     slots = the block's keys, if they fit            fill
//!             else those within a bound from a sample
//!     splitter = search(slots)                         one histogram, over the range that the keys have
//!     list the keys that are better than the splitter  write
//!     the leader ranks the few keys of the splitter
//!     each block translates and writes its list
//! ```
//!
//! A *group* is one block or a cluster. A *slot* holds an ordered key in shared memory. Items are ordered by key and then by
//! [preference](crate::primitives::ties), so the selected set is the same under every contract. A row that one block holds takes five barriers.
//!
//! If keys change while the kernel runs, the result is arbitrary, but every loop ends and no access is out of bounds.

mod assign;
mod fill;
mod group;
mod place;
mod search;
mod usual;
mod write;

use crate::arch::parameter::Parameter;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, opaque, thread};
use crate::output::row::Part;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::params::{ServingParams, UsualRows};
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
    assign::list_rows::<THREADS, IN_CLUSTER>(&parameter.get());
    for nth in 0.. {
        let (params, cluster) = (parameter.get(), Group::<THREADS, IN_CLUSTER>::whole());
        let number = assign::row::<THREADS, IN_CLUSTER>(&params.plan, nth);
        if number == assign::END {
            return;
        }
        if nth > 0 {
            cluster.sync();
        }
        let row = Row::<K, THREADS, IN_CLUSTER> { parameter, params, group: cluster, key: PhantomData };
        row.prepare_write(number.into());
        let whole = Segment::<K>::whole(&params.call, number.into());
        if !IN_CLUSTER && assign::is_for_clusters::<THREADS>(&params, whole.len()) {
            continue;
        }
        let window = whole.window();
        let group = if window.len() > params.plan.alone_len { cluster } else { Group::ALONE };
        if cluster.rank < group.size {
            let row = Row { group, ..row };
            row.remember(&whole, &window);
            let part = row.select(&window);
            if part.len > 0 || part.first == 0 {
                row.afresh().write(part);
            }
        }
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
    key: PhantomData<K>,
}

/// What the slots are filled with next.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
enum Stage {
    /// One key of each step, to find a bound.
    Sample,
    /// The keys within the bound.
    Filter,
    /// Nothing: samples have failed, so each pass and the listing read the keys again. No slots can overflow.
    Reread,
}

/// Samples that may mislead before the keys are read again in each pass. One of some 10,000 does.
const ATTEMPTS: u32 = 2;
/// A sample that would not fit the slots is bounded by one that is this many times smaller.
const THINNER: u32 = 32;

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
            && self.group.share(window.len()) + Memory::PADDING <= 2 * plan.capacity;
        if holds {
            let (slots, extremes) = self.hold(window);
            let (extremes, k) = (self.group.exchange(extremes, || 0).extremes, self.window().selected());
            let splitter = self.afresh().search(slots, extremes, k, 0);
            return self.afresh().list(slots, splitter, k);
        }
        self.select_unheld(window.len())
    }

    /// [`select`](Self::select) from `len` keys that the slots do not hold.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, after [`clear_counts`](Self::clear_counts).
    #[inline(always)]
    unsafe fn select_unheld(&self, len: u32) -> Part {
        let (mut stage, mut step) = self.first_stage(len, 0);
        let (mut bound, mut attempt) = (Cutoff::ALL, 0);
        loop {
            let extremes = self.afresh().keep(bound, step, attempt);
            let kept = || self.counter(Memory::KEPT).load(0);
            let filled = self.group.exchange(extremes, kept);
            let row = self.afresh();
            let slots = if stage == Stage::Reread { Slots::UNREAD } else { row.kept(kept()) };
            let (plan, k) = (&row.params.plan, self.window().selected());
            let is_complete = filled.most <= plan.capacity && (filled.all >= k || bound == Cutoff::ALL);
            // Without slack the search is the last one. No key has the rank `u32::MAX`.
            let (rank, slack) = match stage {
                Stage::Sample => (plan.sample_rank, plan.sample_rank / 8 + 1),
                Stage::Filter if !is_complete => (u32::MAX, 1),
                Stage::Filter | Stage::Reread => (k.min(filled.all), 0),
            };
            let mut splitter = Splitter::NONE;
            if (1..=filled.all).contains(&rank) {
                splitter = row.search(slots, filled.extremes, rank, slack);
                bound = splitter.bound();
            }
            let row = self.afresh();
            if slack == 0 {
                return row.list(slots, splitter, rank);
            }
            (stage, step) = match stage {
                Stage::Sample if step > row.params.plan.sample_step => (stage, step / THINNER),
                Stage::Filter => {
                    (bound, attempt) = (Cutoff::ALL, attempt + 1);
                    row.first_stage(self.window().len(), attempt)
                }
                _ => (Stage::Filter, 1),
            };
            self.group.sync();
            row.clear_counts();
        }
    }

    /// How an attempt begins on a row of `len` keys that the slots do not hold, and with which step.
    #[inline(always)]
    fn first_stage(&self, len: u32, attempt: u32) -> (Stage, u32) {
        let (plan, share) = (&self.params.plan, self.group.share(len));
        if attempt == ATTEMPTS {
            return (Stage::Reread, 1);
        }
        if attempt == 0 && share + self.most_beyond_share() <= plan.capacity {
            return (Stage::Filter, 1);
        }
        let mut step = plan.sample_step;
        while u64::from(step) * u64::from(plan.capacity - THREADS) < share.into() {
            step *= THINNER;
        }
        (Stage::Sample, step)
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
