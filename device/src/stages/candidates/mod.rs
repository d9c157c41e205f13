//! Selects from the keys of a segment within a bound, if these *candidates* are few: the last step of
//! [`warp`](crate::select::warp), and of [`block`](crate::select::block).
//!
//! 1. *Stage.* Each thread copies its keys within the bound to a column of its own in shared memory, since
//!    registers cannot be addressed by a number.
//! 2. *Gather.* It adds them to the candidates of all threads, with their indices.
//! 3. *Write.* One warp selects the k best: see [`write_best`]. For larger k all threads of a block do.

mod write_best;

use crate::arch::shared::Shared;
use crate::arch::{block, thread};
use crate::primitives::item_set::ItemSet;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;
use cluster_topk_abi::policy::WarpMemory;

/// The most candidates of which the worst may be dropped one after another.
pub(crate) const MAX_FEW_CANDIDATES: u32 = WarpMemory::SMALL_K_CANDIDATES;
/// The most candidates that are selected from.
pub(crate) const MAX_CANDIDATES: u32 = WarpMemory::LARGE_K_CANDIDATES;
/// The largest k that one warp selects from them.
pub(crate) const MAX_WARP_K: u32 = 128;

/// A thread's keys within a bound, copied to shared memory.
pub(crate) struct StagedKeys<W, const ITEMS: usize, const THREADS: u32> {
    /// The block's columns, from this thread's on: a row has a place for each thread.
    column: Shared<W>,
    /// The rows.
    rows: u32,
    /// Which of the thread's items they are.
    pub(crate) items: ItemSet,
}

impl<W: OrderedKey, const ITEMS: usize, const THREADS: u32> StagedKeys<W, ITEMS, THREADS> {
    /// Copies the keys up to `greatest`. `columns` has `rows` places for each thread, a constant. With fewer
    /// than `ITEMS` some keys may be missing: see [`Self::fits`]. Any thread; nobody else uses its
    /// column.
    #[inline(always)]
    pub(crate) fn new(held: &[W; ITEMS], greatest: W, columns: Shared<W>, rows: u32, thread: u32) -> Self {
        let column = columns.slice(thread, columns.len().wrapping_sub(thread));
        let unchecked = Self::keys_between_checks(rows);
        // From here on there is room for as many keys as are copied before the place is checked again.
        let last = rows.saturating_sub(unchecked) * THREADS;
        let last = column.slice(last, column.len().wrapping_sub(last));
        let (mut items, mut next) = (ItemSet::EMPTY, column);
        for (item, &ordered) in held.iter().enumerate() {
            if rows < ITEMS as u32 {
                next.append_if_at_most(ordered, greatest, THREADS, items.word_and_bit(item));
                if (item as u32 + 1).is_multiple_of(unchecked) {
                    next = next.clamp_start(last);
                }
            } else if ordered <= greatest {
                column.store(item as u32 * THREADS, ordered);
                items.insert(item);
            }
        }
        Self { column, rows, items }
    }

    /// How many keys are copied before the place of the next is checked.
    #[inline(always)]
    const fn keys_between_checks(rows: u32) -> u32 {
        if rows >= 16 { 4 } else { 1 }
    }

    /// Whether no key is missing.
    #[inline(always)]
    pub(crate) fn fits(&self) -> bool {
        self.rows >= ITEMS as u32
            || self.items.count() + Self::keys_between_checks(self.rows) - 1 <= self.rows
    }

    /// Calls `each` with the number and the ordered key of every staged item.
    #[inline(always)]
    pub(crate) fn for_each(&self, mut each: impl FnMut(u32, W)) {
        let mut next = 0;
        self.items.for_each(|item| {
            each(item, self.column.load(if self.rows >= ITEMS as u32 { item * THREADS } else { next }));
            next += THREADS;
        });
    }
}

/// The candidates of a warp or a block, in no particular order.
#[derive(Clone, Copy)]
pub(crate) struct CandidateBuffer<W> {
    pub(crate) items: SharedItems<W>,
    /// Their number, including those beyond the capacity, which are not there.
    count: Shared<u32>,
    /// How many of them have room.
    pub(crate) capacity: u32,
}

impl<W: OrderedKey> CandidateBuffer<W> {
    /// # Safety
    ///
    /// As for [`SharedItems::carve`]; the word at `count` is there, too.
    #[inline(always)]
    pub(crate) unsafe fn carve(front: u32, indices: u32, capacity: u32, count: u32) -> Self {
        let items = SharedItems::carve(front, indices, capacity);
        let count = Shared::carve(count, 1);
        Self { items, count, capacity }
    }

    /// Removes all. One thread; a barrier is to follow.
    #[inline(always)]
    pub(crate) fn clear(self) {
        self.count.store(0, 0);
    }

    /// What the count says beside their number if some were added without their keys.
    const MISSING_KEYS_FLAG: u32 = 1 << 20;

    /// Adds a thread's staged keys. Any thread; a barrier is to follow. Item `i` of thread `t` is key
    /// `THREADS × i + t`.
    #[inline(always)]
    pub(crate) fn add<const ITEMS: usize, const THREADS: u32>(
        self,
        staged: &StagedKeys<W, ITEMS, THREADS>,
        thread: u32,
    ) {
        let own = staged.items.count();
        if !staged.fits() && ITEMS < 64 {
            // Some keys are missing. So the caller must find too many candidates.
            self.count.fetch_add(0, self.capacity + 1);
        } else if !staged.fits() {
            // The same, but the caller may complete them.
            let mut at = self.count.fetch_add(0, Self::MISSING_KEYS_FLAG + own) % Self::MISSING_KEYS_FLAG;
            staged.items.for_each_while(|item| {
                let fits = at < self.capacity;
                if fits {
                    self.items.set(at, W::BEST, item * THREADS + thread);
                }
                at += 1;
                fits
            });
        } else if own > 0 {
            let mut at = self.count.fetch_add(0, own);
            if ITEMS >= 64 {
                at %= Self::MISSING_KEYS_FLAG;
            }
            // Where many keys are equal, most threads have nothing to add any more.
            if at < self.capacity {
                staged.for_each(|item, ordered| {
                    if at < self.capacity {
                        self.items.set(at, ordered, item * THREADS + thread);
                    }
                    at += 1;
                });
            }
        }
    }

    /// If [`count`](Self::count) has exceeded the capacity only since few threads have had most keys, loads
    /// these again by `ordered`, and returns the true number. Otherwise that count.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with the same count.
    #[inline(always)]
    pub(crate) unsafe fn reload_missing_keys<const THREADS: u32>(
        self,
        count: u32,
        ordered: impl Fn(u32) -> W,
    ) -> u32 {
        let own = count % Self::MISSING_KEYS_FLAG;
        if own > self.capacity {
            return count;
        }
        for at in strided(thread::index(), own, THREADS) {
            let index = self.items.index(at);
            self.items.set(at, ordered(index), index);
        }
        block::sync();
        own
    }

    /// Their number. Any thread, after the barrier.
    #[inline(always)]
    pub(crate) fn count(self) -> u32 {
        self.count.load(0)
    }
}
