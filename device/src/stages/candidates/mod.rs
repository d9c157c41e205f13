//! Selects the k best keys when only a few keys, the *candidates*, pass a bound. This is the last stage of
//! the [`warp`](crate::select::warp) and [`block`](crate::select::block) algorithms.
//!
//! 1. *Copy.* Each thread copies its keys that pass the bound from registers to a *staging area* in shared
//!    memory, because registers cannot be indexed at run time. These are the thread's *staged* keys.
//! 2. *Append.* Each thread appends its staged keys, with their indices, to a common [`CandidateBuffer`].
//! 3. *Write.* One warp selects and writes the k best candidates: see [`write_best`]. For larger k, the block
//!    algorithm uses all of its threads for this step instead.

mod write_best;

use crate::arch::shared::Shared;
use crate::arch::{block, thread};
use crate::primitives::item_set::ItemSet;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;
use cluster_topk_abi::policy::WarpMemory;

/// The maximum number of candidates for which a warp tries to select by dropping the worst ones one at a
/// time. With more candidates it always uses bisection.
pub(crate) const MAX_FEW_CANDIDATES: u32 = WarpMemory::SMALL_K_CANDIDATES;
/// The maximum number of candidates that one warp selects from.
pub(crate) const MAX_CANDIDATES: u32 = WarpMemory::LARGE_K_CANDIDATES;
/// The largest k for which one warp can select from the candidates.
pub(crate) const MAX_WARP_K: u32 = 128;

/// The keys of one thread that pass a bound, copied to the staging area in shared memory.
///
/// The staging area is a row-major matrix with one column for each of the `THREADS` threads. If it has
/// `ITEMS` rows or more, a thread's item `i` goes to row `i`. Otherwise the keys that pass are packed into
/// the first rows, and some of them may not fit.
pub(crate) struct StagedKeys<W, const ITEMS: usize, const THREADS: u32> {
    /// The staging area from this thread's first slot onwards. The thread's slots are `THREADS` apart.
    column: Shared<W>,
    /// The number of rows of the staging area, which is the number of slots per thread.
    rows: u32,
    /// The positions, among the `ITEMS` keys in the thread's registers, of all keys that pass the bound,
    /// including any that did not fit.
    pub(crate) items: ItemSet,
}

impl<W: OrderedKey, const ITEMS: usize, const THREADS: u32> StagedKeys<W, ITEMS, THREADS> {
    /// Copies the `keys` that are at most `bound` to column `thread` of `staging_area`, which nothing else
    /// may use. `rows` should be a compile-time constant. If it is less than `ITEMS`, some keys may be lost,
    /// which [`Self::fits`] detects.
    #[inline(always)]
    pub(crate) fn new(keys: &[W; ITEMS], bound: W, staging_area: Shared<W>, rows: u32, thread: u32) -> Self {
        let column = staging_area.slice(thread, staging_area.len().wrapping_sub(thread));
        let check_interval = Self::keys_between_checks(rows);
        // To save instructions, the write position is clamped to the column only after every `check_interval`
        // keys. `last_start` is the last position from which that many keys still fit in the column.
        let last_start = rows.saturating_sub(check_interval) * THREADS;
        let last_start = column.slice(last_start, column.len().wrapping_sub(last_start));
        let (mut items, mut cursor) = (ItemSet::EMPTY, column);
        for (item, &ordered) in keys.iter().enumerate() {
            if rows < ITEMS as u32 {
                // If the key passes, store it at the cursor, advance the cursor by one row, and add `item` to
                // `items`.
                cursor.append_if_at_most(ordered, bound, THREADS, items.word_and_bit(item));
                if (item as u32 + 1).is_multiple_of(check_interval) {
                    cursor = cursor.clamp_start(last_start);
                }
            } else if ordered <= bound {
                column.store(item as u32 * THREADS, ordered);
                items.insert(item);
            }
        }
        Self { column, rows, items }
    }

    /// Returns how many keys [`new`](Self::new) processes between two checks of its write position.
    #[inline(always)]
    const fn keys_between_checks(rows: u32) -> u32 {
        if rows >= 16 { 4 } else { 1 }
    }

    /// Returns whether all keys that pass the bound are certain to have been staged.
    #[inline(always)]
    pub(crate) fn fits(&self) -> bool {
        // With more keys than this, `new` may have clamped its write position, so that one key overwrote
        // another.
        self.rows >= ITEMS as u32
            || self.items.count() + Self::keys_between_checks(self.rows) - 1 <= self.rows
    }

    /// Calls `visit(item, ordered)` for each staged key, where `item` is the key's position among the
    /// thread's `ITEMS` keys. [`fits`](Self::fits) must be true.
    #[inline(always)]
    pub(crate) fn for_each(&self, mut visit: impl FnMut(u32, W)) {
        let mut packed_offset = 0;
        self.items.for_each(|item| {
            visit(
                item,
                self.column.load(if self.rows >= ITEMS as u32 { item * THREADS } else { packed_offset }),
            );
            packed_offset += THREADS;
        });
    }
}

/// A buffer in shared memory that collects the candidates of a warp or a block, in no particular order.
#[derive(Clone, Copy)]
pub(crate) struct CandidateBuffer<W> {
    /// The ordered key and the index of each candidate.
    pub(crate) items: SharedItems<W>,
    /// The number of candidates that were added, including those that did not fit. A thread that could not
    /// stage all of its keys also raises it above the capacity.
    count: Shared<u32>,
    /// The number of candidates that fit in `items`.
    pub(crate) capacity: u32,
}

impl<W: OrderedKey> CandidateBuffer<W> {
    /// Returns a buffer for `capacity` candidates at the given byte offsets of shared memory.
    ///
    /// # Safety
    ///
    /// The conditions of [`SharedItems::carve`] apply to `items_offset`, `indices_offset` and `capacity`. The
    /// launch must also provide a word at `count_offset`, which nothing else uses.
    #[inline(always)]
    pub(crate) unsafe fn carve(
        items_offset: u32,
        indices_offset: u32,
        capacity: u32,
        count_offset: u32,
    ) -> Self {
        let items = SharedItems::carve(items_offset, indices_offset, capacity);
        let count = Shared::carve(count_offset, 1);
        Self { items, count, capacity }
    }

    /// Empties the buffer. One thread must call this function, and a barrier must follow.
    #[inline(always)]
    pub(crate) fn clear(self) {
        self.count.store(0, 0);
    }

    /// A thread that appends only the indices of its candidates, without their keys, adds this value to the
    /// count. The count then exceeds the capacity, and the count modulo this value is the real number of
    /// candidates.
    const MISSING_KEYS_FLAG: u32 = 1 << 20;

    /// Appends a thread's staged keys to the buffer. Item `i` of thread `t` gets the index `THREADS × i + t`.
    /// A barrier must follow before the buffer is read.
    #[inline(always)]
    pub(crate) fn add<const ITEMS: usize, const THREADS: u32>(
        self,
        staged: &StagedKeys<W, ITEMS, THREADS>,
        thread: u32,
    ) {
        let added_count = staged.items.count();
        if !staged.fits() && ITEMS < 64 {
            // Some keys were not staged. Push the count above the capacity, so that the caller does not use
            // the buffer.
            self.count.fetch_add(0, self.capacity + 1);
        } else if !staged.fits() {
            // Some keys were not staged. Store only the indices. The flag pushes the count above the
            // capacity, and the caller can recover with `reload_missing_keys`. With fewer than 64 keys per
            // thread, that recovery saves nothing and costs registers.
            let mut slot =
                self.count.fetch_add(0, Self::MISSING_KEYS_FLAG + added_count) % Self::MISSING_KEYS_FLAG;
            staged.items.for_each_while(|item| {
                let fits = slot < self.capacity;
                if fits {
                    self.items.set(slot, W::BEST, item * THREADS + thread);
                }
                slot += 1;
                fits
            });
        } else if added_count > 0 {
            let mut slot = self.count.fetch_add(0, added_count);
            if ITEMS >= 64 {
                // Remove the flags that other threads have added to the count.
                slot %= Self::MISSING_KEYS_FLAG;
            }
            // If many keys are equal, the buffer is already full for most threads, which then skip the loop.
            if slot < self.capacity {
                staged.for_each(|item, ordered| {
                    if slot < self.capacity {
                        self.items.set(slot, ordered, item * THREADS + thread);
                    }
                    slot += 1;
                });
            }
        }
    }

    /// Repairs the buffer if `count`, the result of [`count`](Self::count), exceeds the capacity only because
    /// some threads could not stage all of their keys. In that case it reloads every candidate's key with
    /// `load_ordered(index)`, and returns the real number of candidates. Otherwise it returns `count`. The
    /// repair works only with at least 64 keys per thread, because with fewer, [`add`](Self::add) does not
    /// store the indices of such a thread.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same `count`, after a barrier that
    /// follows the last [`add`](Self::add).
    #[inline(always)]
    pub(crate) unsafe fn reload_missing_keys<const THREADS: u32>(
        self,
        count: u32,
        load_ordered: impl Fn(u32) -> W,
    ) -> u32 {
        let real_count = count % Self::MISSING_KEYS_FLAG;
        if real_count > self.capacity {
            return count;
        }
        for slot in strided(thread::index(), real_count, THREADS) {
            let index = self.items.index(slot);
            self.items.set(slot, load_ordered(index), index);
        }
        block::sync();
        real_count
    }

    /// Returns the number of candidates. A result above the capacity means that the buffer is incomplete. A
    /// barrier must have followed the last [`add`](Self::add).
    #[inline(always)]
    pub(crate) fn count(self) -> u32 {
        self.count.load(0)
    }
}
