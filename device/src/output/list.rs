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

use super::row::{OutputPart, OutputRowLayout};
use super::team::OutputTeam;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{begin_stage, opaque};
use crate::primitives::options::has_options;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::sort::bitonic_sort;
use crate::primitives::strided;
use crate::primitives::ties::TiePreference;
use cluster_topk_abi::params::{Flags, KernelParams};

impl<K: Key> Segment<'_, K> {
    /// The indices of its items in the window.
    #[inline(always)]
    pub(super) fn index_list(&self) -> Shared<u32> {
        // SAFETY: a launch with options provides the memory for k items.
        unsafe { Shared::carve(self.list_offset, self.selected_count()) }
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
pub unsafe fn write_warp_list<K: Key>(params: &KernelParams, number: u32, front: u32, list_offset: u32) {
    if !has_options(params) || number >= params.num_segments {
        return;
    }
    begin_stage!("write list");
    // Computed again, since keeping it would take registers that the steps before need.
    // SAFETY: what is branched on is the same in the whole team.
    let whole = unsafe { Segment::<K>::without_window(params, opaque(number).into()) };
    let window = Segment { list_offset, ..whole.window() };
    let team = OutputTeam::new();
    let mut items = WarpIndexList { team, window, count: window.selected_count() };
    items.team.sync();
    let options = &params.options;
    let may_be_absent = window.mask.is_present || options.rewrite.skipped_key != 0;
    if may_be_absent && items.count > 0 && items.worst_ordered_key() == items.absent_ordered_key() {
        items.drop_absent();
    }
    if options.kth_keys | options.better_counts != 0 && items.count > 0 {
        items.team.write_kth(&window, items.count, |at| items.index(at), |index| items.load_ordered(index));
    }
    if params.flags.contains(Flags::BY_INDEX) {
        items.sort_by_index(Shared::carve(front, (list_offset - front) / 4));
    }
    let row = OutputRowLayout { start: whole.output_start(), stride: 1 };
    let thread_index = items.team.thread_index();
    let index_of = |nth| window.index_list().load(nth).wrapping_add(options.eligibility.forced_first);
    whole.write_row::<1>(row, thread_index, WARP_SIZE, OutputPart::whole(items.count), index_of);
    whole.finish_row(row, thread_index, WARP_SIZE, items.count);
}

/// The first `count` items of a window's list. A barrier has followed the last write to it.
struct WarpIndexList<'p, K> {
    team: OutputTeam<WARP_SIZE, true>,
    window: Segment<'p, K>,
    count: u32,
}

impl<K: Key> WarpIndexList<'_, K> {
    /// The index of item `at`. If keys have changed while the kernel ran, the list may hold anything.
    #[inline(always)]
    fn index(&self, at: u32) -> u32 {
        self.window.index_list().load(at).min(self.window.len() - 1)
    }

    #[inline(always)]
    fn load_ordered(&self, index: u32) -> K::Ordered {
        self.window.load_ordered(index, KeyOrder::from_params(self.window.params))
    }

    /// The ordered key that absent keys have.
    #[inline(always)]
    fn absent_ordered_key(&self) -> K::Ordered {
        let key_order = KeyOrder::<K>::from_params(self.window.params);
        key_order.ordered(key_order.worst_key())
    }

    /// This thread's indices.
    #[inline(always)]
    fn lane_indices(&self) -> impl Iterator<Item = u32> {
        strided(self.team.thread_index(), self.count, WARP_SIZE).map(|at| self.index(at))
    }

    /// The worst ordered key.
    #[inline(always)]
    fn worst_ordered_key(&self) -> K::Ordered {
        self.team.max(
            self.lane_indices().fold(K::Ordered::BEST, |worst, index| worst.max(self.load_ordered(index))),
        )
    }

    /// Drops the absent keys, and keeps the order of the others.
    #[inline(always)]
    fn drop_absent(&mut self) {
        let (list, mut kept) = (self.window.index_list(), 0);
        for first in strided(0, self.count, WARP_SIZE) {
            let at = first + self.team.thread_index();
            let index = (at < self.count)
                .then(|| self.index(at))
                .filter(|&index| self.load_ordered(index) != self.absent_ordered_key());
            let (before, all) = self.team.exclusive_sum(index.is_some().into());
            index.inspect(|&index| list.store(kept + before, index));
            kept += all;
        }
        self.count = kept;
        if !self.window.rewrites_keys() {
            self.add_worst_keys();
        }
        self.team.sync();
    }

    /// Unless keys are rewritten, one that the mask allows may be the worst there can be. It has then tied
    /// with the absent ones, so all such are found again. Since no other keys are left, that loads few
    /// but these.
    #[inline(always)]
    fn add_worst_keys(&mut self) {
        let (window, wanted) = (&self.window, self.window.selected_count() - self.count);
        let is_reversed = TiePreference::from_flags(window.flags(), window.len()).is_reversed();
        let lines = window.len().div_ceil(WARP_SIZE);
        let share = lines.div_ceil(WARP_SIZE);
        // This thread's keys in the order of their preference, as long as `act` says so.
        let each = |act: &mut dyn FnMut(u32) -> bool| {
            for line in strided(
                self.team.thread_index() * share,
                lines.min((self.team.thread_index() + 1) * share),
                1,
            ) {
                let first = WARP_SIZE * if is_reversed { lines - 1 - line } else { line };
                let count = window.remaining_from(first).min(WARP_SIZE);
                let mut bits = window.mask.load_bits(first, count) & u32::MAX.wrapping_shr(WARP_SIZE - count);
                while bits != 0 {
                    let bit = if is_reversed { 31 - bits.leading_zeros() } else { bits.trailing_zeros() };
                    bits ^= 1 << bit;
                    if self.load_ordered(first + bit) == self.absent_ordered_key() && !act(first + bit) {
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
        let (mut nth, all) = self.team.exclusive_sum(own);
        let added = all.min(wanted);
        if own > 0 && nth < added {
            each(&mut |index| {
                // Equal keys are written in the order of their indices.
                window
                    .index_list()
                    .store(self.count + if is_reversed { added - 1 - nth } else { nth }, index);
                nth += 1;
                nth < added
            });
        }
        self.count += added;
    }

    /// Sorts the list: by a bit for each key if these fit the `free` words, otherwise by a network.
    #[inline(always)]
    fn sort_by_index(&self, free: Shared<u32>) {
        let list = self.window.index_list();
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
            return unsafe { bitonic_sort::<WARP_SIZE>(self.count, exchange) };
        }
        strided(thread_index, words, WARP_SIZE).for_each(|word| free.store(word, 0));
        self.team.sync();
        // Indices differ, so the sum sets a bit.
        self.lane_indices().for_each(|index| free.add(index / 32, 1 << (index % 32)));
        self.team.sync();
        // An odd number, so that the lanes use different banks.
        let share = words.div_ceil(WARP_SIZE) | 1;
        let own_words = || strided(thread_index * share, words.min((thread_index + 1) * share), 1);
        let (mut at, _) = self.team.exclusive_sum(own_words().map(|word| free.load(word).count_ones()).sum());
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
