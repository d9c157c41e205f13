//! Loads a *tile* of keys from a segment into the registers of a warp or a block. A tile has `ITEMS` keys for
//! each of `STEP` threads, and consecutive threads hold consecutive keys.

use crate::arch::thread;
use crate::primitives::options::has_options;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;

impl<K: Key> Segment<'_, K> {
    /// Loads the keys at the indices `first`, `first + STEP`, …, and returns their ordered keys. An index
    /// past the end of the segment yields the worst possible key.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, and consecutive lanes must pass consecutive values of
    /// `first`. `first` must be less than `STEP`, because a full tile is loaded without bounds checks.
    #[inline(always)]
    pub unsafe fn load_ordered_tile<const ITEMS: usize, const STEP: u32>(
        &self,
        first: u32,
        key_order: KeyOrder<K>,
    ) -> [K::Ordered; ITEMS] {
        if has_options(self.params) {
            // The options apply to raw keys, so the conversion comes last. `load_with_options` takes a
            // closure that returns the index of each of lane 0's keys.
            let load = || self.load_tile::<ITEMS, STEP, _>(first, key_order, |keys| *keys);
            return key_order
                .ordered_array(&self.load_with_options(|item| first - thread::lane() + item * STEP, load));
        }
        self.load_tile::<ITEMS, STEP, _>(first, key_order, |keys| key_order.ordered_array(keys))
    }

    /// Loads the keys at the indices `first`, `first + STEP`, …, and returns `convert(&keys)`. `first` must
    /// be less than `STEP`. An index past the end of the segment yields the worst possible key.
    ///
    /// No load has a branch of its own, so all loads are in flight together.
    #[inline(always)]
    pub(crate) fn load_tile<const ITEMS: usize, const STEP: u32, T>(
        &self,
        first: u32,
        key_order: KeyOrder<K>,
        convert: impl Fn(&[K; ITEMS]) -> T,
    ) -> T {
        let mut keys = [K::ZERO; ITEMS];
        let start = self.range.element(first);
        let source = self.keys.slice(start, self.keys.len().wrapping_sub(start));
        if self.range.stride == 1 && self.range.len >= const { ITEMS as u32 * STEP } {
            // The tile is full, so no load needs a bounds check. Blocks of 256 threads or more keep the keys
            // in the L1 cache, because they reload the selected keys later. Warps and smaller blocks use
            // `load_once`, which does not keep them, and which takes 2% less time for 65,536 segments of 256
            // keys.
            for (item, key) in keys.iter_mut().enumerate() {
                let offset = u64::from(item as u32 * STEP);
                *key = if const { STEP < 256 } { source.load_once(offset) } else { source.load(offset) };
            }
            return convert(&keys);
        }
        let (remaining, worst) = (self.remaining_from(first), key_order.worst_key());
        let mut load = |element_step: u64| {
            for (item, key) in keys.iter_mut().enumerate() {
                // The load is skipped, and yields `worst`, unless `item * STEP` is below `remaining`.
                *key = source.load_once_if_below(
                    item as u64 * element_step,
                    item as u32 * STEP,
                    remaining,
                    worst,
                );
            }
        };
        if self.range.stride == 1 {
            // With a constant step, all loads use one base address and constant offsets.
            load(STEP.into());
        } else {
            load(self.range.stride.wrapping_mul(STEP.into()));
        }
        convert(&keys)
    }
}
