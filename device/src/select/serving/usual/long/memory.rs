//! The shared memory of the path for long rows.
//!
//! The slots begin with the candidates, and end with the rings. Four histograms of [`BUCKETS`] counts
//! take the place of the one of the other paths.
//!
//! # Safety
//!
//! The functions are for a block on that path. A barrier lies between a store and the loads of other threads.

use super::super::buckets;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, opaque, warp};
use crate::primitives::warp_inclusive_sum;
use crate::select::serving::{Memory, lane, thread_index};
use cluster_topk_abi::params::UsualRows;
use core::hint::select_unpredictable;

pub(super) const BUCKETS: u32 = 256;
const _: () = assert!(4 * BUCKETS <= UsualRows::BUCKETS);

pub(super) type Buckets = buckets::Buckets<BUCKETS>;

/// The histograms: of the block's candidates, of its sample, of the candidates of its cluster, and of those
/// of the blocks of a lower rank.
pub(super) const OF_BLOCK: u32 = 0;
pub(super) const OF_SAMPLE: u32 = 1;
pub(super) const OF_CLUSTER: u32 = 2;
pub(super) const AHEAD: u32 = 3;

/// A vector that is cleared with the counters behind it, and that nobody on this path reads.
const UNREAD: u32 = Memory::COUNTERS - 16;

/// # Safety
///
/// See the module.
#[inline(always)]
pub(super) unsafe fn histogram(nth: u32) -> Shared<u32> {
    Shared::carve(Memory::HISTOGRAM + 4 * BUCKETS * nth, BUCKETS)
}

/// # Safety
///
/// See the module.
#[inline(always)]
pub(super) unsafe fn counters() -> Shared<u32> {
    Shared::carve(Memory::COUNTERS, 4)
}

/// Counts a candidate in a bucket of the block's histogram if it `is_there`, and otherwise in a word that
/// nobody reads. To count under a condition would take a branch.
///
/// # Safety
///
/// See the module.
#[inline(always)]
pub(super) unsafe fn count(bucket: u32, is_there: bool) {
    let unread = const { ((UNREAD / 4) as i32 - (Memory::HISTOGRAM / 4) as i32) as u32 };
    histogram(OF_BLOCK).add(select_unpredictable(is_there, bucket, unread), 1);
}

/// Adds what all lanes `want` to a counter. Returns the first of this lane's places.
///
/// # Safety
///
/// See the module. All lanes of the warp call it together.
#[inline(always)]
pub(super) unsafe fn reserve(counter: u32, want: u32) -> u32 {
    let through = warp_inclusive_sum(want);
    // Only the last lane adds, and its distance is 0. The assembler still makes a second scan for the case
    // that all lanes come here, and a vote that skips it.
    let from_last = opaque(WARP - 1 - lane());
    let first = if from_last == 0 { counters().fetch_add(counter + opaque(from_last), through) } else { 0 };
    warp::shuffle(warp::ALL, first, WARP - 1) + through - want
}

/// Clears the counters and the first so many histograms.
///
/// # Safety
///
/// See the module.
#[inline(always)]
unsafe fn clear(histograms: u32) {
    let words = (Memory::HISTOGRAM - UNREAD) / 4 + histograms * BUCKETS;
    if thread_index() < words / 4 {
        Shared::<u32>::carve(UNREAD, words).store16(4 * thread_index(), Vec16([0; 4]));
    }
}

/// Clears what a row needs cleared.
///
/// # Safety
///
/// See the module.
#[inline(always)]
pub(super) unsafe fn clear_all() {
    clear(OF_SAMPLE + 1);
}

/// The same but for the counts of the sample.
///
/// # Safety
///
/// See the module.
#[inline(always)]
pub(super) unsafe fn clear_candidates() {
    clear(OF_BLOCK + 1);
}

/// A key within the bound.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub(super) key: f32,
    pub(super) index: u32,
}

impl Candidate {
    #[inline(always)]
    pub(super) fn of_word(word: u64) -> Self {
        Self { key: f32::from_bits(word as u32), index: (word >> 32) as u32 }
    }

    #[inline(always)]
    pub(super) fn word(self) -> u64 {
        u64::from(self.index) << 32 | u64::from(self.key.to_bits())
    }
}

/// The [words](Candidate::word) of the candidates. The last block of a split row also takes the place of the
/// rings for them.
///
/// # Safety
///
/// See the module.
#[inline(always)]
pub(super) unsafe fn candidates(rows: &UsualRows) -> Shared<u64> {
    Shared::carve(rows.slots, u32::MAX)
}

/// # Safety
///
/// See the module.
#[inline(always)]
pub(super) unsafe fn rings(rows: &UsualRows) -> Shared<u32> {
    Shared::carve(rows.slots + 8 * rows.long.room, u32::MAX)
}

/// Which keys are candidates, and their buckets.
#[derive(Clone, Copy)]
pub(super) struct Filter {
    /// The least key that passes, negated. It is never −0, so both zeros pass a bound of zero.
    pub(super) minus_bound: f32,
    pub(super) buckets: Buckets,
    /// False if there is an obstacle, and no key needs to be read.
    pub(super) is_open: bool,
    /// Whether [narrowing](super::narrow) has replaced the keys of the candidates.
    pub(super) has_lost_keys: bool,
}

impl Filter {
    /// No bound lets −∞ pass. Where it would, −∞ counts as a [plateau](super::plateau).
    #[inline(always)]
    pub(super) fn new(bound: f32, buckets: Buckets) -> Self {
        let bound = if bound > f32::MIN { bound } else { f32::MIN };
        Self { minus_bound: 0.0 - bound, buckets, is_open: true, has_lost_keys: false }
    }

    /// Whether all keys pass but −∞.
    #[inline(always)]
    pub(super) fn admits_all_others(self) -> bool {
        self.minus_bound >= f32::MAX
    }

    /// # Safety
    ///
    /// See the module.
    #[inline(always)]
    pub(super) unsafe fn store(self) {
        let [scale, offset] = self.buckets.words();
        let state = u32::from(self.is_open) | u32::from(self.has_lost_keys) << 1;
        let words = Vec16([self.minus_bound.to_bits(), scale, offset, state]);
        Shared::<u32>::carve(Memory::CUTOFF, 4).store16(0, words);
    }

    /// # Safety
    ///
    /// See the module.
    #[inline(always)]
    pub(super) unsafe fn load() -> Self {
        let Vec16([minus_bound, scale, offset, state]) = Shared::<u32>::carve(Memory::CUTOFF, 4).load16(0);
        let buckets = Buckets::of_words([scale, offset]);
        Self {
            minus_bound: f32::from_bits(minus_bound),
            buckets,
            is_open: state != 0,
            has_lost_keys: state > 1,
        }
    }
}
