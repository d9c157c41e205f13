//! An [`ItemSource`] that chooses at run time between a block's candidates and all of its keys.

use super::{GlobalKeys, ItemSource};
use crate::primitives::ordered_key::Key;

/// The items from which a block still has to select: its candidates if it has them, and otherwise all keys in
/// its portion of the segment.
#[derive(Debug)]
pub struct CandidatesOrKeys<'s, 'p, K: Key, S, const THREADS: u32> {
    /// The block's candidates, or `None` if all of its keys must be read.
    pub candidates: Option<S>,
    /// The block's portion of the segment, which is read only if `candidates` is `None`.
    pub keys: &'s GlobalKeys<'p, K, THREADS>,
}

impl<K: Key, S, const THREADS: u32> ItemSource<K::Ordered> for CandidatesOrKeys<'_, '_, K, S, THREADS>
where
    S: ItemSource<K::Ordered>,
{
    #[inline(always)]
    fn for_each(&self, visit: impl FnMut(K::Ordered, u32)) {
        match &self.candidates {
            Some(candidates) => candidates.for_each(visit),
            None => self.keys.for_each(visit),
        }
    }

    #[inline(always)]
    fn for_each_matching(&self, test: impl Fn(K::Ordered, u32) -> bool, visit: impl FnMut(K::Ordered, u32)) {
        match &self.candidates {
            Some(candidates) => candidates.for_each_matching(test, visit),
            None => self.keys.for_each_matching(test, visit),
        }
    }
}
