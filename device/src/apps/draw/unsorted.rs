//! Draws from a whole row without sorting it, behind a selection of its best token. Top-k, top-p and the draw are
//! [a selection each](DrawRule::draw_unsorted), by count or by units:
//!
//! 1. One histogram of the row serves all three. It adds up the tokens and the units of each [bucket](DrawRule::bucket).
//! 2. A pass finds the first and the last [place](DrawRule::place) in the bucket that holds the target. If these are the same, that is the token.
//! 3. Otherwise a histogram of the places between them gives a narrower bucket for step 2. These passes read only the tiles that have any.
//!
//! If logits change while the kernel runs, the token is wrong, but each round still narrows the places.

use super::vocabulary::{Logits, Tiles};
use super::{NO_TOKEN, Row, least, prefix_sums};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, opaque, thread};
use cluster_topk_abi::logits::is_possible;
use cluster_topk_abi::params::{DrawParams, DrawRule, Mass, Measure, Sums};

const BUCKETS: u32 = DrawRule::BUCKETS;

/// # Safety
///
/// Launched as [the module](super) says, with a thread for each bucket and [`DrawParams::SHARED_BYTES`]; `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &DrawParams) {
    let row = Row::<K>::of(params);
    let (rule, logits) = (row.rule, Logits::<K>::of(params));
    if row.k <= 1 {
        if thread::index() == 0 {
            row.write(if row.k == 0 {
                (NO_TOKEN, f32::NEG_INFINITY)
            } else {
                (row.words(params.candidates).load(0), 0.0)
            });
        }
        return;
    }
    let [coarse, fine] = [0, 1].map(|number| Histogram::new(params, number));
    coarse.clear();
    if thread::index() < 4 {
        coarse.found.store(thread::index(), 0);
    }
    block::sync();
    logits.visit(Tiles::MAX, |logit, _| coarse.add(rule.bucket(logit), rule.admitted_units(logit)));
    let [.., all] = coarse.sums();

    let drawn = rule.draw_unsorted((row.k, all), row.random, |measure, target| {
        let (bucket, mut before) = coarse.find(Sums::default(), measure, target);
        let (mut tiles, mut places) = (Tiles::MAX, 0..=u64::MAX);
        loop {
            let (mut first, mut last) = (u64::MAX, 0);
            tiles = logits.visit(tiles, |logit, token| {
                if rule.bucket(logit) != bucket {
                    return false;
                }
                // Few logits come here. The compiler must not do this for all to save the branch.
                let place = DrawRule::place(logit, opaque(token));
                let is_within = is_possible(logit) && places.contains(&place);
                if is_within {
                    (first, last) = (first.min(place), last.max(place));
                }
                is_within
            });
            fine.clear();
            let (first, last) = (least(params, 2, first), !least(params, 3, !last));
            if first >= last {
                // Without any place the token is −1.
                return (first, before.units);
            }
            let shift = ((last - first).ilog2() + 1).saturating_sub(BUCKETS.ilog2());
            logits.visit(tiles, |logit, token| {
                if rule.bucket(logit) != bucket {
                    return false;
                }
                let offset = DrawRule::place(logit, opaque(token)).wrapping_sub(first);
                offset <= last - first && fine.add((offset >> shift) as u32, rule.admitted_units(logit))
            });
            let digit;
            (digit, before) = fine.find(before, measure, target);
            let first = first.wrapping_add(u64::from(digit) << shift);
            places = first..=first.wrapping_add((1 << shift) - 1);
        }
    });
    if thread::index() == 0 {
        row.write(drawn);
    }
}

/// The tokens and the units of each bucket.
struct Histogram<'p> {
    params: &'p DrawParams,
    /// The tokens, and the three words of the units from the lowest on.
    words: Shared<u32>,
    /// The bucket that was found last in either histogram, and the sums before it.
    found: Shared<u64>,
}

impl<'p> Histogram<'p> {
    /// # Safety
    ///
    /// The launch provides the shared memory, and `number` is 0 or 1.
    #[inline(always)]
    unsafe fn new(params: &'p DrawParams, number: u32) -> Self {
        let words = Shared::carve(DrawParams::REDUCTION_BYTES + 16 * BUCKETS * number, 4 * BUCKETS);
        let found = Shared::carve(DrawParams::REDUCTION_BYTES + 32 * BUCKETS, 4);
        Self { params, words, found }
    }

    /// Empties this thread's bucket. A barrier is to follow.
    #[inline(always)]
    fn clear(&self) {
        (0..4).for_each(|part| self.words.store(part * BUCKETS + thread::index(), 0));
    }

    /// Adds a token if it has any units, and says whether it has.
    #[inline(always)]
    fn add(&self, bucket: u32, units: u64) -> bool {
        if units > 0 {
            self.words.add(bucket, 1);
            let overflows =
                |part: u32, word: u32| self.words.fetch_add(part * BUCKETS + bucket, word) > !word;
            let middle = ((units >> 32) as u32).wrapping_add(overflows(1, units as u32).into());
            if middle > 0 && overflows(2, middle) {
                self.words.add(3 * BUCKETS + bucket, 1);
            }
        }
        units > 0
    }

    /// The sums before this thread's bucket, its own, and those of all.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    unsafe fn sums(&self) -> [Sums; 3] {
        block::sync();
        let [tokens, low, middle, high] =
            [0, 1, 2, 3].map(|part| u64::from(self.words.load(part * BUCKETS + thread::index())));
        let own = [tokens, high << 32 | middle, low];
        let [before, all] = prefix_sums(self.params, 0, own);
        [before, own, all].map(sums_of)
    }

    /// The bucket that holds the target, and the sums before it. `outside` are those before all buckets.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    unsafe fn find(&self, outside: Sums, measure: Measure, target: Mass) -> (u32, Sums) {
        let [before, own, _] = self.sums();
        let before = outside.and(before);
        if before.and(own).by(measure).exceeds(target) && !before.by(measure).exceeds(target) {
            let Sums { tokens, units: Mass([high, low]) } = before;
            (0..)
                .zip(&[thread::index().into(), tokens.into(), high, low])
                .for_each(|(at, &word)| self.found.store(at, word));
        }
        block::sync();
        (self.found.load(0) as u32, sums_of([1, 2, 3].map(|at| self.found.load(at))))
    }
}

#[inline(always)]
const fn sums_of([tokens, high, low]: [u64; 3]) -> Sums {
    Sums { tokens: tokens as u32, units: Mass([high, low]) }
}
