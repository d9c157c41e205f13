//! The keys that a thread holds in registers: how they are loaded, and read again.

use super::Source;
use crate::arch::global::Global;
use crate::arch::opaque;
use crate::arch::thread::{self, WARP};
use crate::primitives::options::has_options;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::set::Set;
use cluster_topk_abi::policy::SegmentLines;

impl<K: Key> Segment<'_, K> {
    /// The ordered keys of keys `first`, `first + STEP`, …, and beyond the last key that of the worst key
    /// there can be.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together, each with the `first` behind that of the lane before.
    #[inline(always)]
    pub unsafe fn ordered_keys<const ITEMS: usize, const STEP: u32>(
        &self,
        first: u32,
        key_order: KeyOrder<K>,
    ) -> [K::Ordered; ITEMS] {
        if has_options(self.params) {
            let load = || self.load_tile::<ITEMS, STEP, _>(first, key_order, |keys| *keys);
            return key_order
                .ordered_each(&self.seen_lines(|item| first - thread::lane() + item * STEP, load));
        }
        self.load_tile::<ITEMS, STEP, _>(first, key_order, |keys| key_order.ordered_each(keys))
    }

    /// All keys are loaded before the first is used, without a branch for each, so that the loads are in
    /// flight together. Those of a whole tile stay in the L1 cache, from where the selected ones are
    /// loaded again, but for warps and small blocks: 65,536 segments of 256 keys take 2 % less time without
    /// that.
    #[inline(always)]
    fn load_tile<const ITEMS: usize, const STEP: u32, T>(
        &self,
        first: u32,
        key_order: KeyOrder<K>,
        then: impl Fn(&[K; ITEMS]) -> T,
    ) -> T {
        let mut keys = [K::ZERO; ITEMS];
        let start = self.range.element(first);
        let from = self.keys.slice(start, self.keys.len().wrapping_sub(start));
        if self.range.stride == 1 && self.range.len >= const { ITEMS as u32 * STEP } {
            // A whole tile.
            for (item, key) in keys.iter_mut().enumerate() {
                let at = u64::from(item as u32 * STEP);
                *key = if const { STEP < 256 } { from.load_once(at) } else { from.load(at) };
            }
            return then(&keys);
        }
        let (left, worst) = (self.left(first), key_order.worst());
        let mut load = |step: u64| {
            for (item, key) in keys.iter_mut().enumerate() {
                *key = from.load_once_below(item as u64 * step, item as u32 * STEP, left, worst);
            }
        };
        if self.range.stride == 1 {
            // One address and constant offsets, as above.
            load(STEP.into());
        } else {
            load(self.range.stride.wrapping_mul(STEP.into()));
        }
        then(&keys)
    }

    /// The ordered keys of a block's lines: item `i` of thread `t` is key `THREADS × i + t` of the lines.
    /// Beyond the last key it is the worst key there can be.
    #[inline(always)]
    pub fn ordered_keys_of_lines<const ITEMS: usize, const THREADS: u32>(
        &self,
        lines: SegmentLines,
        key_order: KeyOrder<K>,
    ) -> [K::Ordered; ITEMS] {
        key_order.ordered_each(&self.load_lines::<ITEMS, THREADS>(lines, key_order))
    }

    #[inline(always)]
    fn load_lines<const ITEMS: usize, const THREADS: u32>(
        &self,
        lines: SegmentLines,
        key_order: KeyOrder<K>,
    ) -> [K; ITEMS] {
        match (lines.round, self.range.stride, lines.blocks) {
            (0, ..) => {}
            (_, 1, 8) => return self.load_shuffled::<ITEMS, THREADS, 8>(lines, key_order),
            (_, 1, 4) => return self.load_shuffled::<ITEMS, THREADS, 4>(lines, key_order),
            (_, 1, 2) => return self.load_shuffled::<ITEMS, THREADS, 2>(lines, key_order),
            (_, 1, 1) => return self.load_shuffled::<ITEMS, THREADS, 1>(lines, key_order),
            _ => {}
        }
        let (left, worst) = (lines.keys.saturating_sub(thread::index()), key_order.worst());
        let first_of = |item: usize| item as u32 * THREADS;
        // The remainder lets the compiler separate what follows from the item and from the thread.
        let own = if lines.is_rotated { thread::index() % THREADS } else { thread::index() };
        let index = |item| lines.index(first_of(item) + own);
        let address = |item| self.keys.slice(self.range.element(index(item)), u64::MAX);
        let tested = |item| address(item).load_once_below(0, first_of(item), left, worst);
        // Of each thread at most the last key is missing.
        if lines.is_rotated && lines.keys >= first_of(ITEMS - 1) && self.range.stride == 1 {
            core::array::from_fn(
                |item| if item + 1 < ITEMS { address(item).load_once(0) } else { tested(item) },
            )
        } else {
            core::array::from_fn(tested)
        }
    }

    /// [`load_lines`](Self::load_lines) of contiguous keys that are shuffled among `BLOCKS` blocks: one
    /// address for each turn, and constant offsets.
    #[inline(always)]
    fn load_shuffled<const ITEMS: usize, const THREADS: u32, const BLOCKS: u32>(
        &self,
        lines: SegmentLines,
        key_order: KeyOrder<K>,
    ) -> [K; ITEMS] {
        const { assert!(ITEMS <= 64) };
        let (left, worst) = (lines.keys.saturating_sub(thread::index()), key_order.worst());
        // In bytes, and with an opaque high word: then an address takes two instructions.
        let first = (thread::index() - thread::lane()) * BLOCKS + lines.rank * WARP + thread::lane();
        let first = u64::from(opaque(0)) << 32 | u64::from(first * K::BYTES);
        let of_first_block = SegmentLines { blocks: BLOCKS, rank: 0, ..lines };
        let start = self.params.keys_in.wrapping_add(self.range.first.wrapping_mul(K::BYTES.into()));
        // SAFETY: only keys of the segment are loaded.
        let of_turn = |turn| unsafe {
            Global::<K>::new(start.wrapping_add(first ^ u64::from(turn as u32 * WARP * K::BYTES)), u64::MAX)
        };
        let of_turns: [_; 8] = core::array::from_fn(of_turn);
        let from = |item: u32| of_turns[of_first_block.turn(item) as usize];
        let mut keys = [worst; ITEMS];
        // Items that every thread has need no test. They are looked for eight at a time, and the last one is
        // tested in any case.
        macro_rules! load {
            ($([$first:literal $($item:literal)*])*) => {
                if lines.keys >= (ITEMS as u32 - 1) * THREADS {
                    load!(@whole $($first $($item)*)*);
                    return keys;
                }
                $(
                if lines.keys >= u32::min($first + 8, ITEMS as u32 - 1) * THREADS {
                    load!(@whole $first $($item)*);
                } else if $first < ITEMS as u32 {
                    for item in $first..u32::min($first + 8, ITEMS as u32) {
                        keys[item as usize] = from(item).load_once_below((item * THREADS * BLOCKS).into(), item * THREADS, left, worst);
                    }
                }
            )*
};
            (@whole $($item:literal)*) => {$(
                if let Some(key) = keys.get_mut($item) {
                    *key = if $item + 1 < ITEMS {
                        from($item).load_once_at::<$item, THREADS, BLOCKS>()
                    } else {
                        from($item).load_once_below(($item * THREADS * BLOCKS).into(), $item * THREADS, left, worst)
                    };
                }
            )*};
        }
        load! {
            [0 1 2 3 4 5 6 7] [8 9 10 11 12 13 14 15] [16 17 18 19 20 21 22 23] [24 25 26 27 28 29 30 31]
            [32 33 34 35 36 37 38 39] [40 41 42 43 44 45 46 47] [48 49 50 51 52 53 54 55] [56 57 58 59 60 61 62 63]
        }
        keys
    }
}

/// The keys of a block's lines, read from global memory by `THREADS` threads.
#[derive(Debug)]
pub struct Lines<'s, 'p, K: Key, const THREADS: u32> {
    /// The segment.
    pub segment: &'s Segment<'p, K>,
    /// The lines.
    pub lines: SegmentLines,
    /// Worse keys may be left out.
    pub greatest: K::Ordered,
}

impl<K: Key, const THREADS: u32> Source<K::Ordered> for Lines<'_, '_, K, THREADS> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(K::Ordered, u32)) {
        const BATCH: usize = 8;
        let (segment, key_order) = (self.segment, KeyOrder::of(self.segment.params));
        for batch in 0..self.lines.keys.div_ceil(BATCH as u32 * THREADS) {
            // In this form the compiler sees which bits of a key's number follow from the batch and from the
            // thread.
            let key = |nth: u32| (batch * BATCH as u32 + nth) * THREADS + thread::index() % THREADS;
            let (index, left) = (|nth| self.lines.index(key(nth)), self.lines.keys.saturating_sub(key(0)));
            // Without a branch all loads are in flight together.
            let keys: [K; BATCH] = core::array::from_fn(|nth| {
                segment.keys.load_once_below(
                    segment.range.element(index(nth as u32)),
                    nth as u32 * THREADS,
                    left,
                    key_order.worst(),
                )
            });
            let keys = key_order.ordered_each(&keys);
            Set::matching(&keys, |ordered| ordered <= self.greatest).each_while(|nth| {
                (nth * THREADS < left)
                    .then(|| each(segment.ordered(index(nth), key_order), index(nth)))
                    .is_some()
            });
        }
    }
}
