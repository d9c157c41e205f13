//! The tokens and the units of each of 1,024 buckets, and the search for the bucket that holds a target.
//!
//! A thread has a bucket, so a warp has a *run* of 32. The sums of the runs follow the buckets. One warp can
//! then find a target in two steps: its run, and its bucket.

use super::target::{Bucket, Target};
use crate::apps::draw::tile::{Tile, for_marked, marks_of};
use crate::apps::draw::{THREADS, carve, group, own_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use crate::arch::{block, opaque};
use crate::primitives::strided;
use cluster_topk_abi::params::{Mass, Measure, SearchMemory, Sums};
use core::array::from_fn;

/// The buckets from this one on count as one. Most logits of a language model lie there, and additions to one
/// word would wait for each other. So each lane has its own.
pub(super) const TAIL: u32 = THREADS - WARP;

/// The tokens, and the three words of the units from the lowest on.
type Words = [u32; 4];

/// The bucket of the tail to which this thread adds.
#[inline(always)]
pub(super) fn own_tail() -> u32 {
    TAIL + own_index() % WARP
}

pub(super) struct Histogram {
    /// Each of the [`Words`], for all buckets and runs.
    words: Shared<u32>,
}

impl Histogram {
    /// That of the row.
    ///
    /// # Safety
    ///
    /// The launch provides [`SearchMemory`].
    #[inline(always)]
    pub(super) unsafe fn coarse() -> Self {
        Self::new(0)
    }

    /// That of a step within one bucket.
    ///
    /// # Safety
    ///
    /// As for [`coarse`](Self::coarse).
    #[inline(always)]
    pub(super) unsafe fn fine() -> Self {
        Self::new(1)
    }

    #[inline(always)]
    unsafe fn new(number: u32) -> Self {
        let offset = SearchMemory::HISTOGRAMS + number * SearchMemory::HISTOGRAM_BYTES;
        Self { words: carve(offset, SearchMemory::HISTOGRAM_BYTES / 4) }
    }

    #[inline(always)]
    const fn at(part: u32, bucket: u32) -> u32 {
        part * (THREADS + WARP) + bucket
    }

    #[inline(always)]
    fn load(&self, bucket: u32) -> Words {
        [0, 1, 2, 3].map(|part| self.words.load(Self::at(part, bucket)))
    }

    #[inline(always)]
    fn store(&self, bucket: u32, words: Words) {
        (0..).zip(&words).for_each(|(part, &word)| self.words.store(Self::at(part, bucket), word));
    }

    /// Adds the low half of `number` to a word. Returns what is left for the next: the high half, and the
    /// carry.
    #[inline(always)]
    fn add_low_half(&self, part: u32, bucket: u32, number: u64) -> u64 {
        number.wrapping_add(self.words.fetch_add(Self::at(part, bucket), number as u32).into()) >> 32
    }

    /// Empties this thread's bucket. A barrier is to follow.
    #[inline(always)]
    pub(super) fn clear(&self) {
        self.store(own_index(), [0; 4]);
    }

    #[inline(always)]
    pub(super) fn add_tokens(&self, bucket: u32, tokens: u32) {
        self.words.add(Self::at(0, bucket), tokens);
    }

    /// Adds a token. The branches spare the words with nothing to add, which matters if the lanes share a
    /// bucket.
    #[inline(always)]
    pub(super) fn add(&self, bucket: u32, units: u64) {
        self.add_tokens(bucket, 1);
        let mut left = units;
        for part in 1..4 {
            left = if left as u32 == 0 { left >> 32 } else { self.add_low_half(part, bucket, left) };
        }
    }

    /// Adds the units of a token to each of these buckets, word by word, so that no addition waits for the
    /// one before it.
    #[inline(always)]
    pub(super) fn add_units(&self, buckets: Tile<u32>, units: Tile<u64>) {
        // A weight has 24 bits, so its units have room for a carry.
        let middles: Tile<u64> = from_fn(|nth| self.add_low_half(1, buckets[nth], units[nth]));
        let carries: Tile<u64> = from_fn(|nth| self.add_low_half(2, buckets[nth], middles[nth]));
        for_marked(buckets, marks_of(carries, |carry| carry as u32), |bucket, _| {
            self.words.add(Self::at(3, bucket), 1)
        });
    }

    /// Makes the histogram of each block the sum of those of the group. Each [seat](group::seats) has a part
    /// of the buckets, which one block adds up, with a thread for each of them in each block. Unless the
    /// histogram `has_tokens`, it has only units.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn merge(&self, has_tokens: bool) {
        if !group::is_shared() {
            return;
        }
        group::sync();
        for seat in strided(group::rank(), group::seats(), group::width()) {
            let bits = THREADS.ilog2() - group::width_bits();
            let peer = own_index() >> bits;
            let bucket = (seat << bits) + own_index() % (1 << bits);
            let is_other = (peer != group::rank()) & (peer < group::width());
            let mut theirs = [0; 4];
            if is_other {
                let word = |part: u32| group::load_from(peer, self.words, Self::at(part, bucket));
                theirs = [if has_tokens { word(0) } else { 0 }, word(1), word(2), word(3)];
                let [tokens, low, middle, high] = theirs;
                self.add_tokens(bucket, tokens);
                let carry = self.add_low_half(1, bucket, low.into());
                let carry = self.add_low_half(2, bucket, u64::from(middle) + carry);
                self.words.add(Self::at(3, bucket), high.wrapping_add(carry as u32));
            }
            block::sync();
            for (part, (&sum, &old)) in (0..).zip(self.load(bucket).iter().zip(&theirs)) {
                if is_other & (sum != old) {
                    group::store_to(peer, self.words, Self::at(part, bucket), sum);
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
    pub(super) unsafe fn finish(&self, used: u32) {
        block::sync();
        let bucket = own_index();
        let run = if bucket < used { of_lanes(self.load(bucket)) } else { [0; 4] };
        if bucket.is_multiple_of(WARP) {
            self.store(THREADS + bucket / WARP, run);
        }
    }

    /// The sums of a bucket.
    #[inline(always)]
    pub(super) fn sums(&self, bucket: u32) -> Sums {
        sums_of(self.load(bucket))
    }

    /// The sums of all buckets.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, after [`finish`](Self::finish).
    #[inline(always)]
    pub(super) unsafe fn all(&self) -> Sums {
        block::sync();
        sums_of(of_lanes(self.load(THREADS + own_index() % WARP)))
    }

    /// Narrows each of the first `N` [targets](Target) to the bucket that holds it, or else to the [`TAIL`].
    /// Each has a warp.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, after [`finish`](Self::finish).
    #[inline(always)]
    pub(super) unsafe fn find<const N: usize>(&self, measure: Measure) -> [Bucket; N] {
        block::sync();
        let (number, lane) = (own_index() / WARP, own_index() % WARP);
        if number < N as u32 {
            let target = Target::new(number);
            let (mut first, mut before, mass) = (THREADS, target.before(), target.mass());
            // The runs, and then the buckets of one.
            let bucket = loop {
                let own = self.sums(first + lane);
                let holder;
                (holder, before) = holding_lane(own, before, measure, mass);
                let number = if first == THREADS { holder * WARP } else { first + holder };
                if (first != THREADS) | (number == TAIL) {
                    break Bucket { number, tokens: warp::shuffle(ALL, own.tokens, holder) };
                }
                first = opaque(number);
            };
            warp::sync(ALL);
            if lane == 0 {
                target.narrow(bucket, before);
            }
        }
        block::sync();
        from_fn(|number| Target::new(number as u32).bucket())
    }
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

/// The lane whose `own` sums hold the target, or else the last, and the sums before it. `outside` are those
/// before all lanes.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
unsafe fn holding_lane(own: Sums, outside: Sums, measure: Measure, target: Mass) -> (u32, Sums) {
    let mut through = own;
    for step in 0..WARP.ilog2() {
        let below = moved(through, |word| warp::shuffle_up(ALL, word, 1 << step));
        through = through.and(if own_index() % WARP >= 1 << step { below } else { Sums::default() });
    }
    let through = outside.and(through);
    let lane = warp::ballot(ALL, !through.by(measure).exceeds(target)).count_ones().min(WARP - 1);
    let before = moved(through, |word| warp::shuffle(ALL, word, lane.wrapping_sub(1) % WARP));
    (lane, if lane == 0 { outside } else { before })
}

/// The sums of another lane, from which `shuffle` fetches a word.
#[inline(always)]
fn moved(Sums { tokens, units: Mass(halves) }: Sums, shuffle: impl Fn(u32) -> u32) -> Sums {
    let wide = |half: u64| u64::from(shuffle((half >> 32) as u32)) << 32 | u64::from(shuffle(half as u32));
    Sums { tokens: shuffle(tokens), units: Mass(halves.map(wide)) }
}
