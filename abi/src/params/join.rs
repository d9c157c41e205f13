//! Parameters of the kernels that prepare a merge of several top-k results.

use super::{Eligibility, ScalarSource, ScalarType};

/// Parameters of the kernel `join_lists`, which concatenates several top-k results so that they can be
/// merged. Each result is a *list*, which has one row per *query*. The kernel writes one output row per
/// query.
///
/// The input *slots* of a query are its *prior items* (the result of an earlier merge, if any), followed by
/// its row of each list. A slot may be empty, and empty slots are dropped. The slots are divided into
/// *spans*, and each span is copied by one *team* of threads. If a query has several spans, a second launch
/// closes the gaps that empty slots have left between the spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct JoinParams {
    /// Device address of the keys of the prior items: `prior_len` keys per query.
    pub prior_keys: u64,
    /// Device address of the ids of the prior items: one `i64` per key.
    pub prior_ids: u64,
    /// Device address of the lists' keys, with the shape `[list_count, queries, list_len]`.
    pub keys: u64,
    /// Device address of the lists' ids: one integer of type `id_type` per key.
    pub ids: u64,
    /// The id that marks an empty slot in the lists.
    pub empty_id: i64,
    /// Device address of a lookup table that translates the lists' ids, or 0 if there is none. The table has
    /// one row of `i64` per query.
    pub table: u64,
    /// Number of entries in a row of the lookup table. An id outside this range counts as an empty slot.
    pub table_len: u64,
    /// Distance between consecutive rows of the lookup table, in elements.
    pub table_pitch: u64,
    /// One offset per list, which is added to that list's ids. It is used only if there is no lookup table.
    pub id_offsets: ScalarSource,
    /// Device address of the output keys. Each query has a row of `prior_len + list_count * list_len` keys.
    /// That length must not exceed 2^31 − 1.
    pub row_keys: u64,
    /// Device address of the output ids: one `i64` per output key.
    pub row_ids: u64,
    /// Device address of one `u32` per query, which receives the number of items in the query's row.
    pub row_lengths: u64,
    /// Device address of one `u32` per span, in which the first launch leaves the span's number of items. It
    /// is unused if each query has a single span.
    pub span_lengths: u64,
    /// How the slots are divided among the threads.
    pub teams: JoinTeams,
    /// Number of prior items per query.
    pub prior_len: u32,
    /// Number of lists.
    pub list_count: u32,
    /// Number of queries.
    pub queries: u32,
    /// Number of slots that each list has for a query.
    pub list_len: u32,
    /// The integer type of the lists' ids.
    pub id_type: ScalarType,
    /// 1 in the second launch, which closes the gaps between spans; 0 in the first.
    pub closes_gaps: u8,
    /// Padding; always 0.
    pub reserved: [u8; 6],
}

impl JoinParams {
    /// The id that marks an empty slot in the result of a merge, and so also among the prior items.
    pub const NO_ID: i64 = -1;
    /// Threads per block.
    pub const THREADS: u32 = 256;
    /// Dynamic shared memory per block, in bytes: one `u32` per warp.
    pub const SHARED_BYTES: u32 = 4 * (Self::THREADS / 32);
}

/// How `join_lists` divides the input slots of each query into spans, and how many threads copy a span. See
/// [`JoinParams`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct JoinTeams {
    /// Log2 of the number of threads per team. If a query has several spans, a team is a whole block.
    pub threads_log2: u32,
    /// Number of spans per query; at least 1.
    pub spans: u32,
    /// Number of slots per span. The last span of a query may be shorter.
    pub slots_per_span: u32,
    /// Number of slots that a thread loads per iteration: 1 or
    /// [`MAX_SLOTS_PER_THREAD`](Self::MAX_SLOTS_PER_THREAD).
    pub slots_per_thread: u32,
}

impl JoinTeams {
    /// Maximum number of slots whose loads a thread has in flight at once.
    pub const MAX_SLOTS_PER_THREAD: u32 = 4;
    /// Number of slots in a *tile*, which is what a block copies per iteration.
    const TILE_SLOTS: u32 = Self::MAX_SLOTS_PER_THREAD * JoinParams::THREADS;
    /// A query with up to this many tiles is not divided into spans, because copying one more tile takes
    /// about as long as a second launch.
    const MAX_SINGLE_SPAN_TILES: u32 = 2;
    /// Maximum number of resident blocks per SM, as limited by the kernel's registers.
    const MAX_BLOCKS_PER_SM: u32 = 3;

    /// Chooses the teams for `queries` queries with `slots` slots each. Long queries are divided into as many
    /// spans as the GPU can run concurrently.
    #[must_use]
    pub fn new(queries: u32, slots: u32, sm_count: u32) -> Self {
        let resident_blocks = Self::MAX_BLOCKS_PER_SM * sm_count;
        // One thread per slot has the lowest latency, as long as all threads are resident at once.
        let thread_per_slot = Self::with_single_span(slots, 1);
        if slots <= JoinParams::THREADS && thread_per_slot.blocks(queries) <= resident_blocks {
            return thread_per_slot;
        }
        let single_span = Self::with_single_span(slots, Self::MAX_SLOTS_PER_THREAD);
        let (tiles, max_spans) = (slots.div_ceil(Self::TILE_SLOTS), resident_blocks / queries.max(1));
        if tiles <= Self::MAX_SINGLE_SPAN_TILES || max_spans <= 1 {
            return single_span;
        }
        let slots_per_span = tiles.div_ceil(max_spans) * Self::TILE_SLOTS;
        Self { spans: slots.div_ceil(slots_per_span), slots_per_span, ..single_span }
    }

    /// Returns the layout in which one team copies all slots of a query.
    fn with_single_span(slots: u32, slots_per_thread: u32) -> Self {
        let threads = slots.div_ceil(slots_per_thread).clamp(1, JoinParams::THREADS);
        Self {
            threads_log2: threads.next_power_of_two().ilog2(),
            spans: 1,
            slots_per_span: slots,
            slots_per_thread,
        }
    }

    /// Returns the number of blocks to launch for `queries` queries.
    #[must_use]
    pub const fn blocks(self, queries: u32) -> u32 {
        let threads = (queries as u64 * self.spans as u64) << self.threads_log2;
        threads.div_ceil(JoinParams::THREADS as u64) as u32
    }
}

/// Parameters of the kernel that builds a bitmask from the ids of a chunk of keys that is about to be merged.
/// The mask excludes the keys whose id is [`JoinParams::NO_ID`], so that no empty slot is selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct IdMaskParams {
    /// Device address of the ids: `length` `i64` values per row.
    pub ids: u64,
    /// Distance between consecutive rows of ids, in elements.
    pub id_pitch: u64,
    /// The chunk's existing mask, if any. The new mask also excludes every key that this mask excludes.
    pub input_mask: Eligibility,
    /// Device address of the new mask, which has `length.div_ceil(32)` 32-bit words per row.
    pub mask_out: u64,
    /// Number of rows.
    pub rows: u32,
    /// Number of keys per row.
    pub length: u32,
    /// Log2 of the number of threads per row.
    pub threads_log2: u32,
    /// Padding; always 0.
    pub reserved: u32,
}

#[cfg(test)]
mod tests {
    use super::JoinTeams;

    #[test]
    fn team_layout_matches_expected_values() {
        // Returns (threads per team, spans, slots per span, blocks) for a GPU with 132 SMs.
        let layout = |queries, slots| {
            let teams = JoinTeams::new(queries, slots, 132);
            (1 << teams.threads_log2, teams.spans, teams.slots_per_span, teams.blocks(queries))
        };
        assert_eq!(layout(3, 0), (1, 1, 0, 1));
        assert_eq!(layout(64, 8), (8, 1, 8, 2));
        assert_eq!(layout(1 << 21, 8), (2, 1, 8, 1 << 14));
        assert_eq!(layout(4, 2048), (256, 1, 2048, 4));
        assert_eq!(layout(4, 2049), (256, 3, 1024, 12));
        assert_eq!(layout(4, 1 << 19), (256, 86, 6144, 344));
        assert_eq!(layout(199, 1 << 19), (256, 1, 1 << 19, 199));
        assert_eq!(layout(1, i32::MAX as u32), (256, 396, 5296 << 10, 396));
    }
}
