//! Step 2 of a [search](super): from the row to a list.

use super::Search;
use super::histogram::{Histogram, TAIL};
use super::list::Lists;
use super::span::Span;
use crate::apps::draw::group;
use crate::apps::draw::vocabulary::Tiles;
use crate::arch::{Scalar, block};
use cluster_topk_abi::logits::is_possible;
use cluster_topk_abi::params::{DrawRule, Measure};

impl<K: Scalar> Search<'_, '_, K> {
    /// Finds the buckets of `N` targets, and puts the tokens among which the first lies in the list 0.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, after the targets have been aimed.
    #[inline(always)]
    pub(super) unsafe fn list_bucket<const N: usize>(&mut self, measure: Measure) {
        let buckets = Histogram::coarse().find::<N>(measure).map(|bucket| bucket.number);
        let is_gathered = self.gather(buckets);
        self.has_gathered = true;
        if !is_gathered {
            self.gather_a_part(buckets[0], measure);
        } else if N > 1 {
            self.ahead = Some((buckets[N - 1] != buckets[0]).into());
        }
    }

    /// Calls `each` with this thread's places in `bucket` that are `within`. Returns those of `tiles` that
    /// have any.
    #[inline(always)]
    fn visit_row(&self, tiles: Tiles, (bucket, within): (u32, Span), mut each: impl FnMut(u64)) -> Tiles {
        let is_in_bucket = |logit: f32| is_possible(logit) & (self.bucket(logit) == bucket);
        self.logits.visit(tiles, is_in_bucket, |logit, token| {
            let place = DrawRule::place(logit, token);
            if within.contains(place) {
                each(place);
            }
            within.contains(place)
        })
    }

    /// Fills a list for each of one or two `buckets`, in one pass. It fails if one has no room, or is the
    /// [`TAIL`].
    ///
    /// # Safety
    ///
    /// The whole group calls it together. A barrier has followed the last use of the lists.
    #[inline(always)]
    unsafe fn gather<const N: usize>(&self, buckets: [u32; N]) -> bool {
        let (one, other) = (buckets[0], buckets[N - 1]);
        if one.max(other) == TAIL {
            return false;
        }
        let lists = Lists::new();
        if self.has_gathered {
            lists.clear();
            group::sync();
        }
        let push = lists.pusher();
        let marks = |tile| self.buckets.marks(tile, [one, other]);
        self.logits.stream(self.tiles, marks, |logit, token| {
            let number = N > 1 && self.bucket(logit) != one;
            push(number.into(), DrawRule::place(logit, token))
        });
        lists.join::<N>()
    }

    /// The slow way, for any bucket: narrows it until the places that are left have room in the list 0.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    unsafe fn gather_a_part(&self, bucket: u32, measure: Measure) {
        let mut tiles = self.tiles;
        let mut within = Span::ALL;
        loop {
            // The join before this has read the lengths.
            block::sync();
            Lists::new().clear();
            group::sync();
            let mut span = Span::EMPTY;
            let mut has_room = true;
            tiles = self.visit_row(tiles, (bucket, within), |place| {
                span.include(place);
                has_room = has_room && Lists::new().pusher()(0, place);
            });
            if Lists::new().join::<1>() {
                return;
            }
            Histogram::fine().clear();
            span = span.of_block().of_group();
            self.visit_row(tiles, (bucket, span), |place| self.add_to_part(span, place));
            Histogram::fine().merge(true);
            within = Self::narrowed(span, span, measure).0;
        }
    }
}
