//! Passes over all logits of a row, by [`DrawParams::THREADS`] threads.

use super::{least, logit, own_index, prefix_sums};
use crate::arch::global::Global;
use crate::arch::{Scalar, thread};
use crate::primitives::options::table_row;
use crate::primitives::segment::read;
use crate::primitives::strided;
use cluster_topk_abi::logits::{descending, number_of, widened};
use cluster_topk_abi::params::{DrawParams, DrawRule, Mass, Vocabulary};
use cluster_topk_abi::sanitize::keys_from;
use core::array::from_fn;

pub(super) const THREADS: u32 = DrawParams::THREADS;
/// The loads that a thread has in flight: a *tile* of its logits.
const TILE: u32 = 8;

/// A bit for each of a thread's tiles; beyond 32 tiles they share the bits.
pub(super) type Tiles = u32;

/// The logits of this block's row.
pub(super) struct Logits<'p, K> {
    all: &'p Vocabulary,
    is_bf16: bool,
    elements: Global<K>,
    length: u32,
    mask: Option<Global<u32>>,
}

impl<'p, K: Scalar> Logits<'p, K> {
    /// # Safety
    ///
    /// `all` describes live device memory.
    #[inline(always)]
    pub(super) unsafe fn of(all: &'p Vocabulary, is_bf16: u32) -> Self {
        let row = u64::from(thread::block_index());
        // A start in device memory may be any number.
        let first = (read(&all.starts, row).max(0) as u64).saturating_mul(all.stride);
        let first = first.saturating_add(row.saturating_mul(all.pitch)).min(all.elements);
        let length = keys_from(all.elements, first, all.stride).min(all.length) as u32;
        let elements = Global::new(all.logits, all.elements).slice(first, all.elements - first);
        let (word, has_none) = table_row(&all.mask_rows, row);
        let mask = (all.mask != 0 && !has_none)
            .then(|| Global::new(all.mask + 4 * word, length.div_ceil(32).into()));
        Self { all, is_bf16: is_bf16 != 0, elements, length, mask }
    }

    /// The same without a mask, and without the code for one.
    ///
    /// # Safety
    ///
    /// As for [`of`](Self::of).
    #[inline(always)]
    pub(super) unsafe fn unmasked(all: &'p Vocabulary, is_bf16: u32) -> Self {
        Self { mask: None, ..Self::of(all, is_bf16) }
    }

    /// Calls `each` with the logit and the token of each in this thread's `tiles`: with a NaN for those that
    /// the mask excludes or that lie behind the row. Returns the tiles in which it has answered `true`,
    /// so that the next pass can skip the others.
    #[inline(always)]
    pub(super) fn visit(&self, mut tiles: Tiles, mut each: impl FnMut(f32, u32) -> bool) -> Tiles {
        let mut wanted = 0;
        while tiles != 0 {
            let tile = tiles.trailing_zeros();
            tiles &= tiles - 1;
            for first in
                strided(tile * TILE * THREADS + own_index(), self.length, Tiles::BITS * TILE * THREADS)
            {
                for (item, &logit) in (0..).zip(&self.widened(self.tile(first))) {
                    if each(logit, first + item * THREADS) {
                        wanted |= 1 << tile;
                    }
                }
            }
            // Short rows have few tiles.
            if (tile + 1) * TILE * THREADS >= self.length {
                break;
            }
        }
        wanted
    }

    /// The largest of this thread's logits that is no NaN, or −∞.
    #[inline(always)]
    pub(super) fn own_best(&self) -> f32 {
        let mut best = f32::NEG_INFINITY;
        self.visit(Tiles::MAX, |logit, _| {
            best = if logit > best { logit } else { best };
            true
        });
        best
    }

    /// Writes this thread's logits to `out`, with `otherwise` for those that it is not to `keep`. No other
    /// thread has read them.
    #[inline(always)]
    pub(super) fn copy(&self, out: Global<K>, otherwise: K, keep: impl Fn(f32, u32) -> bool) {
        let length = self.all.length as u32;
        for first in strided(own_index(), length, TILE * THREADS) {
            let bits = self.tile(first);
            for (item, (&bits, &logit)) in (0..).zip(bits.iter().zip(&self.widened(bits))) {
                let token = first + item * THREADS;
                if token < length {
                    out.store(token.into(), if keep(logit, token) { bits } else { otherwise });
                }
            }
        }
    }

    /// The bits of the tile that begins with the token `first`.
    #[inline(always)]
    fn tile(&self, first: u32) -> [K; TILE as usize] {
        let (token, stride) = (|item: usize| first + item as u32 * THREADS, self.all.stride);
        // In each type of logits these are the bits of a NaN.
        let absent = K::truncate(u64::MAX);
        let mut bits: [K; TILE as usize] = if stride == 1 && first + (TILE - 1) * THREADS < self.length {
            from_fn(|item| self.elements.load_once(u64::from(first) + item as u64 * u64::from(THREADS)))
        } else {
            let at = |item| u64::from(token(item)).wrapping_mul(stride);
            from_fn(|item| self.elements.load_once_below(at(item), token(item), self.length, absent))
        };
        if let Some(mask) = self.mask {
            bits = from_fn(|item| {
                let word = mask.load_once_below((token(item) / 32).into(), token(item), self.length, 0);
                if word >> (first % 32) & 1 == 0 { absent } else { bits[item] }
            });
        }
        bits
    }

    #[inline(always)]
    fn widened(&self, bits: [K; TILE as usize]) -> [f32; TILE as usize] {
        let widen = |is_bf16| bits.map(|bits| widened(bits.widen() as u32, K::BYTES, is_bf16));
        if self.is_bf16 { widen(true) } else { widen(false) }
    }
}

/// The largest of all threads' logits, none of which is a NaN.
///
/// # Safety
///
/// The whole block calls it together, before any other reduction.
#[inline(always)]
pub(super) unsafe fn best_of_all(own: f32) -> f32 {
    number_of(least(THREADS, 0, descending(own).into()) as u32)
}

/// Replaces the log-probability of each drawn token by that under the softmax of the row as it is.
///
/// # Safety
///
/// Launched as [the module](super) says, behind a draw that has written log-probabilities; `params` describes
/// live device memory.
#[inline(always)]
pub unsafe fn log_softmax<K: Scalar>(params: &DrawParams) {
    let logits = Logits::<K>::unmasked(&params.vocabulary, params.is_bf16);
    let (rule, mut units) = (DrawRule::plain(best_of_all(logits.own_best())), Mass::default());
    logits.visit(Tiles::MAX, |logit, _| {
        units = units.and(Mass::of(rule.units(logit)));
        true
    });
    let total = Mass(prefix_sums(THREADS, 1, units.0)[1]);
    let of_row = |address: u64| Global::<u32>::new(address + 4 * u64::from(thread::block_index()), 1);
    let token = of_row(params.tokens).load(0);
    if thread::index() == 0 && token < logits.length {
        let logit = logit(params, logits.elements.load(u64::from(token) * params.vocabulary.stride));
        of_row(params.log_probabilities).store(0, rule.log_probability(logit, total).to_bits());
    }
}
