//! The output row of a usual row, and what becomes of its indices.

use crate::arch::global::Global;
use crate::arch::parameter::Parameter;
use crate::arch::shared::Shared;
use crate::arch::thread;
use crate::output::row::Row;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::{Segment, read};
use cluster_topk_abi::params::{Flags, KernelParams, ServingParams, UsualFlags, UsualRows};
use core::marker::PhantomData;

/// As a block sees it.
pub(super) struct Output<'p, K, const THREADS: u32> {
    rows: &'p UsualRows,
    /// For what few calls have.
    parameter: Parameter<ServingParams>,
    number: u64,
    key: PhantomData<K>,
    /// The index of the block's first key.
    first: u32,
    out: Global<u32>,
    /// The row's entries of the page table, and those of the block's keys if it keeps them.
    table: Global<u32>,
    entries: Shared<u32>,
}

impl<'p, K: Key, const THREADS: u32> Output<'p, K, THREADS> {
    /// That of row `number`, for the block whose keys begin with key `first`.
    ///
    /// # Safety
    ///
    /// The parameter describes live device memory, and has these `rows`. Nobody uses the slots. A barrier
    /// lies between [`keep_entry`](Self::keep_entry) and [`translated`](Self::translated), whose keys are
    /// in the row.
    #[inline(always)]
    pub(super) unsafe fn of(
        rows: &'p UsualRows,
        parameter: Parameter<ServingParams>,
        number: u32,
        first: u32,
    ) -> Self {
        Self {
            rows,
            parameter,
            number: number.into(),
            key: PhantomData,
            first,
            table: Global::new(rows.table, u64::MAX)
                .slice(u64::from(number) * rows.table_pitch, rows.table_pitch),
            out: Global::new(rows.out, u64::MAX).slice(u64::from(number) * rows.out_pitch, rows.k.into()),
            entries: Shared::carve(rows.memory[1], THREADS),
        }
    }

    /// Starts the load of this thread's entry, if its page begins before key `end`. Without a page table that
    /// is the row's offset.
    #[inline(always)]
    pub(super) fn load_entry(&self, end: u32) -> u32 {
        let rows = self.rows;
        if rows.has.contains(UsualFlags::OFFSET) {
            return read(&self.parameter.get().call.options.map.offset, self.number) as u32;
        }
        let end = end.min(self.first + THREADS * UsualRows::KEYS_OF_THREAD);
        let page = self.first.wrapping_shr(rows.page_shift) + thread::index();
        let pages = (end + !u32::MAX.wrapping_shl(rows.page_shift)).wrapping_shr(rows.page_shift);
        self.table.load_here_if(page.into(), rows.table != 0 && page < pages, 0)
    }

    /// Keeps it as what becomes of the page's first index.
    #[inline(always)]
    pub(super) fn keep_entry(&self, entry: u32) {
        let rows = self.rows;
        self.entries.store(
            thread::index(),
            if rows.table == 0 { entry } else { entry.wrapping_shl(rows.page_shift) },
        );
    }

    /// What is written for the block's key `at`.
    #[inline(always)]
    pub(super) fn translated(&self, at: u32) -> u32 {
        let shift = self.rows.page_shift;
        let index = self.first + at;
        // Smaller pages have more entries than the block has threads.
        let first = if shift < UsualRows::KEYS_OF_THREAD.ilog2() {
            self.table.load(index.wrapping_shr(shift).into()).wrapping_shl(shift)
        } else {
            self.entries.load(at.wrapping_shr(shift))
        };
        first.wrapping_add(index & !u32::MAX.wrapping_shl(shift))
    }

    /// The row as the general path has it, but for its length.
    #[inline(always)]
    fn segment<'c>(&self, call: &'c KernelParams) -> Segment<'c, K> {
        // SAFETY: usual rows lie within the buffer, and have one k.
        unsafe { Segment::checked(call, self.number) }
    }

    /// Writes item `nth`.
    #[inline(always)]
    pub(super) fn write(&self, nth: u32, index: u32, translated: u32) {
        self.out.store(nth.into(), translated);
        if self.rows.has.contains(UsualFlags::MORE_OUTPUTS) {
            let call = &self.parameter.get().call;
            let segment = self.segment(call);
            let raw = call.options.raw_indices;
            let to = segment.row().wrapping_add(nth.into());
            if raw != 0 {
                // SAFETY: the host checked that every row lies within the buffer.
                unsafe { Global::<u32>::new(raw, u64::MAX) }.store(to, index);
            }
            if segment.flags().contains(Flags::WRITE_KEYS) {
                segment.keys_out().store(to, segment.keys.load(segment.range.first + u64::from(index)));
            }
        }
    }

    /// Fills the row behind its `count` items, and writes their number.
    #[inline(always)]
    pub(super) fn finish(&self, count: u32) {
        if count < self.rows.finished_below {
            let call = &self.parameter.get().call;
            let segment = self.segment(call);
            segment.finish_row(Row { first: segment.row(), step: 1 }, thread::index(), THREADS, count);
        }
    }
}
