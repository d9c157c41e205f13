//! Sorting more items than shared memory holds: an LSD radix sort in global memory, 8 bits a pass.
//!
//! Each warp has a contiguous run of the records. It counts the digits of its run; one scan over digits and
//! warps turns the counts into places; then the warp moves its records there in their order, 32 at a time,
//! where ballots tell each lane how many lanes below it have the same digit. Warps do not wait for each other
//! while they count or move records, so a pass takes four barriers for any number of them. It is stable.

use super::items::Items;
use super::ordered_key::OrderedKey;
use super::{block_sum_before, strided, warps};
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{block, warp};
use cluster_topk_abi::policy::{OrderMemory, OrderPolicy, Workspace};

/// Digits of a pass.
const DIGITS: u32 = OrderPolicy::DIGITS;
/// Bits of a digit.
const BITS: u32 = DIGITS.ilog2();
/// Records that a lane loads at once.
const BATCH: usize = 4;

/// An array of records in global memory, an ordered key and an index each.
#[derive(Clone, Copy, Debug)]
pub struct Records<W> {
    /// An ordered key of 32 bits above its index, or one of 64 bits.
    words: Global<u64>,
    /// The indices of 64-bit ordered keys.
    indices: Global<u32>,
    of: core::marker::PhantomData<W>,
}

/// A record as it lies in memory.
#[derive(Clone, Copy)]
struct Record {
    word: u64,
    index: u32,
}

impl<W: OrderedKey> Records<W> {
    /// Half `half` of the row at `address` of a [`Workspace`] with room for `items` records.
    ///
    /// # Safety
    ///
    /// The half lies in memory of this GPU that nobody else uses while the kernel runs, and `address` is a
    /// multiple of 16.
    #[inline(always)]
    pub unsafe fn half(address: u64, items: u32, half: u32) -> Self {
        let address =
            address.wrapping_add(u64::from(half).wrapping_mul(Workspace::half_bytes(W::BYTES, items)));
        let words = Global::new(address, items.into());
        let apart = address.wrapping_add(8 * u64::from(items));
        // SAFETY: unused if ordered keys have 32 bits.
        let indices = unsafe { Global::new(apart, items.into()) };
        Self { words, indices, of: core::marker::PhantomData }
    }

    /// The `count` records from `start` on, all of which there are.
    #[inline(always)]
    #[must_use]
    pub fn slice(self, start: u32, count: u32) -> Self {
        let words = self.words.slice(start.into(), count.into());
        let indices = self.indices.slice(start.into(), count.into());
        Self { words, indices, ..self }
    }

    /// Sets record `at`. Any thread.
    #[inline(always)]
    pub fn set(self, at: u32, ordered: W, index: u32) {
        let word = if W::BYTES == 4 { ordered.widen() << 32 | u64::from(index) } else { ordered.widen() };
        self.store(at, Record { word, index });
    }

    /// The ordered key and the index of record `at`. Any thread.
    #[inline(always)]
    pub fn get(self, at: u32) -> (W, u32) {
        let record = self.load(at);
        (Self::ordered_of(record), record.index)
    }

    /// Copies the first `count` records, each to the same position: the part of this thread of `threads`.
    /// Returns the limits between which their ordered keys lie.
    #[inline(always)]
    pub fn copy_to(self, to: Items<W, u32>, count: u32, threads: u32) -> (W, W) {
        let (mut next, mut least, mut greatest) = (thread::index(), W::WORST, W::BEST);
        while next < count {
            // Beyond the end the last record is loaded again: without a branch all loads are in flight
            // together.
            let mut held = [(W::WORST, 0); 8];
            for (nth, record) in held.iter_mut().enumerate() {
                *record = self.get((next + nth as u32 * threads).min(count - 1));
            }
            for (ordered, index) in &held {
                if next < count {
                    to.set(next, *ordered, *index);
                }
                (least, greatest) = (least.min(*ordered), greatest.max(*ordered));
                next += threads;
            }
        }
        (least, greatest)
    }

    #[inline(always)]
    fn ordered_of(record: Record) -> W {
        W::truncate(if W::BYTES == 4 { record.word >> 32 } else { record.word })
    }

    #[inline(always)]
    fn load(self, at: u32) -> Record {
        let word = self.words.load(at.into());
        let index = if W::BYTES == 4 { word as u32 } else { self.indices.load(at.into()) };
        Record { word, index }
    }

    #[inline(always)]
    fn store(self, at: u32, record: Record) {
        self.words.store(at.into(), record.word);
        if W::BYTES != 4 {
            self.indices.store(at.into(), record.index);
        }
    }
}

/// The shared memory of a sort.
#[derive(Clone, Copy, Debug)]
pub struct Scratch {
    /// One word per warp.
    pub sums: Shared<u32>,
    /// One word: the last pass that is skipped, since all records have the same digit.
    pub skipped: Shared<u32>,
    /// A word for each digit of each warp.
    pub counters: Shared<u32>,
}

impl Scratch {
    /// Scratch for a block of `threads` threads, in the memory that `memory` describes, `start` bytes into
    /// shared memory.
    ///
    /// # Safety
    ///
    /// The launch provides the bytes, and nobody else uses them while a sort does.
    #[inline(always)]
    pub unsafe fn of(threads: u32, memory: &OrderMemory, start: u32) -> Self {
        // SAFETY: the parts lie apart.
        let sums = unsafe { Shared::carve(start + memory.scratch, warps(threads)) };
        let skipped = Shared::carve(start + memory.skipped, 1);
        let counters = Shared::carve(start + memory.counters, warps(threads) * DIGITS);
        Self { sums, skipped, counters }
    }
}

/// What the records are sorted by.
#[derive(Clone, Copy, Debug)]
pub struct Range<W> {
    /// The least ordered key of all.
    pub least: W,
    /// The greatest ordered key of all.
    pub greatest: W,
    /// The greatest index there may be, if records with equal keys are sorted by index; 0 if these may be in
    /// any order.
    pub last_index: u32,
}

impl<W: OrderedKey> Range<W> {
    /// The number of passes over indices, and that over ordered keys.
    #[inline(always)]
    fn passes(self) -> (u32, u32) {
        let digits = |bits: u32| bits.div_ceil(BITS);
        (digits(self.last_index.bit_length()), digits(self.greatest.minus(self.least).bit_length()))
    }

    /// The digit of a record in a pass, of which `of_indices` are over indices.
    #[inline(always)]
    fn digit(self, record: Record, pass: u32, of_indices: u32) -> u32 {
        let digit = if pass < of_indices {
            record.index.wrapping_shr(BITS * pass)
        } else {
            Records::<W>::ordered_of(record).minus(self.least).shr(BITS * (pass - of_indices)).low()
        };
        digit & (DIGITS - 1)
    }
}

/// Sorts `count` records, at most 2^31 − 1, that lie in the first of `halves`, and returns the half that
/// holds them afterwards, which all threads may read. Passes move them between the two.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together with the same arguments; nobody else uses the halves
/// and the scratch, and a barrier has followed the last write.
#[inline(always)]
pub unsafe fn radix_sort<W: OrderedKey, const THREADS: u32>(
    halves: (Records<W>, Records<W>),
    scratch: Scratch,
    count: u32,
    range: Range<W>,
) -> Records<W> {
    let (mut from, mut to) = halves;
    let (of_indices, of_keys) = range.passes();
    let run = Run::of::<THREADS>(count);
    let counters = scratch.counters.slice(thread::warp_index() * DIGITS, DIGITS);
    if thread::index() == 0 {
        scratch.skipped.store(0, u32::MAX);
    }
    let mut pass = 0;
    while pass < of_indices + of_keys {
        for own in strided(thread::lane(), DIGITS, WARP) {
            counters.store(own, 0);
        }
        warp::sync(warp::ALL);
        let digit = |record: Record| range.digit(record, pass, of_indices);
        run.each_batch(from, |record, is_valid| {
            if is_valid {
                counters.add(digit(record), 1);
            }
        });
        block::sync();
        // SAFETY: the counts are complete.
        let is_idle = unsafe { places::<THREADS>(scratch, count, pass) };
        if !is_idle {
            run.each_batch(from, |record, is_valid| {
                let own = digit(record);
                // SAFETY: the run is the warp's, so that all lanes are here.
                let peers = unsafe { lanes_with(own, is_valid) };
                let first = peers.trailing_zeros();
                let mut place = 0;
                if is_valid && thread::lane() == first {
                    place = counters.load(own);
                    counters.store(own, place + peers.count_ones());
                }
                // SAFETY: a lane without a record reads its own value.
                let place =
                    unsafe { warp::shuffle(warp::ALL, place, if is_valid { first } else { thread::lane() }) };
                if is_valid {
                    to.store(place + (peers & warp::lanes_below()).count_ones(), record);
                }
                // Another lane may be the next to move this counter.
                warp::sync(warp::ALL);
            });
            // SAFETY: all threads have read the same word.
            unsafe { block::sync() };
            (from, to) = (to, from);
        }
        pass += 1;
    }
    from
}

/// Turns the counts of every warp and digit into the places of their first records: after all smaller digits,
/// and after the same digit of the warps before. Returns whether the pass is to be skipped, since all records
/// have the same digit.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together; a barrier has followed the last count.
#[inline(always)]
unsafe fn places<const THREADS: u32>(scratch: Scratch, count: u32, pass: u32) -> bool {
    let per_thread = const { DIGITS.div_ceil(THREADS) };
    let first = thread::index() * per_thread;
    let mut sum = 0u32;
    if first < DIGITS {
        for digit in first..first + per_thread {
            let mut of_digit = 0u32;
            for warp in 0..warps(THREADS) {
                of_digit = of_digit.wrapping_add(scratch.counters.load(warp * DIGITS + digit));
            }
            if of_digit == count {
                scratch.skipped.store(0, pass);
            }
            sum = sum.wrapping_add(of_digit);
        }
    }
    // SAFETY: the caller's promise, and the branch above has ended.
    let mut place = unsafe { block_sum_before(THREADS, scratch.sums, sum) };
    if first < DIGITS {
        for digit in first..first + per_thread {
            for warp in 0..warps(THREADS) {
                let counter = warp * DIGITS + digit;
                let of_warp = scratch.counters.load(counter);
                scratch.counters.store(counter, place);
                place = place.wrapping_add(of_warp);
            }
        }
    }
    block::sync();
    scratch.skipped.load(0) == pass
}

/// The lanes with a record that have this lane's digit.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
unsafe fn lanes_with(digit: u32, is_valid: bool) -> u32 {
    let mut lanes = warp::ballot(warp::ALL, is_valid);
    for bit in 0..BITS {
        let is_set = digit.wrapping_shr(bit) & 1 != 0;
        // SAFETY: the trip count is a constant.
        let set = unsafe { warp::ballot(warp::ALL, is_valid && is_set) };
        lanes &= if is_set { set } else { !set };
    }
    lanes
}

/// The records of a warp, `from..to`.
#[derive(Clone, Copy)]
struct Run {
    from: u32,
    to: u32,
}

impl Run {
    /// This warp's part of `count` records: a multiple of 32, but for the last.
    #[inline(always)]
    fn of<const THREADS: u32>(count: u32) -> Self {
        let per_warp = count.div_ceil(const { warps(THREADS) }).next_multiple_of(WARP);
        let from = thread::warp_index().wrapping_mul(per_warp).min(count);
        Self { from, to: from.wrapping_add(per_warp).min(count) }
    }

    /// Calls `each` with every record in order, one a lane, by all lanes together, and with whether the lane
    /// has one.
    #[inline(always)]
    fn each_batch<W: OrderedKey>(self, records: Records<W>, mut each: impl FnMut(Record, bool)) {
        let mut at = self.from.wrapping_add(thread::lane());
        let mut left = self.to - self.from;
        while left > 0 {
            // Beyond the end the last record is loaded again, and not valid.
            let mut held = [Record { word: 0, index: 0 }; BATCH];
            for (row, record) in held.iter_mut().enumerate() {
                *record = records.load(at.wrapping_add(row as u32 * WARP).min(self.to - 1));
            }
            for (row, record) in held.iter().enumerate() {
                each(*record, thread::lane() + (row as u32 * WARP) < left);
            }
            at = at.wrapping_add(const { BATCH as u32 * WARP });
            left = left.saturating_sub(const { BATCH as u32 * WARP });
        }
    }
}
