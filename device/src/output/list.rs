//! The last step of the warp kernel, in its form with [options](crate::primitives::options).
//!
//! At this point the kernel has left the indices of the selected items in a list in shared memory, and no
//! longer holds its keys in registers. The options can therefore be run-time branches here, without taking
//! registers from the loops over the keys.
//!
//! 1. Remove any *absent* keys from the list. These are the keys that the call masks out or skips. The kernel
//!    treats them as the worst possible key, so it selects them if there are too few other keys.
//! 2. If the call asks for the k-th key, write the worst key of the list, and the number of better keys.
//! 3. If the call asks for index order, sort the list.
//! 4. Write the output row.
//!
//! An option can force the first and last few keys of a segment into the result. The indices in the list are
//! relative to the segment's *window*, which is the segment without these
//! [forced keys](cluster_topk_abi::params::Eligibility).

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
    /// Returns the list in shared memory in which a kernel with options collects the selected indices.
    #[inline(always)]
    pub(super) fn index_list(&self) -> Shared<u32> {
        // SAFETY: the launch of a kernel with options provides shared memory for k indices at `list_offset`.
        unsafe { Shared::carve(self.list_offset, self.selected_count()) }
    }
}

/// Writes the output row of segment `segment_index` from the warp's list of selected indices. It does nothing
/// if the kernel has no options, or if the segment does not exist.
///
/// The warp's shared memory starts at byte `base_offset`, and its list starts at byte `list_offset`.
///
/// # Safety
///
/// * All lanes of the warp that selected the items must call this function together.
/// * `params` must describe live device memory.
/// * In a kernel with options, the launch must provide space for the selected indices at `list_offset`, and
///   the warp must have stored them there.
/// * Once all lanes have arrived, nothing else may use the shared memory in `base_offset..list_offset`.
#[inline(always)]
pub unsafe fn write_warp_list<K: Key>(
    params: &KernelParams,
    segment_index: u32,
    base_offset: u32,
    list_offset: u32,
) {
    if !has_options(params) || segment_index >= params.num_segments {
        return;
    }
    begin_stage!("write list");
    // The segment is recomputed, because keeping it would take registers from the selection. `opaque` stops
    // the compiler from reusing the earlier result. `segment` includes the forced keys, and `window` leaves
    // them out.
    // SAFETY: `params` describes live device memory, and the early return is uniform across the warp.
    let segment = unsafe { Segment::<K>::without_window(params, opaque(segment_index).into()) };
    let window = Segment { list_offset, ..segment.window() };
    let team = OutputTeam::new();
    let mut list = WarpIndexList { team, window, count: window.selected_count() };
    list.team.sync();
    let options = &params.options;
    // A key can be absent if there is a mask, or if `skipped_key` is nonzero, which means that the call must
    // never select −∞.
    let may_be_absent = window.mask.is_present || options.rewrite.skipped_key != 0;
    if may_be_absent && list.count > 0 && list.worst_ordered_key() == list.absent_ordered_key() {
        list.drop_absent();
    }
    // Both fields are addresses of outputs, and are 0 if the call does not have that output.
    if options.kth_keys | options.better_counts != 0 && list.count > 0 {
        list.team.write_kth(&window, list.count, |slot| list.index(slot), |index| list.load_ordered(index));
    }
    if params.flags.contains(Flags::BY_INDEX) {
        // The warp's shared memory before the list is free by now, and serves as scratch.
        list.sort_by_index(Shared::carve(base_offset, (list_offset - base_offset) / 4));
    }
    let row = OutputRowLayout { start: segment.output_start(), stride: 1 };
    let thread_index = list.team.thread_index();
    // Adding the number of forced keys at the start converts an index in the window to one in the segment.
    let index_of = |slot| window.index_list().load(slot).wrapping_add(options.eligibility.forced_first);
    segment.write_row::<1>(row, thread_index, WARP_SIZE, OutputPart::whole(list.count), index_of);
    segment.finish_row(row, thread_index, WARP_SIZE, list.count);
}

/// A warp's list of selected indices in shared memory, which has `count` valid entries. The methods expect a
/// warp barrier since the last write to the list.
struct WarpIndexList<'p, K> {
    /// The warp's collective operations. `true` says that the team is a warp rather than a block.
    team: OutputTeam<WARP_SIZE, true>,
    /// The segment without the keys that an option forces into the result. The list's indices are relative to
    /// it.
    window: Segment<'p, K>,
    count: u32,
}

impl<K: Key> WarpIndexList<'_, K> {
    /// Returns the index in slot `slot` of the list. It is clamped to the window, because the list may hold
    /// garbage if the keys have changed while the kernel ran.
    #[inline(always)]
    fn index(&self, slot: u32) -> u32 {
        self.window.index_list().load(slot).min(self.window.len() - 1)
    }

    #[inline(always)]
    fn load_ordered(&self, index: u32) -> K::Ordered {
        self.window.load_ordered(index, KeyOrder::from_params(self.window.params))
    }

    /// Returns the ordered key of the worst possible key, which stands in for every absent key.
    #[inline(always)]
    fn absent_ordered_key(&self) -> K::Ordered {
        let key_order = KeyOrder::<K>::from_params(self.window.params);
        key_order.ordered(key_order.worst_key())
    }

    /// Returns the indices in this lane's slots of the list, which are every 32nd slot.
    #[inline(always)]
    fn lane_indices(&self) -> impl Iterator<Item = u32> {
        strided(self.team.thread_index(), self.count, WARP_SIZE).map(|slot| self.index(slot))
    }

    /// Returns the worst ordered key of all listed items, in every lane.
    #[inline(always)]
    fn worst_ordered_key(&self) -> K::Ordered {
        self.team.max(
            self.lane_indices().fold(K::Ordered::BEST, |worst, index| worst.max(self.load_ordered(index))),
        )
    }

    /// Removes the absent keys from the list, and preserves the order of the other items.
    #[inline(always)]
    fn drop_absent(&mut self) {
        let (list, mut kept_count) = (self.window.index_list(), 0);
        for first in strided(0, self.count, WARP_SIZE) {
            let slot = first + self.team.thread_index();
            let index = (slot < self.count)
                .then(|| self.index(slot))
                .filter(|&index| self.load_ordered(index) != self.absent_ordered_key());
            // The sum starts with a warp barrier, so all lanes have read their slots before any is
            // overwritten.
            let (kept_in_lower_lanes, kept_in_warp) = self.team.exclusive_sum(index.is_some().into());
            index.inspect(|&index| list.store(kept_count + kept_in_lower_lanes, index));
            kept_count += kept_in_warp;
        }
        self.count = kept_count;
        if !self.window.rewrites_keys() {
            self.add_worst_keys();
        }
        self.team.sync();
    }

    /// Appends the keys that the mask allows but that happen to equal the worst possible key, until the list
    /// is full.
    ///
    /// Such keys are indistinguishable from absent keys, so [`drop_absent`](Self::drop_absent) has removed
    /// them too. This cannot happen if the kernel [rewrites](Segment::rewrites_keys) the keys, which reserves
    /// the worst value for absent keys.
    ///
    /// The search is cheap, because it loads only the keys that the mask allows, and the selection has run
    /// out of better keys. Each key that it loads is therefore either already in the list, or equals the
    /// worst key.
    #[inline(always)]
    fn add_worst_keys(&mut self) {
        let (window, free_slots) = (&self.window, self.window.selected_count() - self.count);
        let is_reversed = TiePreference::from_flags(window.flags(), window.len()).is_reversed();
        // A mask word has the bits of 32 keys. Each lane searches a contiguous range of words.
        let mask_words = window.len().div_ceil(WARP_SIZE);
        let words_per_lane = mask_words.div_ceil(WARP_SIZE);
        // Calls `visit` with the index of each worst key in this lane's mask words, in order of tie-break
        // preference, until `visit` returns false.
        let for_each_worst_key = |visit: &mut dyn FnMut(u32) -> bool| {
            for word in strided(
                self.team.thread_index() * words_per_lane,
                mask_words.min((self.team.thread_index() + 1) * words_per_lane),
                1,
            ) {
                let first = WARP_SIZE * if is_reversed { mask_words - 1 - word } else { word };
                let count = window.remaining_from(first).min(WARP_SIZE);
                let mut bits = window.mask.load_bits(first, count) & u32::MAX.wrapping_shr(WARP_SIZE - count);
                while bits != 0 {
                    let bit = if is_reversed { 31 - bits.leading_zeros() } else { bits.trailing_zeros() };
                    bits ^= 1 << bit;
                    if self.load_ordered(first + bit) == self.absent_ordered_key() && !visit(first + bit) {
                        return;
                    }
                }
            }
        };
        // Search twice: first to count each lane's keys, and then to store them in the slots that the counts
        // give.
        let mut found_in_lane = 0;
        for_each_worst_key(&mut |_| {
            found_in_lane += 1;
            found_in_lane < free_slots
        });
        let (mut next_rank, found_in_warp) = self.team.exclusive_sum(found_in_lane);
        let added_count = found_in_warp.min(free_slots);
        if found_in_lane > 0 && next_rank < added_count {
            for_each_worst_key(&mut |index| {
                // Equal keys are listed by ascending index, even if higher indices are preferred.
                window.index_list().store(
                    self.count + if is_reversed { added_count - 1 - next_rank } else { next_rank },
                    index,
                );
                next_rank += 1;
                next_rank < added_count
            });
        }
        self.count += added_count;
    }

    /// Sorts the list by ascending index. Normally the sort builds a bitmap in `scratch`, with one bit per
    /// key of the window, and reads it back in order. If the bitmap does not fit, or if there are very few
    /// items, it uses a bitonic sort instead.
    #[inline(always)]
    fn sort_by_index(&self, scratch: Shared<u32>) {
        let list = self.window.index_list();
        let bitmap_words = self.window.len().div_ceil(32);
        let thread_index = self.team.thread_index();
        // If the bitmap would have more than 32 words per item, the bitonic sort takes fewer steps.
        if bitmap_words > scratch.len().min(32 * self.count) {
            let compare_and_swap = |low, high| {
                let (low_index, high_index) = (list.load(low), list.load(high));
                list.store(low, low_index.min(high_index));
                list.store(high, low_index.max(high_index));
            };
            // SAFETY: the caller of `OutputTeam::new` guarantees that all lanes are here.
            return unsafe { bitonic_sort::<WARP_SIZE>(self.count, compare_and_swap) };
        }
        strided(thread_index, bitmap_words, WARP_SIZE).for_each(|word| scratch.store(word, 0));
        self.team.sync();
        // The indices are distinct, so an atomic addition sets a bit without a carry.
        self.lane_indices().for_each(|index| scratch.add(index / 32, 1 << (index % 32)));
        self.team.sync();
        // An odd number of words per lane avoids bank conflicts.
        let words_per_lane = bitmap_words.div_ceil(WARP_SIZE) | 1;
        let lane_words = || {
            strided(thread_index * words_per_lane, bitmap_words.min((thread_index + 1) * words_per_lane), 1)
        };
        let (mut slot, _) =
            self.team.exclusive_sum(lane_words().map(|word| scratch.load(word).count_ones()).sum());
        for word in lane_words() {
            let mut bits = scratch.load(word);
            while bits != 0 {
                list.store(slot, 32 * word + bits.trailing_zeros());
                (slot, bits) = (slot + 1, bits & (bits - 1));
            }
        }
        self.team.sync();
    }
}
