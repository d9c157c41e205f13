//! Loads the logits of a row, applying the mask and the ids, and makes passes over them. All blocks that
//! share the row take part in a pass, in which each thread reads its own [tiles](super::tile) of eight
//! logits.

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

/// The largest and smallest logits, which the first pass over a row finds.
#[derive(Clone, Copy)]
pub(super) struct LogitExtremes {
    /// The largest of this thread's logits, or −∞ if it has none.
    pub(super) thread_best_logit: f32,
    /// The interval from the row's smallest finite logit (+∞ if there is none) to its largest logit (−∞ if
    /// there is none).
    pub(super) row_range: LogitInterval,
}

/// A view of one row of logits in global memory, together with its mask and its ids.
///
/// A token is *absent* if the mask excludes it, if its id is −1, or if it is past the end of the row. The
/// passes read an absent token as [`absent_logit`](Self::absent_logit), which is NaN by default.
#[derive(Clone, Copy)]
pub(super) struct RowLogits<'p, K> {
    /// The description of all rows of the call.
    rows: &'p LogitRows,
    is_bf16: bool,
    /// The buffer of logits, from this row's first logit on.
    elements: Global<K>,
    /// The number of logits that can be read. It can be less than the row length, for example if the row
    /// would run past the end of the buffer.
    readable_len: u32,
    /// The row's bitmask, in which a set bit allows a token.
    mask: Option<Global<u32>>,
    /// The `i64` ids, as two words per column. Only the first word, the low half, is used. It is the column's
    /// id, or −1 for an *empty slot*.
    ids: Option<Global<u32>>,
    /// Whether the row may have empty slots, so that the passes must load the ids to exclude them.
    has_empty_slots: bool,
    /// Whether an absent token reads as NaN. Otherwise it reads as −∞.
    is_absent_nan: bool,
}

impl<'p, K: Scalar> RowLogits<'p, K> {
    /// Creates the view of this group's row.
    ///
    /// # Safety
    ///
    /// `rows` must describe live device memory, and the launch must have one group per row.
    #[inline(always)]
    pub(super) unsafe fn for_group(rows: &'p LogitRows, is_bf16: u32) -> Self {
        Self::for_row(rows, is_bf16, group::row())
    }

    /// Creates the view of row `row`.
    ///
    /// # Safety
    ///
    /// `rows` must describe live device memory, and `row` must be one of its rows.
    #[inline(always)]
    pub(super) unsafe fn for_row(rows: &'p LogitRows, is_bf16: u32, row: u32) -> Self {
        let row = u64::from(row);
        let (mask_offset, is_unmasked) = table_row(&rows.mask_rows, row);
        // The row map assigns a row of the mask to each row of logits, and a negative entry means "not
        // masked". If the entry refers to a mask that has no rows, all tokens are excluded, as they are in a
        // selection.
        let length = if is_unmasked || rows.mask_rows.count > 0 { rows.row_length } else { 0 };
        let (start, readable_len) = if rows.row_starts.form == ScalarForm::Immediate {
            // The host has checked that these rows are inside the buffer.
            ((row * rows.pitch).min(rows.buffer_len), length as u32)
        } else {
            // A start in device memory can have any value, so the row is clamped to the buffer.
            let start =
                (read_segment_scalar(&rows.row_starts, row).max(0) as u64).saturating_mul(rows.stride);
            let start = start.saturating_add(row.saturating_mul(rows.pitch)).min(rows.buffer_len);
            (start, keys_remaining(rows.buffer_len, start, rows.stride).min(length) as u32)
        };
        let elements = Global::new(rows.address, rows.buffer_len).slice(start, rows.buffer_len - start);
        let mask = (rows.mask != 0 && !is_unmasked)
            .then(|| Global::new(rows.mask + 4 * mask_offset, readable_len.div_ceil(32).into()));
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

    /// Attaches the ids of row `row`. `address` is the address of all rows' ids, and `pitch` is the distance
    /// between their rows, in elements.
    ///
    /// # Safety
    ///
    /// `address` and `pitch` must describe live device memory that has an `i64` for each column of `row`.
    #[inline(always)]
    pub(super) unsafe fn with_required_ids(self, [address, pitch]: [u64; 2], row: u32) -> Self {
        let ids = Global::new(address + 8 * u64::from(row) * pitch, 2 * self.rows.row_length);
        Self { ids: Some(ids), has_empty_slots: true, ..self }
    }

    /// Attaches the ids of row `row`, unless their `address` is 0.
    ///
    /// # Safety
    ///
    /// If `address` is not 0, the conditions of [`with_required_ids`](Self::with_required_ids) apply.
    #[inline(always)]
    pub(super) unsafe fn with_optional_ids(self, ids @ [address, _]: [u64; 2], row: u32) -> Self {
        if address == 0 { self } else { self.with_required_ids(ids, row) }
    }

    /// Makes absent tokens read as −∞ instead of NaN, so that a pass can distinguish them from logits that
    /// really are NaN.
    #[inline(always)]
    pub(super) const fn with_absent_as_negative_infinity(self) -> Self {
        Self { is_absent_nan: false, ..self }
    }

    /// Returns a view whose passes do not load the ids to exclude empty slots.
    #[inline(always)]
    pub(super) const fn assume_no_empty_slots(self) -> Self {
        Self { has_empty_slots: false, ..self }
    }

    #[inline(always)]
    pub(super) const fn has_ids(&self) -> bool {
        self.ids.is_some()
    }

    /// Returns the low 32 bits of a token's id, or the token itself if the row has no ids. If the row has
    /// ids, a token past the end of the row gets the id 0.
    #[inline(always)]
    pub(super) fn id(&self, token: u32) -> u32 {
        // `load_once_if_below(index, position, end, fallback)` loads element `index` if `position < end`, and
        // otherwise returns `fallback`. It needs no branch, and allocates no line in the L1 cache.
        self.ids
            .map_or(token, |ids| ids.load_once_if_below(2 * u64::from(token), token, self.readable_len, 0))
    }

    /// Loads the [ids](Self::id) of the tile that starts at `first_token`.
    #[inline(always)]
    pub(super) fn load_tile_ids(&self, first_token: u32) -> LogitTile<u32> {
        let remaining = self.readable_len.saturating_sub(first_token);
        from_fn(|item| {
            let offset = item as u32 * WARP_SIZE;
            let word_index = 2 * u64::from(first_token) + 2 * u64::from(offset);
            self.ids
                .map_or(first_token + offset, |ids| ids.load_once_if_below(word_index, offset, remaining, 0))
        })
    }

    /// Loads a token's logit, ignoring the mask and the ids. Past the end of the row, it returns the
    /// [`absent_logit`](Self::absent_logit).
    #[inline(always)]
    pub(super) fn load_logit(&self, token: u32) -> f32 {
        let index = u64::from(token).wrapping_mul(self.rows.stride);
        self.widen_to_f32([self.elements.load_once_if_below(index, token, self.readable_len, self.absent())])
            [0]
    }

    /// Returns a view of the same length in which every token is absent, so that no logit is loaded.
    #[inline(always)]
    pub(super) const fn without_readable_logits(self) -> Self {
        Self { readable_len: 0, ..self }
    }

    /// Returns the number of tokens in the row, including absent ones.
    #[inline(always)]
    pub(super) fn length(&self) -> u32 {
        self.rows.row_length as u32
    }

    /// Calls `visit` with each of this thread's tiles.
    #[inline(always)]
    pub(super) fn visit_all_tiles(&self, mut visit: impl FnMut(LogitTile)) {
        for first_token in strided(thread_first_token(), self.readable_len, tile_stride()) {
            visit(self.widen_to_f32(self.load_tile(first_token)));
        }
    }

    /// Calls `visit` with each of this thread's tiles and the tile's first token, in no particular order. It
    /// keeps the loads of two tiles in flight, which helps a pass that is limited by memory latency.
    #[inline(always)]
    pub(super) fn visit_tiles_in_pairs(&self, mut visit: impl FnMut(LogitTile, u32)) {
        for token_a in strided(thread_first_token(), self.readable_len, 2 * tile_stride()) {
            let (tile_a, token_b) = (self.load_tile(token_a), token_a + tile_stride());
            if token_b < self.readable_len {
                visit(self.widen_to_f32(self.load_tile(token_b)), token_b);
            }
            visit(self.widen_to_f32(tile_a), token_a);
        }
    }

    /// Calls `visit` with each tile that `tiles` flags, and the tile's first token. Returns the bitmask of
    /// the tiles for which `visit` returned `true`, so that the next pass can skip the others.
    #[inline(always)]
    pub(super) fn visit_tiles(
        &self,
        tiles: TileBitmask,
        mut visit: impl FnMut(LogitTile, u32) -> bool,
    ) -> TileBitmask {
        let (mut kept_tiles, mut cursor) = (0, TileCursor::new(tiles));
        while cursor.first_token < self.readable_len {
            kept_tiles |= if visit(self.widen_to_f32(self.load_tile(cursor.first_token)), cursor.first_token)
            {
                cursor.tile_bit()
            } else {
                0
            };
            cursor = cursor.next();
        }
        kept_tiles
    }

    /// Calls `visit` with the logit and the token of each item in `tiles` that satisfies `predicate`. Returns
    /// the bitmask of the tiles that contain such an item.
    #[inline(always)]
    pub(super) fn visit_matching(
        &self,
        tiles: TileBitmask,
        predicate: impl Fn(f32) -> bool,
        mut visit: impl FnMut(f32, u32),
    ) -> TileBitmask {
        self.visit_tiles(tiles, |tile, first_token| {
            let item_mask = item_mask_where(tile, |logit| predicate(logit).into());
            for_each_flagged(tile, item_mask, |logit, item| visit(logit, first_token + item * WARP_SIZE));
            item_mask != 0
        })
    }

    /// Calls `visit` with each of this lane's tiles in the range `tokens`, and the tile's first token. Unlike
    /// in the other passes, one warp reads the whole range, in order. The range must start at a multiple of
    /// [`TOKENS_PER_WARP_TILE`].
    #[inline(always)]
    pub(super) fn visit_tiles_in_order(&self, tokens: Range<u32>, mut visit: impl FnMut(LogitTile, u32)) {
        for warp_start in strided(tokens.start, tokens.end.min(self.readable_len), TOKENS_PER_WARP_TILE) {
            // `rematerialize::thread_index` is the thread's index, hidden from the optimiser to save
            // registers.
            let first_token = warp_start + rematerialize::thread_index() % WARP_SIZE;
            visit(self.widen_to_f32(self.load_tile(first_token)), first_token);
        }
    }

    /// Works like [`visit_tiles`](Self::visit_tiles), but loads the next tile while `visit` processes the
    /// current one. The prefetch needs registers that not every pass can spare. `visit` returns `Some(true)`
    /// to flag its tile in the result, `Some(false)` to leave it out, or `None` to stop the pass.
    #[inline(always)]
    pub(super) fn visit_tiles_prefetched(
        &self,
        tiles: TileBitmask,
        mut visit: impl FnMut(LogitTile, u32) -> Option<bool>,
    ) -> TileBitmask {
        let (mut kept_tiles, mut next) = (0, TileCursor::new(tiles));
        // `loaded` is not an `Option`, because the undefined payload of `None` would occupy registers
        // throughout any loop around this pass.
        let (mut loaded, mut is_loaded, mut current) =
            ([self.absent(); ITEMS_PER_TILE as usize], false, next);
        loop {
            let (bits, was_loaded) = (loaded, is_loaded);
            is_loaded = next.first_token < self.readable_len;
            if is_loaded {
                loaded = self.load_tile(next.first_token);
            }
            if was_loaded {
                let result = visit(self.widen_to_f32(bits), current.first_token);
                kept_tiles |= if result == Some(true) { current.tile_bit() } else { 0 };
                is_loaded &= result.is_some();
            }
            if !is_loaded {
                return kept_tiles;
            }
            (current, next) = (next, next.next());
        }
    }

    /// Returns whether any thread has more than `count` tiles.
    #[inline(always)]
    pub(super) fn has_more_tiles_than(&self, count: u32) -> bool {
        self.length() > count * tile_stride()
    }

    /// Returns an upper bound on the number of logits per thread. The group width is rounded down to a power
    /// of two, which avoids a division.
    #[inline(always)]
    pub(super) fn max_logits_per_thread(&self) -> u32 {
        (self.length() >> group::width().ilog2()) / THREADS + ITEMS_PER_TILE
    }

    /// Makes the first pass over the row, which finds its largest and smallest logits.
    ///
    /// # Safety
    ///
    /// The whole group must call this together, before its blocks communicate in any other way.
    #[inline(always)]
    pub(super) unsafe fn find_extremes(&self, slot: GroupReductionSlot) -> LogitExtremes {
        self.find_extremes_with(slot, |tile, _| tile)
    }

    /// Works like [`find_extremes`](Self::find_extremes), but first passes each tile and its first token to
    /// `visit`. The extremes are those of the tiles that `visit` returns.
    ///
    /// # Safety
    ///
    /// The conditions of [`find_extremes`](Self::find_extremes) apply.
    #[inline(always)]
    pub(super) unsafe fn find_extremes_with(
        &self,
        slot: GroupReductionSlot,
        mut visit: impl FnMut(LogitTile, u32) -> LogitTile,
    ) -> LogitExtremes {
        // A block must have started before another block writes to its shared memory, as the reduction below
        // does. So each block arrives at a barrier here, and waits for the others after the pass.
        group::arrive_relaxed();
        let mut thread_range = LogitInterval::EMPTY;
        self.visit_tiles_in_pairs(|tile, first_token| {
            let tile = visit(tile, first_token);
            // logit × 0 + logit turns an infinity into NaN, so the minimum covers only finite logits.
            thread_range = thread_range.extended_by(tile, tile.map(|logit| multiply_add(logit, 0.0, logit)));
        });
        group::wait();
        LogitExtremes {
            thread_best_logit: thread_range.max_logit,
            row_range: thread_range.union_over_group(slot),
        }
    }

    /// Returns the lowest token whose logit is `best_logit`, the row's largest logit. `thread_best_logit` is
    /// the largest of this thread's logits, so that only the threads that have such a token read their tiles.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn first_token_with_logit(
        &self,
        best_logit: f32,
        thread_best_logit: f32,
        slot: GroupReductionSlot,
    ) -> u32 {
        let mut first_token = NO_TOKEN;
        let tiles = if thread_best_logit == best_logit { TileBitmask::MAX } else { 0 };
        self.visit_matching(
            tiles,
            |logit| logit == best_logit,
            |_, token| first_token = first_token.min(token),
        );
        slot.reduce_min(first_token)
    }

    /// Returns the total fixed-point weight of the row, including the tokens that min-p removes.
    ///
    /// # Safety
    ///
    /// A whole block of [`THREADS`] threads must call this together, and must be the only block of its row.
    #[inline(always)]
    pub(super) unsafe fn total_fixed_weight(&self, rule: SamplingRule, slot: BlockReductionSlot) -> WideSum {
        let mut sum = WideSum::default();
        self.visit_all_tiles(|tile| {
            sum = tile.iter().fold(sum, |sum, &logit| sum.plus(WideSum::from_u64(rule.fixed_weight(logit))));
        });
        // Element 1 of the scan's result is the total.
        WideSum(slot.prefix_sums(THREADS, sum.0)[1])
    }

    /// Copies this thread's logits to `out`, writing `replacement` wherever `keep` returns false. `out` may
    /// be the row itself, provided that a group barrier has followed the earlier passes. In this pass, no
    /// other thread reads these logits.
    #[inline(always)]
    pub(super) fn write_filtered(&self, out: Global<K>, replacement: K, keep: impl Fn(f32, u32) -> bool) {
        for first_token in strided(thread_first_token(), self.length(), tile_stride()) {
            let bits = self.load_tile(first_token);
            for (item, (&bits, &logit)) in (0..).zip(bits.iter().zip(&self.widen_to_f32(bits))) {
                let token = first_token + item * WARP_SIZE;
                let output = if keep(logit, token) { bits } else { replacement };
                if token < self.length() {
                    out.store(u64::from(first_token) + u64::from(item * WARP_SIZE), output);
                }
            }
        }
    }

    /// Returns a closure whose successive calls load the bits of the tokens `first`, `first + step`, and so
    /// on.
    ///
    /// The closure ignores the mask and the ids, and returns the absent logit past the end of the row. Its
    /// loads go through the cache, because a small team uses only part of the data that each load transfers.
    #[inline(always)]
    pub(super) fn strided_loader(&self, first: u32, step: u32) -> impl FnMut() -> K {
        let [start, distance] = [first, step].map(|tokens| u64::from(tokens).wrapping_mul(self.rows.stride));
        // Past the end of the row, `next` is out of bounds, but nothing is loaded from it.
        let (mut next, mut remaining) =
            (self.elements.slice(start, 1), self.readable_len as i32 - first as i32);
        let absent_bits = self.absent();
        move || {
            let bits = if remaining > 0 { next.load(0) } else { absent_bits };
            (next, remaining) = (next.slice(distance, 1), remaining - step as i32);
            bits
        }
    }

    /// Returns whether [`excludes`](Self::excludes) can be true for a token of this row.
    #[inline(always)]
    pub(super) const fn may_exclude(&self) -> bool {
        self.mask.is_some() | self.has_empty_slots
    }

    /// Returns whether the mask excludes a token, or the token's id is −1.
    #[inline(always)]
    pub(super) fn excludes(&self, token: u32) -> bool {
        let word =
            |mask: Global<u32>| mask.load_once_if_below((token / 32).into(), token, self.readable_len, 0);
        self.mask.is_some_and(|mask| word(mask) >> (token % 32) & 1 == 0)
            | (self.has_empty_slots && self.id(token) == NO_TOKEN)
    }

    /// Returns the value of a token that is excluded, or past the end of the row.
    #[inline(always)]
    pub(super) const fn absent_logit(&self) -> f32 {
        if self.is_absent_nan { f32::NAN } else { f32::NEG_INFINITY }
    }

    /// Returns the bits of [`absent_logit`](Self::absent_logit) in the logits' own type.
    #[inline(always)]
    fn absent(&self) -> K {
        let negative_infinity = match (K::BYTES, self.is_bf16) {
            (4, _) => 0xff80_0000,
            (_, true) => 0xff80,
            (_, false) => 0xfc00,
        };
        // All ones is a NaN in every float type.
        K::truncate(if self.is_absent_nan { u64::MAX } else { negative_infinity })
    }

    /// Loads the bits of the tile that starts at `first_token`, and replaces those of absent tokens with the
    /// bits of [`absent_logit`](Self::absent_logit).
    #[inline(always)]
    fn load_tile(&self, first_token: u32) -> LogitTile<K> {
        let (stride, absent) = (self.rows.stride, self.absent());
        let remaining = self.readable_len.saturating_sub(first_token);
        // The mask is loaded first, because there are not enough registers for its words and the logits at
        // once. Without a mask, `allowed` is never needed, but still gets an `opaque` value. If the compiler
        // could leave it undefined, it would occupy a register throughout any loop around the pass.
        let mut allowed = self.mask.map_or(opaque(u32::MAX), |mask| {
            let word = |item: usize| {
                mask.load_once_if_below(
                    u64::from(first_token / 32) + item as u64,
                    item as u32 * WARP_SIZE,
                    remaining,
                    0,
                )
            };
            // The items are 32 tokens apart, so they have the same bit in consecutive words of the mask.
            item_mask_where(from_fn(word), |word| word >> (first_token % 32) & 1)
        });
        if self.has_empty_slots {
            allowed &= item_mask_where(self.load_tile_ids(first_token), |id| (id != NO_TOKEN).into());
        }
        // If the logits are contiguous and the tile's last item is within the row, the loads need no tests.
        let bits: LogitTile<K> = if stride == 1 && (ITEMS_PER_TILE - 1) * WARP_SIZE < remaining {
            from_fn(|item| {
                self.elements.load_once(u64::from(first_token) + item as u64 * u64::from(WARP_SIZE))
            })
        } else {
            // To save registers, `opaque` keeps the offsets from being precomputed outside the loop over the
            // tiles, and each index is derived from the previous one.
            let stride = u64::from(opaque((stride >> 32) as u32)) << 32 | u64::from(opaque(stride as u32));
            let mut index = u64::from(first_token).wrapping_mul(stride);
            from_fn(|item| {
                let bits =
                    self.elements.load_once_if_below(index, item as u32 * WARP_SIZE, remaining, absent);
                index = index.wrapping_add(stride.wrapping_mul(WARP_SIZE.into()));
                bits
            })
        };
        if !self.may_exclude() {
            return bits;
        }
        // Without `opaque`, the compiler would remove the early return above, and mask the logits of every
        // row.
        let allowed = opaque(allowed);
        from_fn(|item| if allowed >> item & 1 == 0 { absent } else { bits[item] })
    }

    #[inline(always)]
    pub(super) fn widen_to_f32<const N: usize>(&self, bits: [K; N]) -> [f32; N] {
        let widen = |is_bf16| bits.map(|bits| logit_from_bits(bits.widen() as u32, K::BYTES, is_bf16));
        // Each call passes a constant, so the format is tested once for all `N` logits.
        if self.is_bf16 { widen(true) } else { widen(false) }
    }
}
