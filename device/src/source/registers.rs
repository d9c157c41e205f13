//! The keys that a thread holds in registers, and how they are loaded.

use crate::arch::thread;
use crate::primitives::options::has_options;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;

impl<K: Key> Segment<'_, K> {
    /// The ordered keys of keys `first`, `first + STEP`, …, and beyond the last key that of the worst key
    /// there can be.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together, each with the `first` behind that of the lane before.
    #[inline(always)]
    pub unsafe fn load_ordered_tile<const ITEMS: usize, const STEP: u32>(
        &self,
        first: u32,
        key_order: KeyOrder<K>,
    ) -> [K::Ordered; ITEMS] {
        if has_options(self.params) {
            let load = || self.load_tile::<ITEMS, STEP, _>(first, key_order, |keys| *keys);
            return key_order
                .ordered_array(&self.load_with_options(|item| first - thread::lane() + item * STEP, load));
        }
        self.load_tile::<ITEMS, STEP, _>(first, key_order, |keys| key_order.ordered_array(keys))
    }

    /// All keys are loaded before the first is used, without a branch for each, so that the loads are in
    /// flight together. Those of a whole tile stay in the L1 cache, from where the selected ones are
    /// loaded again, but for warps and small blocks: 65,536 segments of 256 keys take 2 % less time without
    /// that.
    #[inline(always)]
    pub(crate) fn load_tile<const ITEMS: usize, const STEP: u32, T>(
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
        let (left, worst) = (self.remaining_from(first), key_order.worst_key());
        let mut load = |step: u64| {
            for (item, key) in keys.iter_mut().enumerate() {
                *key = from.load_once_if_below(item as u64 * step, item as u32 * STEP, left, worst);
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
}
