//! The last step of a selecting kernel with [options](crate::primitives::options). It has left the indices of
//! its items in a list in shared memory, and needs its keys no more. So options can be branches here without
//! taking a register from the loops over keys.
//!
//! ```text
//! if some of the items may be absent keys: drop the absent ones
//! if the k-th key is wanted:               it is the worst item
//! if items go by index:                    sort the list
//! write the row
//! ```

use super::row::{Part, Row};
use super::team::Team;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{begin_stage, opaque};
use crate::primitives::options::has_options;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::sort::sort;
use crate::primitives::strided;
use crate::primitives::ties::Preference;
use cluster_topk_abi::params::{Flags, KernelParams};

impl<K: Key> Segment<'_, K> {
    /// The indices of its items in the window.
    #[inline(always)]
    pub(super) fn list(&self) -> Shared<u32> {
        // SAFETY: a launch with options provides the memory for k items.
        unsafe { Shared::carve(self.list, self.selected()) }
    }
}

/// Writes the row of segment `number` from a warp's list, if the kernel has options and there is such a
/// segment. The warp's memory starts at byte `front`, and has the list at byte `list`.
///
/// # Safety
///
/// All lanes of the warp that has selected call it together. `params` describes live device memory. The
/// shared memory from `front` up to `list` is free once all lanes are here.
#[inline(always)]
pub unsafe fn write_of_warp<K: Key>(params: &KernelParams, number: u32, front: u32, list: u32) {
    if !has_options(params) || number >= params.num_segments {
        return;
    }
    begin_stage!("write list");
    // Computed again, since keeping it would take registers that the steps before need.
    // SAFETY: what is branched on is the same in the whole team.
    let whole = unsafe { Segment::<K>::whole(params, opaque(number).into()) };
    let window = Segment { list, ..whole.window() };
    let team = Team::new();
    let mut items = List { team, window, count: window.selected() };
    items.team.sync();
    let options = &params.options;
    let may_be_absent = window.mask.is_there || options.rewrite.skipped != 0;
    if may_be_absent && items.count > 0 && items.worst() == items.absent() {
        items.drop_absent();
    }
    if options.kth_keys | options.better_counts != 0 && items.count > 0 {
        items.team.write_kth(&window, items.count, |at| items.index(at), |index| items.ordered(index));
    }
    if params.flags.contains(Flags::BY_INDEX) {
        items.sort_by_index(Shared::carve(front, (list - front) / 4));
    }
    let row = Row { first: whole.row(), step: 1 };
    let thread_index = items.team.thread_index();
    let index_of = |nth| window.list().load(nth).wrapping_add(options.eligible.first);
    whole.write_row::<1>(row, thread_index, WARP, Part::whole(items.count), index_of);
    whole.finish_row(row, thread_index, WARP, items.count);
}

/// The first `count` items of a window's list. A barrier has followed the last write to it.
struct List<'p, K> {
    team: Team<WARP, true>,
    window: Segment<'p, K>,
    count: u32,
}

impl<K: Key> List<'_, K> {
    /// The index of item `at`. If keys have changed while the kernel ran, the list may hold anything.
    #[inline(always)]
    fn index(&self, at: u32) -> u32 {
        self.window.list().load(at).min(self.window.len() - 1)
    }

    #[inline(always)]
    fn ordered(&self, index: u32) -> K::Ordered {
        self.window.ordered(index, KeyOrder::of(self.window.params))
    }

    /// The ordered key that absent keys have.
    #[inline(always)]
    fn absent(&self) -> K::Ordered {
        let key_order = KeyOrder::<K>::of(self.window.params);
        key_order.ordered(key_order.worst())
    }

    /// This thread's indices.
    #[inline(always)]
    fn own_indices(&self) -> impl Iterator<Item = u32> {
        strided(self.team.thread_index(), self.count, WARP).map(|at| self.index(at))
    }

    /// The worst ordered key.
    #[inline(always)]
    fn worst(&self) -> K::Ordered {
        self.team
            .max(self.own_indices().fold(K::Ordered::BEST, |worst, index| worst.max(self.ordered(index))))
    }

    /// Drops the absent keys, and keeps the order of the others.
    #[inline(always)]
    fn drop_absent(&mut self) {
        let (list, mut kept) = (self.window.list(), 0);
        for first in strided(0, self.count, WARP) {
            let at = first + self.team.thread_index();
            let index = (at < self.count)
                .then(|| self.index(at))
                .filter(|&index| self.ordered(index) != self.absent());
            let (before, all) = self.team.sums(index.is_some().into());
            index.inspect(|&index| list.store(kept + before, index));
            kept += all;
        }
        self.count = kept;
        if !self.window.rewrites() {
            self.add_worst_keys();
        }
        self.team.sync();
    }

    /// Unless keys are rewritten, one that the mask allows may be the worst there can be. It has then tied
    /// with the absent ones, so all such are found again. Since no other keys are left, that loads few
    /// but these.
    #[inline(always)]
    fn add_worst_keys(&mut self) {
        let (window, wanted) = (&self.window, self.window.selected() - self.count);
        let is_reversed = Preference::of(window.flags(), window.len()).is_reversed();
        let lines = window.len().div_ceil(WARP);
        let share = lines.div_ceil(WARP);
        // This thread's keys in the order of their preference, as long as `act` says so.
        let each = |act: &mut dyn FnMut(u32) -> bool| {
            for line in strided(
                self.team.thread_index() * share,
                lines.min((self.team.thread_index() + 1) * share),
                1,
            ) {
                let first = WARP * if is_reversed { lines - 1 - line } else { line };
                let count = window.left(first).min(WARP);
                let mut bits = window.mask.bits(first, count) & u32::MAX.wrapping_shr(WARP - count);
                while bits != 0 {
                    let bit = if is_reversed { 31 - bits.leading_zeros() } else { bits.trailing_zeros() };
                    bits ^= 1 << bit;
                    if self.ordered(first + bit) == self.absent() && !act(first + bit) {
                        return;
                    }
                }
            }
        };
        let mut own = 0;
        each(&mut |_| {
            own += 1;
            own < wanted
        });
        let (mut nth, all) = self.team.sums(own);
        let added = all.min(wanted);
        if own > 0 && nth < added {
            each(&mut |index| {
                // Equal keys are written in the order of their indices.
                window.list().store(self.count + if is_reversed { added - 1 - nth } else { nth }, index);
                nth += 1;
                nth < added
            });
        }
        self.count += added;
    }

    /// Sorts the list: by a bit for each key if these fit the `free` words, otherwise by a network.
    #[inline(always)]
    fn sort_by_index(&self, free: Shared<u32>) {
        let list = self.window.list();
        let words = self.window.len().div_ceil(32);
        let thread_index = self.team.thread_index();
        // For few items the network takes fewer steps, too.
        if words > free.len().min(32 * self.count) {
            let exchange = |low, high| {
                let (one, other) = (list.load(low), list.load(high));
                list.store(low, one.min(other));
                list.store(high, one.max(other));
            };
            // SAFETY: the promise made with the team.
            return unsafe { sort::<WARP>(self.count, exchange) };
        }
        strided(thread_index, words, WARP).for_each(|word| free.store(word, 0));
        self.team.sync();
        // Indices differ, so the sum sets a bit.
        self.own_indices().for_each(|index| free.add(index / 32, 1 << (index % 32)));
        self.team.sync();
        // An odd number, so that the lanes use different banks.
        let share = words.div_ceil(WARP) | 1;
        let own_words = || strided(thread_index * share, words.min((thread_index + 1) * share), 1);
        let (mut at, _) = self.team.sums(own_words().map(|word| free.load(word).count_ones()).sum());
        for word in own_words() {
            let mut bits = free.load(word);
            while bits != 0 {
                list.store(at, 32 * word + bits.trailing_zeros());
                (at, bits) = (at + 1, bits & (bits - 1));
            }
        }
        self.team.sync();
    }
}
