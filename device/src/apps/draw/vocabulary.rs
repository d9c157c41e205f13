//! Passes over all logits of a row, by the blocks that share it.

use super::interval::Interval;
use super::slots::{BlockSlot, GroupSlot};
use super::tile::{TILE, Tile, WARP_TILE, for_marked, marks_of};
use super::walk::{Tiles, Walk, first_token, tile_step};
use super::{NO_TOKEN, THREADS, group};
use crate::arch::float::multiply_add;
use crate::arch::global::Global;
use crate::arch::thread::WARP;
use crate::arch::{Scalar, opaque};
use crate::primitives::afresh;
use crate::primitives::options::table_row;
use crate::primitives::segment::read;
use crate::primitives::strided;
use cluster_topk_abi::logits::widened;
use cluster_topk_abi::params::{ScalarForm, Vocabulary};
use cluster_topk_abi::sampling::{DrawRule, Mass};
use cluster_topk_abi::sanitize::keys_from;
use core::array::from_fn;
use core::ops::Range;

/// What the first pass over a row finds.
#[derive(Clone, Copy)]
pub(super) struct Extremes {
    /// The largest of this thread's logits, or −∞.
    pub(super) own_best: f32,
    /// From the row's largest logit, or −∞, to its least finite one, or +∞.
    pub(super) of_row: Interval,
}

/// The logits of a row.
#[derive(Clone, Copy)]
pub(super) struct Logits<'p, K> {
    all: &'p Vocabulary,
    is_bf16: bool,
    elements: Global<K>,
    /// The logits that are there to be read.
    readable: u32,
    mask: Option<Global<u32>>,
    /// Two words for each column. The first is its id, or −1 in an empty place.
    ids: Option<Global<u32>>,
    /// Whether the passes must load the ids to leave out the empty places.
    has_empty_places: bool,
    /// Whether a token that is excluded, or past the end of the row, reads as NaN. Otherwise it reads as −∞.
    is_absent_nan: bool,
}

impl<'p, K: Scalar> Logits<'p, K> {
    /// Those of this block's row.
    ///
    /// # Safety
    ///
    /// `all` describes live device memory.
    #[inline(always)]
    pub(super) unsafe fn of(all: &'p Vocabulary, is_bf16: u32) -> Self {
        Self::of_row(all, is_bf16, group::row())
    }

    /// # Safety
    ///
    /// `all` describes live device memory, and has that row.
    #[inline(always)]
    pub(super) unsafe fn of_row(all: &'p Vocabulary, is_bf16: u32, row: u32) -> Self {
        let row = u64::from(row);
        let (word, has_none) = table_row(&all.mask_rows, row);
        // As in a selection, a row map that names a row of a mask without any leaves no token.
        let length = if has_none || all.mask_rows.count > 0 { all.length } else { 0 };
        let (first, readable) = if all.starts.form == ScalarForm::Immediate {
            // The host has checked such rows.
            ((row * all.pitch).min(all.elements), length as u32)
        } else {
            // A start in device memory may be any number.
            let first = (read(&all.starts, row).max(0) as u64).saturating_mul(all.stride);
            let first = first.saturating_add(row.saturating_mul(all.pitch)).min(all.elements);
            (first, keys_from(all.elements, first, all.stride).min(length) as u32)
        };
        let elements = Global::new(all.logits, all.elements).slice(first, all.elements - first);
        let mask = (all.mask != 0 && !has_none)
            .then(|| Global::new(all.mask + 4 * word, readable.div_ceil(32).into()));
        Self {
            all,
            is_bf16: is_bf16 != 0,
            elements,
            readable,
            mask,
            ids: None,
            has_empty_places: false,
            is_absent_nan: true,
        }
    }

    /// The same with the ids of this `row`, given the address of all ids and their pitch.
    ///
    /// # Safety
    ///
    /// They describe live device memory, and have that row.
    #[inline(always)]
    pub(super) unsafe fn with_known_ids(self, [address, pitch]: [u64; 2], row: u32) -> Self {
        let ids = Global::new(address + 8 * u64::from(row) * pitch, 2 * self.all.length);
        Self { ids: Some(ids), has_empty_places: true, ..self }
    }

    /// The same if there are ids, whose address is otherwise 0.
    ///
    /// # Safety
    ///
    /// That of [`with_known_ids`](Self::with_known_ids).
    #[inline(always)]
    pub(super) unsafe fn with_ids(self, ids @ [address, _]: [u64; 2], row: u32) -> Self {
        if address == 0 { self } else { self.with_known_ids(ids, row) }
    }

    /// Makes absent tokens read as −∞, so that a pass can tell them from NaNs among the logits. This replaces the
    /// NaNs that the other methods describe.
    #[inline(always)]
    pub(super) const fn with_absent_as_negative_infinity(self) -> Self {
        Self { is_absent_nan: false, ..self }
    }

    /// The same row, for passes that need not look for empty places.
    #[inline(always)]
    pub(super) const fn without_empty_places(self) -> Self {
        Self { has_empty_places: false, ..self }
    }

    #[inline(always)]
    pub(super) const fn has_ids(&self) -> bool {
        self.ids.is_some()
    }

    /// The id of a token, which is the token itself in a row without ids. Behind the row it is any number but −1.
    #[inline(always)]
    pub(super) fn id(&self, token: u32) -> u32 {
        self.ids.map_or(token, |ids| ids.load_once_below(2 * u64::from(token), token, self.readable, 0))
    }

    /// The ids of the tile that begins with the token `first`.
    #[inline(always)]
    pub(super) fn ids_of_tile(&self, first: u32) -> Tile<u32> {
        let left = self.readable.saturating_sub(first);
        from_fn(|item| {
            let behind = item as u32 * WARP;
            let at = 2 * u64::from(first) + 2 * u64::from(behind);
            self.ids.map_or(first + behind, |ids| ids.load_once_below(at, behind, left, 0))
        })
    }

    /// The logit of a token, whatever the mask says. Behind the row it is a NaN.
    #[inline(always)]
    pub(super) fn at(&self, token: u32) -> f32 {
        let at = u64::from(token).wrapping_mul(self.all.stride);
        self.widened([self.elements.load_once_below(at, token, self.readable, self.absent())])[0]
    }

    /// A row of the same length whose logits are all absent.
    #[inline(always)]
    pub(super) const fn unreadable(self) -> Self {
        Self { readable: 0, ..self }
    }

    /// The tokens of a row.
    #[inline(always)]
    pub(super) fn length(&self) -> u32 {
        self.all.length as u32
    }

    /// Calls `each` with each of this thread's tiles. They have NaNs for the logits that the mask excludes or
    /// that lie behind the row.
    #[inline(always)]
    pub(super) fn visit_all(&self, mut each: impl FnMut(Tile)) {
        for first in strided(first_token(), self.readable, tile_step()) {
            each(self.widened(self.tile(first)));
        }
    }

    /// The same in any order, with each tile's first token. It is for a pass that waits for memory, and has
    /// two tiles in flight.
    #[inline(always)]
    pub(super) fn visit_eagerly(&self, mut each: impl FnMut(Tile, u32)) {
        for first in strided(first_token(), self.readable, 2 * tile_step()) {
            let (one, second) = (self.tile(first), first + tile_step());
            if second < self.readable {
                each(self.widened(self.tile(second)), second);
            }
            each(self.widened(one), first);
        }
    }

    /// Calls `each` with each of this thread's `tiles`, and its first token. Returns those for which it has
    /// answered `true`, so that the next pass can skip the others.
    #[inline(always)]
    pub(super) fn visit_tiles(&self, tiles: Tiles, mut each: impl FnMut(Tile, u32) -> bool) -> Tiles {
        let (mut wanted, mut walk) = (0, Walk::new(tiles));
        while walk.first < self.readable {
            wanted |= if each(self.widened(self.tile(walk.first)), walk.first) { walk.bit() } else { 0 };
            walk = walk.next();
        }
        wanted
    }

    /// Calls `each` with each logit of this thread's `tiles` that `is_marked`, and its token. Returns the
    /// tiles that have any.
    #[inline(always)]
    pub(super) fn visit(
        &self,
        tiles: Tiles,
        is_marked: impl Fn(f32) -> bool,
        mut each: impl FnMut(f32, u32),
    ) -> Tiles {
        self.visit_tiles(tiles, |tile, first| {
            let marks = marks_of(tile, |logit| is_marked(logit).into());
            for_marked(tile, marks, |logit, item| each(logit, first + item * WARP));
            marks != 0
        })
    }

    /// Calls `each` with this thread's tiles among the `tokens`, and their first tokens. Here the warp takes
    /// no turns, but reads all of these, in their order. They begin with a multiple of [`WARP_TILE`].
    #[inline(always)]
    pub(super) fn visit_in_order(&self, tokens: Range<u32>, mut each: impl FnMut(Tile, u32)) {
        for of_warp in strided(tokens.start, tokens.end.min(self.readable), WARP_TILE) {
            let first = of_warp + afresh::thread_index() % WARP;
            each(self.widened(self.tile(first)), first);
        }
    }

    /// [`visit_tiles`](Self::visit_tiles), in which the next tile loads meanwhile. That takes registers which
    /// other passes lack. It ends if `each` answers `None`.
    #[inline(always)]
    pub(super) fn stream(&self, tiles: Tiles, mut each: impl FnMut(Tile, u32) -> Option<bool>) -> Tiles {
        let (mut wanted, mut next) = (0, Walk::new(tiles));
        // No `Option`: its undefined bits would hold registers throughout any loop around this pass.
        let (mut loaded, mut is_loaded, mut own) = ([self.absent(); TILE as usize], false, next);
        loop {
            let (bits, was_loaded) = (loaded, is_loaded);
            is_loaded = next.first < self.readable;
            if is_loaded {
                loaded = self.tile(next.first);
            }
            if was_loaded {
                let answer = each(self.widened(bits), own.first);
                wanted |= if answer == Some(true) { own.bit() } else { 0 };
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
        self.length() > tiles * tile_step()
    }

    /// No thread has more logits. It takes no division by the width.
    #[inline(always)]
    pub(super) fn most_of_a_thread(&self) -> u32 {
        (self.length() >> group::width().ilog2()) / THREADS + TILE
    }

    /// The first pass.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, before any other exchange.
    #[inline(always)]
    pub(super) unsafe fn extremes(&self, slot: GroupSlot) -> Extremes {
        self.extremes_with(slot, |tile, _| tile)
    }

    /// The same, which also calls `each` with each of this thread's tiles, and its first token. The tiles that
    /// it returns count.
    ///
    /// # Safety
    ///
    /// That of [`extremes`](Self::extremes).
    #[inline(always)]
    pub(super) unsafe fn extremes_with(
        &self,
        slot: GroupSlot,
        mut each: impl FnMut(Tile, u32) -> Tile,
    ) -> Extremes {
        // A block must have started before another writes to it.
        group::arrive_relaxed();
        let mut own = Interval::EMPTY;
        self.visit_eagerly(|tile, first| {
            let tile = each(tile, first);
            // The product makes a NaN of an infinity.
            own = own.with(tile, tile.map(|logit| multiply_add(logit, 0.0, logit)));
        });
        group::wait();
        Extremes { own_best: own.largest, of_row: own.of_group(slot) }
    }

    /// The first token that has the `best` logit. `own_best` is the largest of this thread's.
    ///
    /// # Safety
    ///
    /// That of a [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn first_with(&self, best: f32, own_best: f32, slot: GroupSlot) -> u32 {
        let mut first = NO_TOKEN;
        let tiles = if own_best == best { Tiles::MAX } else { 0 };
        self.visit(tiles, |logit| logit == best, |_, token| first = first.min(token));
        slot.least(first)
    }

    /// The units of all logits, whatever min-p makes of them.
    ///
    /// # Safety
    ///
    /// A whole block of [`THREADS`] calls it together, which has the row to itself.
    #[inline(always)]
    pub(super) unsafe fn units(&self, rule: DrawRule, slot: BlockSlot) -> Mass {
        let mut units = Mass::default();
        self.visit_all(|tile| {
            units = tile.iter().fold(units, |units, &logit| units.and(Mass::of(rule.units(logit))));
        });
        Mass(slot.prefix_sums(THREADS, units.0)[1])
    }

    /// Writes this thread's logits to `out`, with `otherwise` for those that it is not to `keep`. No other
    /// thread reads them after the group's last barrier.
    #[inline(always)]
    pub(super) fn copy(&self, out: Global<K>, otherwise: K, keep: impl Fn(f32, u32) -> bool) {
        for first in strided(first_token(), self.length(), tile_step()) {
            let bits = self.tile(first);
            for (item, (&bits, &logit)) in (0..).zip(bits.iter().zip(&self.widened(bits))) {
                let token = first + item * WARP;
                let kept = if keep(logit, token) { bits } else { otherwise };
                if token < self.length() {
                    out.store(u64::from(first) + u64::from(item * WARP), kept);
                }
            }
        }
    }

    /// Each call of the result gives the bits of the next of the tokens `first`, `first + step`, …, whatever
    /// the mask says. Behind the row they are NaNs. These loads fill the cache: a small team uses only a part
    /// of what each of them transfers.
    #[inline(always)]
    pub(super) fn every(&self, first: u32, step: u32) -> impl FnMut() -> K {
        let [start, distance] = [first, step].map(|tokens| u64::from(tokens).wrapping_mul(self.all.stride));
        // Behind the row `next` is only an address, from which nothing is loaded.
        let (mut next, mut left) = (self.elements.slice(start, 1), self.readable as i32 - first as i32);
        let absent = self.absent();
        move || {
            let bits = if left > 0 { next.load(0) } else { absent };
            (next, left) = (next.slice(distance, 1), left - step as i32);
            bits
        }
    }

    #[inline(always)]
    pub(super) const fn may_exclude(&self) -> bool {
        self.mask.is_some() | self.has_empty_places
    }

    /// Whether a mask excludes a token, or its place is empty.
    #[inline(always)]
    pub(super) fn excludes(&self, token: u32) -> bool {
        let word = |mask: Global<u32>| mask.load_once_below((token / 32).into(), token, self.readable, 0);
        self.mask.is_some_and(|mask| word(mask) >> (token % 32) & 1 == 0)
            | (self.has_empty_places && self.id(token) == NO_TOKEN)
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
    fn tile(&self, first: u32) -> Tile<K> {
        let (stride, absent) = (self.all.stride, self.absent());
        let left = self.readable.saturating_sub(first);
        // The mask comes first: beside the logits its words would have no registers. Without one the marks
        // are unused, but undefined ones would hold a register throughout any loop around the pass.
        let mut allowed = self.mask.map_or(opaque(u32::MAX), |mask| {
            let word = |item: usize| {
                mask.load_once_below(u64::from(first / 32) + item as u64, item as u32 * WARP, left, 0)
            };
            marks_of(from_fn(word), |word| word >> (first % 32) & 1)
        });
        if self.has_empty_places {
            allowed &= marks_of(self.ids_of_tile(first), |id| (id != NO_TOKEN).into());
        }
        let bits: Tile<K> = if stride == 1 && (TILE - 1) * WARP < left {
            from_fn(|item| self.elements.load_once(u64::from(first) + item as u64 * u64::from(WARP)))
        } else {
            // Nothing is computed ahead, and each index follows from the one before it: that takes few
            // registers.
            let stride = u64::from(opaque((stride >> 32) as u32)) << 32 | u64::from(opaque(stride as u32));
            let mut at = u64::from(first).wrapping_mul(stride);
            from_fn(|item| {
                let bits = self.elements.load_once_below(at, item as u32 * WARP, left, absent);
                at = at.wrapping_add(stride.wrapping_mul(WARP.into()));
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
    pub(super) fn widened<const N: usize>(&self, bits: [K; N]) -> [f32; N] {
        let widen = |is_bf16| bits.map(|bits| widened(bits.widen() as u32, K::BYTES, is_bf16));
        if self.is_bf16 { widen(true) } else { widen(false) }
    }
}
