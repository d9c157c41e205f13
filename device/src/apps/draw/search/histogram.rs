//! The tokens and the units of each of 1,024 buckets, and the search for the bucket that holds a limit.
//!
//! A thread has a bucket, so a warp has a *run* of 32. The sums of the runs follow the buckets. One warp can
//! then find a limit in two steps: its run, and its bucket.

use super::target::{Bucket, Target};
use crate::apps::draw::tile::{Tile, for_marked, marks_of};
use crate::apps::draw::{THREADS, group};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use crate::arch::{block, opaque};
use crate::primitives::afresh;
use crate::primitives::region::Region;
use crate::primitives::strided;
use cluster_topk_abi::params::SearchMemory;
use cluster_topk_abi::sampling::{Limit, Mass, Sums};
use core::array::from_fn;

/// The buckets of the run from this one on count as one. Most logits of a language model lie there, and
/// additions to one word would wait for each other. So each lane has its own.
pub(super) const TAIL: u32 = REFUSED - WARP;

/// The last run has the units that min-p refuses, again in a bucket for each lane. No limit lies there.
const REFUSED: u32 = THREADS - WARP;

/// The tokens, and the three words of the units from the lowest on.
type Words = [u32; 4];

/// The bucket of the tail to which this thread adds.
#[inline(always)]
pub(super) fn own_tail() -> u32 {
    TAIL + afresh::thread_index() % WARP
}

/// The bucket to which this thread adds the units that min-p refuses.
#[inline(always)]
pub(super) fn own_refused() -> u32 {
    REFUSED + afresh::thread_index() % WARP
}

pub(super) struct Histogram {
    /// Each of the [`Words`], for all buckets and runs.
    words: Region<u32>,
}

impl Histogram {
    /// Both.
    ///
    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) unsafe fn both() -> [Self; 2] {
        const BYTES: u32 = SearchMemory::HISTOGRAM_BYTES;
        [0, BYTES].map(|offset| Self { words: Region::new(SearchMemory::HISTOGRAMS + offset, BYTES / 4) })
    }

    #[inline(always)]
    fn load(&self, bucket: u32) -> Words {
        let words = self.words.get();
        [0, 1, 2, 3].map(|part| words.load(at(part, bucket)))
    }

    #[inline(always)]
    fn store(&mut self, bucket: u32, new: Words) {
        let words = self.words.get_mut();
        (0..).zip(&new).for_each(|(part, &word)| words.store(at(part, bucket), word));
    }

    /// Empties this thread's bucket. A barrier is to follow.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.store(afresh::thread_index(), [0; 4]);
    }

    /// Adds a number of tokens to each of these buckets.
    #[inline(always)]
    pub(super) fn add_tokens<const N: usize>(&mut self, buckets: [u32; N], tokens: [u32; N]) {
        let words = self.words.get_mut();
        (0..N).for_each(|nth| words.add(at(0, buckets[nth]), tokens[nth]));
    }

    /// Adds the units of a token. The branches spare the words with nothing to add, which matters if the
    /// lanes share a bucket.
    #[inline(always)]
    pub(super) fn add_units(&mut self, bucket: u32, units: u64) {
        let (words, mut left) = (self.words.get_mut(), units);
        for part in 1..4 {
            left = if left as u32 == 0 { left >> 32 } else { add_low_half(words, part, bucket, left) };
        }
    }

    /// Adds the units of a token to each of these buckets, word by word, so that no addition waits for the
    /// one before it.
    #[inline(always)]
    pub(super) fn add_units_of_tile(&mut self, buckets: Tile<u32>, units: Tile<u64>) {
        let words = self.words.get_mut();
        // A weight has 24 bits, so its units have room for a carry.
        let middles: Tile<u64> = from_fn(|nth| add_low_half(words, 1, buckets[nth], units[nth]));
        let carries: Tile<u64> = from_fn(|nth| add_low_half(words, 2, buckets[nth], middles[nth]));
        if carries.iter().fold(0, |any, &carry| any | carry as u32) != 0 {
            let marks = marks_of(carries, |carry| opaque(carry as u32));
            for_marked(buckets, marks, |bucket, _| words.add(at(3, bucket), 1));
        }
    }

    /// Adds the units of so many tokens of the weight 1.
    #[inline(always)]
    pub(super) fn add_ones(&mut self, bucket: u32, count: u32) {
        self.add_words(bucket, [0, 0, count << 31, count >> 1]);
    }

    #[inline(always)]
    fn add_words(&mut self, bucket: u32, [tokens, low, middle, high]: Words) {
        let words = self.words.get_mut();
        words.add(at(0, bucket), tokens);
        let carry = add_low_half(words, 1, bucket, low.into());
        let carry = add_low_half(words, 2, bucket, u64::from(middle) + carry);
        words.add(at(3, bucket), high.wrapping_add(carry as u32));
    }

    /// Makes the histogram of each block the sum of those of the group. Each rank below the
    /// [padded width](group::padded_width) has a part of the buckets, which one block adds up, with a thread
    /// for each of them in each block. Unless the histogram `has_tokens`, it has only units.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn merge(&mut self, has_tokens: bool) {
        if !group::is_shared() {
            return;
        }
        group::sync();
        let words = self.words.get_mut();
        for rank in strided(group::rank(), group::padded_width(), group::width()) {
            let bits = THREADS.ilog2() - group::width_bits();
            let peer = afresh::thread_index() >> bits;
            let bucket = (rank << bits) + afresh::thread_index() % (1 << bits);
            let is_other = (peer != group::rank()) & (peer < group::width());
            let mut theirs = [0; 4];
            if is_other {
                let word = |part: u32| group::load_from(peer, words, at(part, bucket));
                theirs = [if has_tokens { word(0) } else { 0 }, word(1), word(2), word(3)];
                self.add_words(bucket, theirs);
            }
            block::sync();
            for (part, (&sum, &old)) in (0..).zip(self.load(bucket).iter().zip(&theirs)) {
                if is_other & (sum != old) {
                    group::store_to(peer, words, at(part, bucket), sum);
                }
            }
        }
        group::sync();
    }

    /// Adds up each run, once all tokens are there. They lie in the first `used` buckets, which are whole
    /// runs.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    pub(super) unsafe fn finish(&mut self, used: u32) {
        block::sync();
        let bucket = afresh::thread_index();
        let run = if bucket < used { of_lanes(self.load(bucket)) } else { [0; 4] };
        if bucket.is_multiple_of(WARP) {
            self.store(THREADS + bucket / WARP, run);
        }
    }

    /// The sums of a bucket.
    #[inline(always)]
    fn sums(&self, bucket: u32) -> Sums {
        sums_of(self.load(bucket))
    }

    /// The sums of all buckets, without the units that min-p refuses.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, after [`finish`](Self::finish).
    #[inline(always)]
    pub(super) unsafe fn admitted(&self) -> Sums {
        block::sync();
        let (words, run) = (self.words.get(), afresh::thread_index() % WARP);
        sums_of(of_lanes(
            [0, 1, 2, 3].map(|part| words.load_below(at(part, THREADS + run), run, REFUSED / WARP, 0)),
        ))
    }

    /// The units that min-p refuses. It follows [`admitted`](Self::admitted).
    #[inline(always)]
    pub(super) fn refused(&self) -> Mass {
        self.sums(THREADS + REFUSED / WARP).units
    }

    /// Narrows a target to the bucket that holds its limit, or else to the [`TAIL`].
    ///
    /// # Safety
    ///
    /// The whole block calls it together, after [`finish`](Self::finish).
    #[inline(always)]
    pub(super) unsafe fn narrow(&self, target: &mut Target) -> Bucket {
        block::sync();
        if afresh::thread_index() < WARP {
            let (bucket, before) = self.locate(target.limit(), target.before());
            warp::sync(ALL);
            if afresh::thread_index() == 0 {
                target.narrow(bucket, before);
            }
        }
        block::sync();
        target.bucket()
    }

    /// The bucket that holds a limit, or else the [`TAIL`], and the sums before it. `before` are those before
    /// all buckets.
    ///
    /// # Safety
    ///
    /// The whole warp calls it together, and a barrier has followed [`finish`](Self::finish).
    #[inline(always)]
    unsafe fn locate(&self, limit: Limit, mut before: Sums) -> (Bucket, Sums) {
        // The runs, and then the buckets of one. Hidden, so that the compiler makes no copy of the round.
        let mut first = opaque(THREADS);
        loop {
            let own = self.sums(first + afresh::thread_index() % WARP);
            let holder;
            (holder, before) = holding_lane(own, before, limit);
            let number = if first == THREADS { (holder * WARP).min(TAIL) } else { first + holder };
            if (first != THREADS) | (number == TAIL) {
                // No token has a weight above 1.
                let fewest = own.tokens.max((own.units.0[0] >> 31) as u32);
                return (Bucket { number, tokens: warp::shuffle(ALL, fewest, holder) }, before);
            }
            first = opaque(number);
        }
    }
}

/// The index of one of the [`Words`] of a bucket.
#[inline(always)]
const fn at(part: u32, bucket: u32) -> u32 {
    part * (THREADS + WARP) + bucket
}

/// Adds the low half of `number` to a word. Returns what is left for the next: the high half, and the carry.
#[inline(always)]
fn add_low_half(words: Shared<u32>, part: u32, bucket: u32, number: u64) -> u64 {
    number.wrapping_add(words.fetch_add(at(part, bucket), number as u32).into()) >> 32
}

#[inline(always)]
const fn sums_of([tokens, low, middle, high]: Words) -> Sums {
    Sums { tokens, units: Mass([(high as u64) << 32 | middle as u64, low as u64]) }
}

/// The sums of the lanes' words.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
unsafe fn of_lanes([tokens, low, middle, high]: Words) -> Words {
    let sum = |word: u32| warp::reduce_add(ALL, word);
    let wide_sum = |word: u32| (u64::from(sum(word >> 16)) << 16) + u64::from(sum(word & 0xffff));
    let low = wide_sum(low);
    let middle = wide_sum(middle) + (low >> 32);
    [sum(tokens), low as u32, middle as u32, sum(high).wrapping_add((middle >> 32) as u32)]
}

/// The lane whose `own` sums hold the limit, or else the last, and the sums before it. `outside` are those
/// before all lanes.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
unsafe fn holding_lane(own: Sums, outside: Sums, limit: Limit) -> (u32, Sums) {
    let mut through = own;
    for step in 0..WARP.ilog2() {
        let below = moved(through, |word| warp::shuffle_up(ALL, word, 1 << step));
        through =
            through.and(if afresh::thread_index() % WARP >= 1 << step { below } else { Sums::default() });
    }
    let through = outside.and(through);
    let lane = warp::ballot(ALL, !through.exceed(limit)).count_ones().min(WARP - 1);
    let before = moved(through, |word| warp::shuffle(ALL, word, lane.wrapping_sub(1) % WARP));
    (lane, if lane == 0 { outside } else { before })
}

/// The sums of another lane, from which `shuffle` fetches a word.
#[inline(always)]
fn moved(Sums { tokens, units: Mass(halves) }: Sums, shuffle: impl Fn(u32) -> u32) -> Sums {
    let wide = |half: u64| u64::from(shuffle((half >> 32) as u32)) << 32 | u64::from(shuffle(half as u32));
    Sums { tokens: shuffle(tokens), units: Mass(halves.map(wide)) }
}
