//! Writes a whole output row, with all that the options of a call add to it.

use super::index_map::SegmentIndexMap;
use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, ValueKind};

/// Where the items of a row lie in the outputs.
#[derive(Clone, Copy, Debug)]
pub struct OutputRowLayout {
    /// The element of the first.
    pub start: u64,
    /// Elements from one to the next.
    pub stride: u64,
}

/// The items that a team writes, among `total` that were selected by their keys: `len` from number `first` on.
/// The team of the first item also writes the keys that are always selected.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "see above")]
pub struct OutputPart {
    pub first: u32,
    pub len: u32,
    pub total: u32,
}

impl OutputPart {
    /// All of `count` items.
    #[inline(always)]
    pub const fn whole(count: u32) -> Self {
        Self { first: 0, len: count, total: count }
    }
}

impl<K: Key> Segment<'_, K> {
    /// Writes the row of a whole segment: a `part` by thread `thread_index` of `threads`, `N` items at a
    /// time. `index_of` gives the indices of the part's items. The keys that are always selected come
    /// first, unless items are written by index.
    #[inline(always)]
    pub fn write_row<const N: usize>(
        &self,
        row: OutputRowLayout,
        thread_index: u32,
        threads: u32,
        part: OutputPart,
        index_of: impl Fn(u32) -> u32,
    ) {
        let (params, options) = (self.params, &self.params.options);
        let (first, last) = options.eligibility.forced_counts(self.len());
        let first = first.min(self.output_len);
        let last = last.min(self.output_len - first);
        let (end, to) =
            (first + last + part.total, |at: u64| row.start.wrapping_add(at.wrapping_mul(row.stride)));
        let before = if params.flags.contains(Flags::BY_INDEX) { first } else { first + last };
        let from = if part.first == 0 { 0 } else { before + part.first };
        let until = if part.len == part.total { end } else { before + part.first + part.len };
        let index_at = |at: u32| match at.wrapping_sub(before + part.first) {
            // Whatever a list holds, no access leaves the segment.
            nth if nth < part.len => index_of(nth).min(self.len().wrapping_sub(1)),
            _ if at < first => at,
            _ => self.len() - (if at < before { before } else { end } - at),
        };
        if from + thread_index < until {
            let map = SegmentIndexMap::new(&options.index_map, self.id);
            for next in strided(from + thread_index, until, threads.saturating_mul(N as u32)) {
                // Beyond the end the last item is loaded again: without a branch all loads are in flight
                // together.
                let offsets: [u32; N] = core::array::from_fn(|nth| next + nth as u32 * threads);
                let indices = offsets.map(|at| index_at(at.min(until - 1)));
                let each = |act: &dyn Fn(u64, usize)| {
                    (0..N)
                        .filter(|&nth| offsets[nth] < until)
                        .for_each(|nth| act(to(offsets[nth].into()), nth))
                };
                let writes_keys = params.flags.contains(Flags::WRITE_KEYS);
                let keys = if writes_keys {
                    indices.map(|index| self.keys.load(self.range.element(index)))
                } else {
                    [K::ZERO; N]
                };
                let mapped = map.map_indices(indices);
                if writes_keys {
                    each(&|to, nth| self.keys_out().store(to, keys[nth]));
                }
                if options.raw_indices != 0 {
                    each(&|to, nth| self.set_index(options.raw_indices, to, indices[nth].into()));
                }
                if !matches!(params.value_kind, ValueKind::None | ValueKind::Payload) {
                    each(&|to, nth| self.set_index(params.values_out, to, mapped[nth]));
                }
            }
            if params.value_kind == ValueKind::Payload {
                strided(from + thread_index, until, threads)
                    .for_each(|at| self.copy_payload(to(at.into()), self.range.element(index_at(at))));
            }
        }
    }

    /// Fills the row behind its items, of which `selected` were selected by their keys, and writes their
    /// number.
    #[inline(always)]
    pub fn finish_row(&self, row: OutputRowLayout, thread_index: u32, threads: u32, selected: u32) {
        let (params, options) = (self.params, &self.params.options);
        let (first, last) = options.eligibility.forced_counts(self.len());
        let end = (first + last).min(self.output_len) + selected;
        let to = |at: u64| row.start.wrapping_add(at.wrapping_mul(row.stride));
        if params.flags.contains(Flags::FILL) {
            let mut at = u64::from(end) + u64::from(thread_index);
            while at < options.fill_len.max(self.output_len.into()) {
                self.fill_element(to(at));
                if options.raw_indices != 0 {
                    self.set_index(options.raw_indices, to(at), params.fill_index);
                }
                at += u64::from(threads);
            }
        }
        if thread_index == 0 {
            self.set_count(options.item_counts, end);
        }
    }

    /// Writes element `at` of the output of indices at `address`, cut to the call's type.
    #[inline(always)]
    pub fn set_index(&self, address: u64, at: u64, index: i64) {
        if self.params.value_kind == ValueKind::IndexI64 {
            // SAFETY: the host checked that every row lies within the buffer, here and below.
            unsafe { Global::<u64>::new(address, u64::MAX) }.store(at, index as u64);
        } else {
            // SAFETY: as above.
            unsafe { Global::<u32>::new(address, u64::MAX) }.store(at, index as u32);
        }
    }

    /// Writes the segment's element of the counts at `address`, unless that is 0.
    #[inline(always)]
    pub fn set_count(&self, address: u64, count: u32) {
        if address != 0 {
            // SAFETY: the host checked that the output holds a number for each segment.
            unsafe { Global::new(address, self.num_segments().into()) }.store(self.id, count);
        }
    }

    /// Writes key `index` as the k-th, if the call asks for the k-th key.
    #[inline(always)]
    pub fn set_kth_key(&self, index: u32) {
        if self.params.options.kth_keys != 0 {
            let key = self.keys.load(self.range.element(index.min(self.len().wrapping_sub(1))));
            // SAFETY: the host checked that the output holds a key for each segment.
            unsafe { Global::new(self.params.options.kth_keys, self.num_segments().into()) }
                .store(self.id, key);
        }
    }
}
