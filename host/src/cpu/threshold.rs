//! Keeps the best keys of a row where they lie: those above the k-th, and the preferred ones of its ties. The
//! memory does not depend on the row.
//!
//! The loops over keys have no branches, so that the compiler makes vector code of them. It does that badly
//! for a loop that it has unrolled, so their lengths are no constants.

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

/// The keys of a block: those of a mask's word.
const KEYS_PER_BLOCK: usize = 32;

/// The keys whose ranks are computed at a time.
pub(crate) const KEYS_PER_TILE: usize = 16 * KEYS_PER_BLOCK;

/// The bits of a rank that one histogram tells apart.
const fn digit_bits<K: Key>() -> u32 {
    if size_of::<K>() == 1 { 8 } else { 16 }
}

/// The size of the histogram that each thread has.
pub(crate) const fn histogram_bytes<K: Key>() -> u64 {
    4 << digit_bits::<K>()
}

/// Which of two keys is preferred.
#[derive(Clone, Copy)]
pub(crate) struct KeyPreference<K: Key> {
    rank_order: ranks::RankOrder<K::Ordered>,
    by_magnitude: bool,
    ties: PreferredTies,
}

impl<K: Key> KeyPreference<K> {
    pub(crate) fn new(direction: Direction, nans: NanOrder, by_magnitude: bool, contract: Contract) -> Self {
        let compared = if by_magnitude { K::TYPE.of_magnitudes() } else { K::TYPE };
        Self {
            rank_order: ranks::RankOrder::new::<K>(compared, direction, nans),
            by_magnitude,
            ties: SelectionRules::new(contract).ties,
        }
    }

    /// The better key has the larger rank.
    #[inline(always)]
    pub(crate) fn rank(self, key: K) -> K::Ordered {
        let bits = bytemuck::cast::<K, K::Ordered>(key);
        let compared = if self.by_magnitude { Magnitude::of(K::TYPE).apply(bits) } else { bits };
        self.rank_order.rank::<K>(bytemuck::cast(compared))
    }
}

/// The k-th key of a row, and how many allowed keys are better or tie with it.
#[derive(Clone, Copy)]
pub(crate) struct ThresholdKey<K: Key> {
    pub(crate) rank: K::Ordered,
    pub(crate) better_count: u32,
    pub(crate) tie_count: u32,
}

/// The keys of a row.
#[derive(Clone, Copy)]
pub(crate) struct ThresholdRow<'a, K: Key> {
    /// From the first on.
    pub(crate) keys: &'a [K],
    pub(crate) stride: usize,
    pub(crate) len: usize,
    /// Its words, which cover the keys.
    pub(crate) mask: Option<&'a [u32]>,
    pub(crate) order: KeyPreference<K>,
}

impl<K: Key> ThresholdRow<'_, K> {
    /// Fills `out` with the keys from `first` on.
    #[inline(always)]
    pub(crate) fn copy_keys(&self, first: usize, out: &mut [K]) {
        let keys = &self.keys[first * self.stride..];
        if self.stride == 1 {
            out.copy_from_slice(&keys[..out.len()]);
        } else {
            read_strided(keys, self.stride, out, |key| key);
        }
    }

    /// The ranks of a tile, which are computed in `room`. Those behind the row may be anything.
    #[inline(always)]
    fn load_tile_ranks<'r>(
        &self,
        number: usize,
        room: &'r mut [K::Ordered; KEYS_PER_TILE],
    ) -> &'r [[K::Ordered; KEYS_PER_BLOCK]] {
        let first = number * KEYS_PER_TILE;
        let count = KEYS_PER_TILE.min(self.len - first);
        let ranks = &mut room[..count];
        if self.stride == 1 {
            // The processor does not load ahead while the ranks are being counted.
            let ahead = self.keys[..self.len]
                .get(first + 2 * KEYS_PER_TILE..first + 3 * KEYS_PER_TILE)
                .unwrap_or_default();
            ahead
                .iter()
                .step_by(CACHE_LINE_BYTES / size_of::<K>())
                .for_each(|key| prefetch(key, CacheLevel::L1));
            for (rank, &key) in ranks.iter_mut().zip(&self.keys[first..]) {
                *rank = self.order.rank(key);
            }
        } else {
            read_strided(&self.keys[first * self.stride..], self.stride, ranks, |key| self.order.rank(key));
        }
        &room.as_chunks().0[..count.div_ceil(KEYS_PER_BLOCK)]
    }

    /// A bit for each key of a block that is allowed.
    #[inline(always)]
    fn allowed_mask(&self, block: usize) -> u32 {
        let within = u32::MAX >> ((block + 1) * KEYS_PER_BLOCK).saturating_sub(self.len);
        self.mask.map_or(within, |words| within & words[block])
    }

    /// Finds the k-th key by a histogram for each digit of its rank, from the highest on. If fewer keys are
    /// allowed, its rank is the least there is.
    pub(crate) fn find_kth(&self, cpu: &Cpu, k: usize) -> Result<ThresholdKey<K>, Error> {
        let tiles = self.len.div_ceil(KEYS_PER_TILE);
        // A thread must count more keys than it has to clear and add up counts.
        let per_thread = tiles.div_ceil(cpu.threads()).max((1 << 17) / KEYS_PER_TILE);
        let histograms =
            (0..tiles.div_ceil(per_thread)).map(|_| try_filled_vec(0u32, 1 << digit_bits::<K>()));
        let mut histograms = histograms.collect::<Result<Vec<_>, _>>()?;
        let mut kth = ThresholdKey { rank: K::Ordered::ZERO, better_count: 0, tie_count: 0 };
        let mut known = 0u64;
        for shift in (0..8 * size_of::<K>() as u32).step_by(digit_bits::<K>() as usize).rev() {
            let prefix = kth.rank;
            cpu.for_each_part(&mut histograms, self.len as u64, 1, |first, histograms| {
                for (nth, counts) in (first..).zip(histograms) {
                    let tiles = nth * per_thread..tiles.min((nth + 1) * per_thread);
                    counts.fill(0);
                    dispatch(CountDigitsOp {
                        row: self,
                        tiles,
                        prefix_mask: K::Ordered::from_u64(known),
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
            known = u64::MAX << shift;
        }
        Ok(kth)
    }

    /// The `k` best keys, of which `kth` is the last.
    pub(crate) fn cutoff(&self, k: usize, kth: ThresholdKey<K>) -> RowCutoff<K> {
        let wanted = k - kth.better_count as usize;
        let all = RowCutoff { rank: kth.rank, ties_begin: 0, ties_end: self.len as u32 };
        if wanted >= kth.tie_count as usize {
            return all;
        }
        match (
            dispatch(FindNthTieOp { row: self, rank: kth.rank, tie_number: wanted as u32 }),
            self.order.ties,
        ) {
            (Some(last), PreferredTies::First) => RowCutoff { ties_end: last + 1, ..all },
            (Some(last), PreferredTies::Last) => RowCutoff { ties_begin: last, ..all },
            (None, _) => all,
        }
    }
}

/// Counts by their digit at `shift` the allowed keys whose `known` bits are those of `prefix`.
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
        let mut room = [K::Ordered::ZERO; KEYS_PER_TILE];
        for tile in tiles {
            for (block, ranks) in
                (tile * KEYS_PER_TILE / KEYS_PER_BLOCK..).zip(row.load_tile_ranks(tile, &mut room))
            {
                let mut counted = row.allowed_mask(block);
                if prefix_mask != K::Ordered::ZERO {
                    counted &= bitmask_where(ranks, has_prefix);
                }
                if counted == u32::MAX {
                    ranks.iter().for_each(|&rank| counts[digit(rank)] += 1);
                    continue;
                }
                while counted != 0 {
                    counts[digit(ranks[counted.trailing_zeros() as usize])] += 1;
                    counted &= counted - 1;
                }
            }
        }
    }
}

/// Finds the index of the `nth` allowed key of a rank, counted from 1 and from the preferred end.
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
        let from_end = row.order.ties;
        let tiles = row.len.div_ceil(KEYS_PER_TILE);
        let mut room = [K::Ordered::ZERO; KEYS_PER_TILE];
        for tile in (0..tiles).map(|step| from_end.position_at_step(step, tiles)) {
            let blocks = row.load_tile_ranks(tile, &mut room);
            for within in (0..blocks.len()).map(|step| from_end.position_at_step(step, blocks.len())) {
                let block = tile * KEYS_PER_TILE / KEYS_PER_BLOCK + within;
                let mut ties = u64::from(
                    row.allowed_mask(block) & bitmask_where(&blocks[within], |other| other == rank),
                );
                if tie_number <= ties.count_ones() {
                    let bit = (0..tie_number).map(|_| from_end.pop_preferred_bit(&mut ties)).last()?;
                    return Some((block * KEYS_PER_BLOCK + bit) as u32);
                }
                tie_number -= ties.count_ones();
            }
        }
        None
    }
}

/// A bit for each rank that passes the test.
#[inline(always)]
fn bitmask_where<R: Copy>(ranks: &[R; KEYS_PER_BLOCK], test: impl Fn(R) -> bool) -> u32 {
    let mut bits = 0;
    for (bit, &rank) in ranks.iter().enumerate() {
        bits |= u32::from(test(rank)) << bit;
    }
    bits
}

/// The keys that a row keeps: the allowed ones above a rank, and those of that rank within a range of
/// indices.
#[derive(Clone, Copy)]
pub(crate) struct RowCutoff<K: Key> {
    rank: K::Ordered,
    ties_begin: u32,
    ties_end: u32,
}

impl<K: Key> RowCutoff<K> {
    /// No key.
    pub(crate) const REJECT_ALL: Self = Self { rank: K::Ordered::ONES, ties_begin: 0, ties_end: 0 };

    /// Whether it is [`REJECT_ALL`](Self::REJECT_ALL).
    pub(crate) const fn rejects_all(&self) -> bool {
        self.ties_end == 0
    }

    /// Replaces by zeros the `keys` that are not kept, whatever a mask says. The first has the index `first`.
    pub(crate) fn zero_rejected_keys(self, order: KeyPreference<K>, first: usize, keys: &mut [K]) {
        dispatch(ZeroRejectedKeysOp { cutoff: self, order, first, keys });
    }

    /// Writes 1 for each key of the row from index `first` on that is kept, and 0 for the others, whatever
    /// its mask says. A tile begins there.
    pub(crate) fn write_flags(self, row: ThresholdRow<'_, K>, first: usize, flags: &mut [u8]) {
        dispatch(WriteFlagsOp { cutoff: self, row, first, flags });
    }

    /// Whether the key with this index and rank is kept.
    #[inline(always)]
    fn keeps(self, index: u32, rank: K::Ordered) -> bool {
        let is_preferred = (index >= self.ties_begin) & (index < self.ties_end);
        (rank > self.rank) | (rank == self.rank) & is_preferred
    }
}

/// The work of [`RowCutoff::zero_rejected_keys`].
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

/// The work of [`RowCutoff::flag`].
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
        let mut room = [K::Ordered::ZERO; KEYS_PER_TILE];
        for (tile, flags) in (first / KEYS_PER_TILE..).zip(flags.chunks_mut(KEYS_PER_TILE)) {
            let ranks = row.load_tile_ranks(tile, &mut room).as_flattened();
            for (index, (flag, &rank)) in ((tile * KEYS_PER_TILE) as u32..).zip(flags.iter_mut().zip(ranks)) {
                *flag = cutoff.keeps(index, rank).into();
            }
        }
    }
}
