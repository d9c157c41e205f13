//! Finds which keys of a row are the k best, without listing them, so the memory needed does not grow with k.
//! Sparsification uses this to zero or flag the other keys.
//!
//! The [rank](super#ranks) of the k-th key comes from the radix passes of [`ThresholdRow::find_kth`] for a
//! long row, and otherwise from a selection that the caller runs. [`ThresholdRow::cutoff`] turns it into a
//! [`RowCutoff`], which keeps every key above that rank, and the preferred ties.
//!
//! The loops that compute ranks or write the output have no branches, so that the compiler vectorises them.
//! It vectorises a loop badly once it has unrolled it, so these loops deliberately do not have constant
//! lengths.

use crate::cpu::engine::Cpu;
use crate::cpu::ranks;
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, CacheLevel, prefetch};
use crate::cpu::runtime::scratch::try_filled_vec;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::cpu::runtime::strided::read_strided;
use crate::error::Error;
use crate::key::{Direction, Key, NanOrder};
use crate::requirement::Contract;
use cluster_topk_abi::key_order::{KeyBits, Magnitude};
use core::hint::select_unpredictable;
use core::ops::Range;

/// The number of keys that one word of a mask covers.
const KEYS_PER_WORD: usize = 32;

/// The number of keys in a *tile*, whose ranks are computed together.
pub(crate) const KEYS_PER_TILE: usize = 16 * KEYS_PER_WORD;

/// Returns how many bits of a rank one radix pass handles.
const fn digit_bits<K: Key>() -> u32 {
    if size_of::<K>() == 1 { 8 } else { 16 }
}

/// Returns the size in bytes of each thread's histogram, which has a `u32` for each value of a digit.
pub(crate) const fn histogram_bytes<K: Key>() -> u64 {
    4 << digit_bits::<K>()
}

/// The order of a call's keys, including selection by magnitude and the tie-break.
#[derive(Clone, Copy)]
pub(crate) struct KeyPreference<K: Key> {
    rank_order: ranks::RankOrder<K::Ordered>,
    by_magnitude: bool,
    ties: PreferredTies,
}

impl<K: Key> KeyPreference<K> {
    pub(crate) fn new(direction: Direction, nans: NanOrder, by_magnitude: bool, contract: Contract) -> Self {
        let compared_type = if by_magnitude { K::TYPE.of_magnitudes() } else { K::TYPE };
        Self {
            rank_order: ranks::RankOrder::new::<K>(compared_type, direction, nans),
            by_magnitude,
            ties: SelectionRules::new(contract).ties,
        }
    }

    /// Returns the rank of a key, or of its magnitude if the call selects by magnitude. Larger is better.
    #[inline(always)]
    pub(crate) fn rank(self, key: K) -> K::Ordered {
        let bits = bytemuck::cast::<K, K::Ordered>(key);
        let compared = if self.by_magnitude { Magnitude::of(K::TYPE).apply(bits) } else { bits };
        self.rank_order.rank::<K>(bytemuck::cast(compared))
    }
}

/// The k-th best key of a row. The counts include only keys that the mask allows.
#[derive(Clone, Copy)]
pub(crate) struct ThresholdKey<K: Key> {
    pub(crate) rank: K::Ordered,
    /// The number of keys with a higher rank.
    pub(crate) better_count: u32,
    /// The number of keys with this rank, including the k-th key itself.
    pub(crate) tie_count: u32,
}

/// One row of keys, with its mask and its order.
#[derive(Clone, Copy)]
pub(crate) struct ThresholdRow<'a, K: Key> {
    /// The buffer, starting at the row's first key. Key `i` is element `i * stride`.
    pub(crate) keys: &'a [K],
    pub(crate) stride: usize,
    pub(crate) len: usize,
    /// A bit for each key of the row, which is set if the key may be selected.
    pub(crate) mask: Option<&'a [u32]>,
    pub(crate) order: KeyPreference<K>,
}

impl<K: Key> ThresholdRow<'_, K> {
    /// Fills `out` with the keys that begin at index `first`.
    #[inline(always)]
    pub(crate) fn copy_keys(&self, first: usize, out: &mut [K]) {
        let keys = &self.keys[first * self.stride..];
        if self.stride == 1 {
            out.copy_from_slice(&keys[..out.len()]);
        } else {
            read_strided(keys, self.stride, out, |key| key);
        }
    }

    /// Computes the ranks of one tile in `buffer`, and returns them in chunks that match the mask's words.
    /// Ranks past the end of the row are unspecified.
    #[inline(always)]
    fn load_tile_ranks<'r>(
        &self,
        tile: usize,
        buffer: &'r mut [K::Ordered; KEYS_PER_TILE],
    ) -> &'r [[K::Ordered; KEYS_PER_WORD]] {
        let first = tile * KEYS_PER_TILE;
        let count = KEYS_PER_TILE.min(self.len - first);
        let ranks = &mut buffer[..count];
        if self.stride == 1 {
            // The hardware does not prefetch while the caller counts the ranks, so prefetch the tile after
            // next.
            let later_tile = self.keys[..self.len]
                .get(first + 2 * KEYS_PER_TILE..first + 3 * KEYS_PER_TILE)
                .unwrap_or_default();
            later_tile
                .iter()
                .step_by(CACHE_LINE_BYTES / size_of::<K>())
                .for_each(|key| prefetch(key, CacheLevel::L1));
            for (rank, &key) in ranks.iter_mut().zip(&self.keys[first..]) {
                *rank = self.order.rank(key);
            }
        } else {
            read_strided(&self.keys[first * self.stride..], self.stride, ranks, |key| self.order.rank(key));
        }
        &buffer.as_chunks().0[..count.div_ceil(KEYS_PER_WORD)]
    }

    /// Returns a bit for each key that mask word `word` covers. The bit is set if the key is within the row
    /// and the mask allows it.
    #[inline(always)]
    fn allowed_mask(&self, word: usize) -> u32 {
        let in_row = u32::MAX >> ((word + 1) * KEYS_PER_WORD).saturating_sub(self.len);
        self.mask.map_or(in_row, |words| in_row & words[word])
    }

    /// Finds the k-th key with one radix pass for each digit of its rank, starting at the most significant
    /// digit. If the mask allows fewer than `k` keys, the result has rank zero.
    pub(crate) fn find_kth(&self, cpu: &Cpu, k: usize) -> Result<ThresholdKey<K>, Error> {
        let tiles = self.len.div_ceil(KEYS_PER_TILE);
        // Clearing and summing a histogram of 2^16 buckets pays off only for a thread that counts more keys
        // than that.
        let tiles_per_thread = tiles.div_ceil(cpu.threads()).max((1 << 17) / KEYS_PER_TILE);
        let histograms =
            (0..tiles.div_ceil(tiles_per_thread)).map(|_| try_filled_vec(0u32, 1 << digit_bits::<K>()));
        let mut histograms = histograms.collect::<Result<Vec<_>, _>>()?;
        let mut kth = ThresholdKey { rank: K::Ordered::ZERO, better_count: 0, tie_count: 0 };
        let mut known_bits = 0u64;
        for shift in (0..8 * size_of::<K>() as u32).step_by(digit_bits::<K>() as usize).rev() {
            let prefix = kth.rank;
            cpu.for_each_part(&mut histograms, self.len as u64, 1, |first, histograms| {
                for (thread, counts) in (first..).zip(histograms) {
                    let tiles = thread * tiles_per_thread..tiles.min((thread + 1) * tiles_per_thread);
                    counts.fill(0);
                    dispatch(CountDigitsOp {
                        row: self,
                        tiles,
                        prefix_mask: K::Ordered::from_u64(known_bits),
                        prefix,
                        shift,
                        counts,
                    });
                }
            });
            for digit in (0..1 << digit_bits::<K>()).rev() {
                kth.tie_count = histograms.iter().map(|counts| counts[digit]).sum();
                if (kth.better_count + kth.tie_count) as usize >= k || digit == 0 {
                    kth.rank = K::Ordered::from_u64(prefix.to_u64() | (digit as u64) << shift);
                    break;
                }
                kth.better_count += kth.tie_count;
            }
            known_bits = u64::MAX << shift;
        }
        Ok(kth)
    }

    /// Returns the cutoff that keeps the `k` best keys, given the k-th key.
    pub(crate) fn cutoff(&self, k: usize, kth: ThresholdKey<K>) -> RowCutoff<K> {
        let needed_ties = k - kth.better_count as usize;
        let with_all_ties = RowCutoff { rank: kth.rank, ties_begin: 0, ties_end: self.len as u32 };
        if needed_ties >= kth.tie_count as usize {
            return with_all_ties;
        }
        let last_kept_tie =
            dispatch(FindNthTieOp { row: self, rank: kth.rank, tie_number: needed_ties as u32 });
        match (last_kept_tie, self.order.ties) {
            (Some(index), PreferredTies::First) => RowCutoff { ties_end: index + 1, ..with_all_ties },
            (Some(index), PreferredTies::Last) => RowCutoff { ties_begin: index, ..with_all_ties },
            (None, _) => with_all_ties,
        }
    }
}

/// One radix pass over some tiles. It counts the digit at bit `shift` of each allowed key whose rank equals
/// `prefix` in the bits of `prefix_mask`.
struct CountDigitsOp<'a, K: Key> {
    row: &'a ThresholdRow<'a, K>,
    tiles: Range<usize>,
    prefix_mask: K::Ordered,
    prefix: K::Ordered,
    shift: u32,
    counts: &'a mut [u32],
}

impl<K: Key> SimdOp for CountDigitsOp<'_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let Self { row, tiles, prefix_mask, prefix, shift, counts } = self;
        let counts = &mut counts[..1 << digit_bits::<K>()];
        let digit = |rank: K::Ordered| (rank.to_u64() >> shift) as usize % (1 << digit_bits::<K>());
        let has_prefix =
            |rank: K::Ordered| K::Ordered::from_u64(rank.to_u64() & prefix_mask.to_u64()) == prefix;
        let mut buffer = [K::Ordered::ZERO; KEYS_PER_TILE];
        for tile in tiles {
            for (word, ranks) in
                (tile * KEYS_PER_TILE / KEYS_PER_WORD..).zip(row.load_tile_ranks(tile, &mut buffer))
            {
                let mut bits_to_count = row.allowed_mask(word);
                if prefix_mask != K::Ordered::ZERO {
                    bits_to_count &= bitmask_where(ranks, has_prefix);
                }
                if bits_to_count == u32::MAX {
                    ranks.iter().for_each(|&rank| counts[digit(rank)] += 1);
                    continue;
                }
                while bits_to_count != 0 {
                    counts[digit(ranks[bits_to_count.trailing_zeros() as usize])] += 1;
                    bits_to_count &= bits_to_count - 1;
                }
            }
        }
    }
}

/// Finds the index of the `tie_number`-th allowed key that has this `rank`. Ties are counted from 1, starting
/// at the end of the row that the tie-break prefers.
struct FindNthTieOp<'a, K: Key> {
    row: &'a ThresholdRow<'a, K>,
    rank: K::Ordered,
    tie_number: u32,
}

impl<K: Key> SimdOp for FindNthTieOp<'_, K> {
    type Output = Option<u32>;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> Option<u32> {
        let Self { row, rank, mut tie_number } = self;
        let tie_break = row.order.ties;
        let tiles = row.len.div_ceil(KEYS_PER_TILE);
        let mut buffer = [K::Ordered::ZERO; KEYS_PER_TILE];
        for tile in (0..tiles).map(|step| tie_break.position_at_step(step, tiles)) {
            let word_ranks = row.load_tile_ranks(tile, &mut buffer);
            for word_in_tile in
                (0..word_ranks.len()).map(|step| tie_break.position_at_step(step, word_ranks.len()))
            {
                let word = tile * KEYS_PER_TILE / KEYS_PER_WORD + word_in_tile;
                let mut ties = u64::from(
                    row.allowed_mask(word) & bitmask_where(&word_ranks[word_in_tile], |other| other == rank),
                );
                if tie_number <= ties.count_ones() {
                    let bit = (0..tie_number).map(|_| tie_break.pop_preferred_bit(&mut ties)).last()?;
                    return Some((word * KEYS_PER_WORD + bit) as u32);
                }
                tie_number -= ties.count_ones();
            }
        }
        None
    }
}

/// Returns a bitmask of the ranks that pass `test`.
#[inline(always)]
fn bitmask_where<R: Copy>(ranks: &[R; KEYS_PER_WORD], test: impl Fn(R) -> bool) -> u32 {
    let mut bits = 0;
    for (bit, &rank) in ranks.iter().enumerate() {
        bits |= u32::from(test(rank)) << bit;
    }
    bits
}

/// Describes which keys of a row are kept: all keys above `rank`, and the keys equal to `rank` whose index is
/// in `ties_begin..ties_end`. The caller applies the row's mask separately.
#[derive(Clone, Copy)]
pub(crate) struct RowCutoff<K: Key> {
    rank: K::Ordered,
    ties_begin: u32,
    ties_end: u32,
}

impl<K: Key> RowCutoff<K> {
    /// A cutoff that keeps no key.
    pub(crate) const REJECT_ALL: Self = Self { rank: K::Ordered::ONES, ties_begin: 0, ties_end: 0 };

    /// Returns whether this cutoff is [`REJECT_ALL`](Self::REJECT_ALL).
    pub(crate) const fn rejects_all(&self) -> bool {
        self.ties_end == 0
    }

    /// Sets the keys that this cutoff rejects to zero, without looking at any mask. `first` is the index of
    /// `keys[0]` in the row.
    pub(crate) fn zero_rejected_keys(self, order: KeyPreference<K>, first: usize, keys: &mut [K]) {
        dispatch(ZeroRejectedKeysOp { cutoff: self, order, first, keys });
    }

    /// Writes 1 for each key that this cutoff keeps and 0 for the others, ignoring the row's mask. `flags[0]`
    /// belongs to the key at index `first`, which must be a multiple of [`KEYS_PER_TILE`].
    pub(crate) fn write_flags(self, row: ThresholdRow<'_, K>, first: usize, flags: &mut [u8]) {
        dispatch(WriteFlagsOp { cutoff: self, row, first, flags });
    }

    /// Returns whether the key with this index and rank is kept.
    #[inline(always)]
    fn keeps(self, index: u32, rank: K::Ordered) -> bool {
        let is_preferred = (index >= self.ties_begin) & (index < self.ties_end);
        (rank > self.rank) | (rank == self.rank) & is_preferred
    }
}

/// The loop of [`RowCutoff::zero_rejected_keys`].
struct ZeroRejectedKeysOp<'a, K: Key> {
    cutoff: RowCutoff<K>,
    order: KeyPreference<K>,
    first: usize,
    keys: &'a mut [K],
}

impl<K: Key> SimdOp for ZeroRejectedKeysOp<'_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let Self { cutoff, order, first, keys } = self;
        let keys = bytemuck::cast_slice_mut::<K, K::Ordered>(keys);
        for (index, bits) in (first as u32..).zip(keys) {
            let is_kept = cutoff.keeps(index, order.rank(bytemuck::cast(*bits)));
            *bits = select_unpredictable(is_kept, *bits, K::Ordered::ZERO);
        }
    }
}

/// The loop of [`RowCutoff::write_flags`].
struct WriteFlagsOp<'a, K: Key> {
    cutoff: RowCutoff<K>,
    row: ThresholdRow<'a, K>,
    first: usize,
    flags: &'a mut [u8],
}

impl<K: Key> SimdOp for WriteFlagsOp<'_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let Self { cutoff, row, first, flags } = self;
        let mut buffer = [K::Ordered::ZERO; KEYS_PER_TILE];
        for (tile, flags) in (first / KEYS_PER_TILE..).zip(flags.chunks_mut(KEYS_PER_TILE)) {
            let ranks = row.load_tile_ranks(tile, &mut buffer).as_flattened();
            for (index, (flag, &rank)) in ((tile * KEYS_PER_TILE) as u32..).zip(flags.iter_mut().zip(ranks)) {
                *flag = cutoff.keeps(index, rank).into();
            }
        }
    }
}
