use super::{Keys, Source};
use crate::primitives::ordered_key::Key;

/// What is left of a block's part of a segment: its candidates, or all of its keys.
#[derive(Debug)]
pub struct Remaining<'s, 'p, K: Key, S, const THREADS: u32> {
    /// The candidates; `None` if all keys are left.
    pub candidates: Option<S>,
    /// The keys.
    pub keys: &'s Keys<'p, K, THREADS>,
}

impl<K: Key, S, const THREADS: u32> Source<K::Ordered> for Remaining<'_, '_, K, S, THREADS>
where
    S: Source<K::Ordered>,
{
    #[inline(always)]
    fn each(&self, each: impl FnMut(K::Ordered, u32)) {
        match &self.candidates {
            Some(candidates) => candidates.each(each),
            None => self.keys.each(each),
        }
    }

    #[inline(always)]
    fn each_that(&self, test: impl Fn(K::Ordered, u32) -> bool, act: impl FnMut(K::Ordered, u32)) {
        match &self.candidates {
            Some(candidates) => candidates.each_that(test, act),
            None => self.keys.each_that(test, act),
        }
    }
}
