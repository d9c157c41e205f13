use super::{GlobalKeys, ItemSource};
use crate::primitives::ordered_key::Key;

/// What is left of a block's part of a segment: its candidates, or all of its keys.
#[derive(Debug)]
pub struct CandidatesOrKeys<'s, 'p, K: Key, S, const THREADS: u32> {
    /// The candidates; `None` if all keys are left.
    pub candidates: Option<S>,
    /// The keys.
    pub keys: &'s GlobalKeys<'p, K, THREADS>,
}

impl<K: Key, S, const THREADS: u32> ItemSource<K::Ordered> for CandidatesOrKeys<'_, '_, K, S, THREADS>
where
    S: ItemSource<K::Ordered>,
{
    #[inline(always)]
    fn for_each(&self, each: impl FnMut(K::Ordered, u32)) {
        match &self.candidates {
            Some(candidates) => candidates.for_each(each),
            None => self.keys.for_each(each),
        }
    }

    #[inline(always)]
    fn for_each_matching(&self, test: impl Fn(K::Ordered, u32) -> bool, act: impl FnMut(K::Ordered, u32)) {
        match &self.candidates {
            Some(candidates) => candidates.for_each_matching(test, act),
            None => self.keys.for_each_matching(test, act),
        }
    }
}
