//! Passes over all logits of a row, by the blocks that share it.

use super::interval::LogitInterval;
use super::reduction::{BlockReductionSlot, GroupReductionSlot};
use super::tile::{ITEMS_PER_TILE, LogitTile, TOKENS_PER_WARP_TILE, for_each_flagged, item_mask_where};
use super::tile_cursor::{TileBitmask, TileCursor, thread_first_token, tile_stride};
use super::{NO_TOKEN, THREADS, group};
use crate::arch::float::multiply_add;
use crate::arch::global::Global;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Scalar, opaque};
use crate::primitives::options::table_row;
use crate::primitives::rematerialize;
use crate::primitives::segment::read_segment_scalar;
use crate::primitives::strided;
use cluster_topk_abi::logits::logit_from_bits;
use cluster_topk_abi::params::{LogitRows, ScalarForm};
use cluster_topk_abi::sampling::{SamplingRule, WideSum};
use cluster_topk_abi::sanitize::keys_remaining;
use core::array::from_fn;
use core::ops::Range;

/// What the first pass over a row finds.
#[derive(Clone, Copy)]
pub(super) struct LogitExtremes {
    /// The largest of this thread's logits, or −∞.
    pub(super) thread_best_logit: f32,
    /// From the row's largest logit, or −∞, to its least finite one, or +∞.
    pub(super) row_range: LogitInterval,
}

/// The logits of a row.
#[derive(Clone, Copy)]
pub(super) struct RowLogits<'p, K> {
    rows: &'p LogitRows,
    is_bf16: bool,
    elements: Global<K>,
    /// The logits that are there to be read.
    readable_len: u32,
    mask: Option<Global<u32>>,
    /// Two words for each column. The first is its id, or −1 in an empty place.
    ids: Option<Global<u32>>,
    /// Whether the passes must load the ids to leave out the empty places.
    has_empty_slots: bool,
    /// Whether a token that is excluded, or past the end of the row, reads as NaN. Otherwise it reads as −∞.
    is_absent_nan: bool,
}

impl<'p, K: Scalar> RowLogits<'p, K> {
    /// Those of this block's row.
    ///
    /// # Safety
    ///
    /// `all` describes live device memory.
    #[inline(always)]
    pub(super) unsafe fn for_group(all: &'p LogitRows, is_bf16: u32) -> Self {
        Self::for_row(all, is_bf16, group::row())
    }

    /// # Safety
    ///
    /// `all` describes live device memory, and has that row.
    #[inline(always)]
    pub(super) unsafe fn for_row(rows: &'p LogitRows, is_bf16: u32, row: u32) -> Self {
        let row = u64::from(row);
        let (word, has_none) = table_row(&rows.mask_rows, row);
        // As in a selection, a row map that names a row of a mask without any leaves no token.
        let length = if has_none || rows.mask_rows.count > 0 { rows.row_length } else { 0 };
        let (first, readable_len) = if rows.row_starts.form == ScalarForm::Immediate {
            // The host has checked such rows.
            ((row * rows.pitch).min(rows.buffer_len), length as u32)
        } else {
            // A start in device memory may be any number.
            let first =
                (read_segment_scalar(&rows.row_starts, row).max(0) as u64).saturating_mul(rows.stride);
            let first = first.saturating_add(row.saturating_mul(rows.pitch)).min(rows.buffer_len);
            (first, keys_remaining(rows.buffer_len, first, rows.stride).min(length) as u32)
        };
        let elements = Global::new(rows.address, rows.buffer_len).slice(first, rows.buffer_len - first);
        let mask = (rows.mask != 0 && !has_none)
            .then(|| Global::new(rows.mask + 4 * word, readable_len.div_ceil(32).into()));
        Self {
            rows,
            is_bf16: is_bf16 != 0,
            elements,
            readable_len,
            mask,
            ids: None,
            has_empty_slots: false,
            is_absent_nan: true,
        }
    }

    /// The same with the ids of this `row`, given the address of all ids and their pitch.
    ///
    /// # Safety
    ///
    /// They describe live device memory, and have that row.
    #[inline(always)]
    pub(super) unsafe fn with_required_ids(self, [address, pitch]: [u64; 2], row: u32) -> Self {
        let ids = Global::new(address + 8 * u64::from(row) * pitch, 2 * self.rows.row_length);
        Self { ids: Some(ids), has_empty_slots: true, ..self }
    }

    /// The same if there are ids, whose address is otherwise 0.
    ///
    /// # Safety
    ///
    /// That of [`with_required_ids`](Self::with_required_ids).
    #[inline(always)]
    pub(super) unsafe fn with_optional_ids(self, ids @ [address, _]: [u64; 2], row: u32) -> Self {
        if address == 0 { self } else { self.with_required_ids(ids, row) }
    }

    /// Makes absent tokens read as −∞, so that a pass can tell them from NaNs among the logits. This replaces the
    /// NaNs that the other methods describe.
    #[inline(always)]
    pub(super) const fn with_absent_as_negative_infinity(self) -> Self {
        Self { is_absent_nan: false, ..self }
    }

    /// The same row, for passes that need not look for empty places.
    #[inline(always)]
    pub(super) const fn assume_no_empty_slots(self) -> Self {
        Self { has_empty_slots: false, ..self }
    }

    #[inline(always)]
    pub(super) const fn has_ids(&self) -> bool {
        self.ids.is_some()
    }

    /// The id of a token, which is the token itself in a row without ids. Behind the row it is any number but −1.
    #[inline(always)]
    pub(super) fn id(&self, token: u32) -> u32 {
        self.ids
            .map_or(token, |ids| ids.load_once_if_below(2 * u64::from(token), token, self.readable_len, 0))
    }

    /// The ids of the tile that begins with the token `first`.
    #[inline(always)]
    pub(super) fn load_tile_ids(&self, first: u32) -> LogitTile<u32> {
        let left = self.readable_len.saturating_sub(first);
        from_fn(|item| {
            let behind = item as u32 * WARP_SIZE;
            let at = 2 * u64::from(first) + 2 * u64::from(behind);
            self.ids.map_or(first + behind, |ids| ids.load_once_if_below(at, behind, left, 0))
        })
    }

    /// The logit of a token, whatever the mask says. Behind the row it is a NaN.
    #[inline(always)]
    pub(super) fn load_logit(&self, token: u32) -> f32 {
        let at = u64::from(token).wrapping_mul(self.rows.stride);
        self.widen_to_f32([self.elements.load_once_if_below(at, token, self.readable_len, self.absent())])[0]
    }

    /// A row of the same length whose logits are all absent.
    #[inline(always)]
    pub(super) const fn without_readable_logits(self) -> Self {
        Self { readable_len: 0, ..self }
    }

    /// The tokens of a row.
    #[inline(always)]
    pub(super) fn length(&self) -> u32 {
        self.rows.row_length as u32
    }

    /// Calls `each` with each of this thread's tiles. They have NaNs for the logits that the mask excludes or
    /// that lie behind the row.
    #[inline(always)]
    pub(super) fn visit_all_tiles(&self, mut each: impl FnMut(LogitTile)) {
        for first in strided(thread_first_token(), self.readable_len, tile_stride()) {
            each(self.widen_to_f32(self.load_tile(first)));
        }
    }

    /// The same in any order, with each tile's first token. It is for a pass that waits for memory, and has
    /// two tiles in flight.
    #[inline(always)]
    pub(super) fn visit_tiles_in_pairs(&self, mut each: impl FnMut(LogitTile, u32)) {
        for first in strided(thread_first_token(), self.readable_len, 2 * tile_stride()) {
            let (one, second) = (self.load_tile(first), first + tile_stride());
            if second < self.readable_len {
                each(self.widen_to_f32(self.load_tile(second)), second);
            }
            each(self.widen_to_f32(one), first);
        }
    }

    /// Calls `each` with each of this thread's `tiles`, and its first token. Returns those for which it has
    /// answered `true`, so that the next pass can skip the others.
    #[inline(always)]
    pub(super) fn visit_tiles(
        &self,
        tiles: TileBitmask,
        mut each: impl FnMut(LogitTile, u32) -> bool,
    ) -> TileBitmask {
        let (mut wanted, mut walk) = (0, TileCursor::new(tiles));
        while walk.first_token < self.readable_len {
            wanted |= if each(self.widen_to_f32(self.load_tile(walk.first_token)), walk.first_token) {
                walk.tile_bit()
            } else {
                0
            };
            walk = walk.next();
        }
        wanted
    }

    /// Calls `each` with each logit of this thread's `tiles` that `is_marked`, and its token. Returns the
    /// tiles that have any.
    #[inline(always)]
    pub(super) fn visit_matching(
        &self,
        tiles: TileBitmask,
        is_marked: impl Fn(f32) -> bool,
        mut each: impl FnMut(f32, u32),
    ) -> TileBitmask {
        self.visit_tiles(tiles, |tile, first| {
            let marks = item_mask_where(tile, |logit| is_marked(logit).into());
            for_each_flagged(tile, marks, |logit, item| each(logit, first + item * WARP_SIZE));
            marks != 0
        })
    }

    /// Calls `each` with this thread's tiles among the `tokens`, and their first tokens. Here the warp takes
    /// no turns, but reads all of these, in their order. They begin with a multiple of [`TOKENS_PER_WARP_TILE`].
    #[inline(always)]
    pub(super) fn visit_tiles_in_order(&self, tokens: Range<u32>, mut each: impl FnMut(LogitTile, u32)) {
        for of_warp in strided(tokens.start, tokens.end.min(self.readable_len), TOKENS_PER_WARP_TILE) {
            let first = of_warp + rematerialize::thread_index() % WARP_SIZE;
            each(self.widen_to_f32(self.load_tile(first)), first);
        }
    }

    /// [`visit_tiles`](Self::visit_tiles), in which the next tile loads meanwhile. That takes registers which
    /// other passes lack. It ends if `each` answers `None`.
    #[inline(always)]
    pub(super) fn visit_tiles_prefetched(
        &self,
        tiles: TileBitmask,
        mut each: impl FnMut(LogitTile, u32) -> Option<bool>,
    ) -> TileBitmask {
        let (mut wanted, mut next) = (0, TileCursor::new(tiles));
        // No `Option`: its undefined bits would hold registers throughout any loop around this pass.
        let (mut loaded, mut is_loaded, mut own) = ([self.absent(); ITEMS_PER_TILE as usize], false, next);
        loop {
            let (bits, was_loaded) = (loaded, is_loaded);
            is_loaded = next.first_token < self.readable_len;
            if is_loaded {
                loaded = self.load_tile(next.first_token);
            }
            if was_loaded {
                let answer = each(self.widen_to_f32(bits), own.first_token);
                wanted |= if answer == Some(true) { own.tile_bit() } else { 0 };
                is_loaded &= answer.is_some();
            }
            if !is_loaded {
                return wanted;
            }
            (own, next) = (next, next.next());
        }
    }

    /// Whether a thread has more than so many tiles.
    #[inline(always)]
    pub(super) fn has_more_tiles_than(&self, tiles: u32) -> bool {
        self.length() > tiles * tile_stride()
    }

    /// No thread has more logits. It takes no division by the width.
    #[inline(always)]
    pub(super) fn max_logits_per_thread(&self) -> u32 {
        (self.length() >> group::width().ilog2()) / THREADS + ITEMS_PER_TILE
    }

    /// The first pass.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, before any other exchange.
    #[inline(always)]
    pub(super) unsafe fn find_extremes(&self, slot: GroupReductionSlot) -> LogitExtremes {
        self.find_extremes_with(slot, |tile, _| tile)
    }

    /// The same, which also calls `each` with each of this thread's tiles, and its first token. The tiles that
    /// it returns count.
    ///
    /// # Safety
    ///
    /// That of [`find_extremes`](Self::find_extremes).
    #[inline(always)]
    pub(super) unsafe fn find_extremes_with(
        &self,
        slot: GroupReductionSlot,
        mut each: impl FnMut(LogitTile, u32) -> LogitTile,
    ) -> LogitExtremes {
        // A block must have started before another writes to it.
        group::arrive_relaxed();
        let mut own = LogitInterval::EMPTY;
        self.visit_tiles_in_pairs(|tile, first| {
            let tile = each(tile, first);
            // The product makes a NaN of an infinity.
            own = own.extended_by(tile, tile.map(|logit| multiply_add(logit, 0.0, logit)));
        });
        group::wait();
        LogitExtremes { thread_best_logit: own.max_logit, row_range: own.union_over_group(slot) }
    }

    /// The first token that has the `best` logit. `thread_best_logit` is the largest of this thread's.
    ///
    /// # Safety
    ///
    /// That of a [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn first_token_with_logit(
        &self,
        best: f32,
        own_best: f32,
        slot: GroupReductionSlot,
    ) -> u32 {
        let mut first = NO_TOKEN;
        let tiles = if own_best == best { TileBitmask::MAX } else { 0 };
        self.visit_matching(tiles, |logit| logit == best, |_, token| first = first.min(token));
        slot.reduce_min(first)
    }

    /// The units of all logits, whatever min-p makes of them.
    ///
    /// # Safety
    ///
    /// A whole block of [`THREADS`] calls it together, which has the row to itself.
    #[inline(always)]
    pub(super) unsafe fn total_fixed_weight(&self, rule: SamplingRule, slot: BlockReductionSlot) -> WideSum {
        let mut units = WideSum::default();
        self.visit_all_tiles(|tile| {
            units = tile
                .iter()
                .fold(units, |units, &logit| units.plus(WideSum::from_u64(rule.fixed_weight(logit))));
        });
        WideSum(slot.prefix_sums(THREADS, units.0)[1])
    }

    /// Writes this thread's logits to `out`, with `otherwise` for those that it is not to `keep`. No other
    /// thread reads them after the group's last barrier.
    #[inline(always)]
    pub(super) fn write_filtered(&self, out: Global<K>, otherwise: K, keep: impl Fn(f32, u32) -> bool) {
        for first in strided(thread_first_token(), self.length(), tile_stride()) {
            let bits = self.load_tile(first);
            for (item, (&bits, &logit)) in (0..).zip(bits.iter().zip(&self.widen_to_f32(bits))) {
                let token = first + item * WARP_SIZE;
                let kept = if keep(logit, token) { bits } else { otherwise };
                if token < self.length() {
                    out.store(u64::from(first) + u64::from(item * WARP_SIZE), kept);
                }
            }
        }
    }

    /// Each call of the result gives the bits of the next of the tokens `first`, `first + step`, …, whatever
    /// the mask says. Behind the row they are NaNs. These loads fill the cache: a small team uses only a part
    /// of what each of them transfers.
    #[inline(always)]
    pub(super) fn strided_loader(&self, first: u32, step: u32) -> impl FnMut() -> K {
        let [start, distance] = [first, step].map(|tokens| u64::from(tokens).wrapping_mul(self.rows.stride));
        // Behind the row `next` is only an address, from which nothing is loaded.
        let (mut next, mut left) = (self.elements.slice(start, 1), self.readable_len as i32 - first as i32);
        let nan_bits = self.absent();
        move || {
            let bits = if left > 0 { next.load(0) } else { nan_bits };
            (next, left) = (next.slice(distance, 1), left - step as i32);
            bits
        }
    }

    #[inline(always)]
    pub(super) const fn may_exclude(&self) -> bool {
        self.mask.is_some() | self.has_empty_slots
    }

    /// Whether a mask excludes a token, or its place is empty.
    #[inline(always)]
    pub(super) fn excludes(&self, token: u32) -> bool {
        let word =
            |mask: Global<u32>| mask.load_once_if_below((token / 32).into(), token, self.readable_len, 0);
        self.mask.is_some_and(|mask| word(mask) >> (token % 32) & 1 == 0)
            | (self.has_empty_slots && self.id(token) == NO_TOKEN)
    }

    /// The value of a token that is excluded, or past the end of the row.
    #[inline(always)]
    pub(super) const fn absent_logit(&self) -> f32 {
        if self.is_absent_nan { f32::NAN } else { f32::NEG_INFINITY }
    }

    /// The bits of [`absent_logit`](Self::absent_logit) in the type of the logits.
    #[inline(always)]
    fn absent(&self) -> K {
        let negative_infinity = match (K::BYTES, self.is_bf16) {
            (4, _) => 0xff80_0000,
            (_, true) => 0xff80,
            (_, false) => 0xfc00,
        };
        K::truncate(if self.is_absent_nan { u64::MAX } else { negative_infinity })
    }

    /// The bits of the tile that begins with the token `first`.
    #[inline(always)]
    fn load_tile(&self, first: u32) -> LogitTile<K> {
        let (stride, absent) = (self.rows.stride, self.absent());
        let left = self.readable_len.saturating_sub(first);
        // The mask comes first: beside the logits its words would have no registers. Without one the marks
        // are unused, but undefined ones would hold a register throughout any loop around the pass.
        let mut allowed = self.mask.map_or(opaque(u32::MAX), |mask| {
            let word = |item: usize| {
                mask.load_once_if_below(u64::from(first / 32) + item as u64, item as u32 * WARP_SIZE, left, 0)
            };
            item_mask_where(from_fn(word), |word| word >> (first % 32) & 1)
        });
        if self.has_empty_slots {
            allowed &= item_mask_where(self.load_tile_ids(first), |id| (id != NO_TOKEN).into());
        }
        let bits: LogitTile<K> = if stride == 1 && (ITEMS_PER_TILE - 1) * WARP_SIZE < left {
            from_fn(|item| self.elements.load_once(u64::from(first) + item as u64 * u64::from(WARP_SIZE)))
        } else {
            // Nothing is computed ahead, and each index follows from the one before it: that takes few
            // registers.
            let stride = u64::from(opaque((stride >> 32) as u32)) << 32 | u64::from(opaque(stride as u32));
            let mut at = u64::from(first).wrapping_mul(stride);
            from_fn(|item| {
                let bits = self.elements.load_once_if_below(at, item as u32 * WARP_SIZE, left, absent);
                at = at.wrapping_add(stride.wrapping_mul(WARP_SIZE.into()));
                bits
            })
        };
        if !self.may_exclude() {
            return bits;
        }
        // The compiler must not do this for all rows to save the branch.
        let allowed = opaque(allowed);
        from_fn(|item| if allowed >> item & 1 == 0 { absent } else { bits[item] })
    }

    #[inline(always)]
    pub(super) fn widen_to_f32<const N: usize>(&self, bits: [K; N]) -> [f32; N] {
        let widen = |is_bf16| bits.map(|bits| logit_from_bits(bits.widen() as u32, K::BYTES, is_bf16));
        if self.is_bf16 { widen(true) } else { widen(false) }
    }
}
