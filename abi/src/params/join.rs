use super::{Eligibility, ScalarSource, ScalarType};

/// Parameters of the kernel `join_lists`, which copies the items that several lists have for a query into one
/// row.
///
/// A *team* of threads copies a *span* of a query's places. If a query has several spans, a second launch
/// closes the gaps that empty places have left between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct JoinParams {
    /// Device address of the keys that come before all lists: `prior_len` for each query.
    pub prior_keys: u64,
    /// Device address of their ids, as many `i64`.
    pub prior_ids: u64,
    /// Device address of the lists' keys, of shape [`list_count`, `queries`, `length`].
    pub keys: u64,
    /// Device address of their ids, as many of `id_type`.
    pub ids: u64,
    /// The id of an empty place in these lists.
    pub empty_id: i64,
    /// Device address of `table_len` `i64` for each query, in which the lists' ids are looked up; 0 if they
    /// are not.
    pub table: u64,
    /// See `table`.
    pub table_len: u64,
    /// Elements from those of a query to the next one's.
    pub table_pitch: u64,
    /// Without a table: what is added to the ids of each part.
    pub offsets: ScalarSource,
    /// Device address of the rows' keys: `prior_len` + `list_count` × `length` for each query, which is at most 2^31 −
    /// 1.
    pub row_keys: u64,
    /// Device address of their ids, as many `i64`.
    pub row_ids: u64,
    /// Device address of the number of items in each row, a `u32`.
    pub row_lengths: u64,
    /// Device address of the number of items in each span, a `u32`. Unused if a query has one span.
    pub span_lengths: u64,
    /// How the places are divided among threads.
    pub teams: JoinTeams,
    /// See `prior_keys`.
    pub prior_len: u32,
    /// See `keys`.
    pub list_count: u32,
    /// See `keys`.
    pub queries: u32,
    /// See `keys`.
    pub list_len: u32,
    /// See `ids`.
    pub id_type: ScalarType,
    /// 1 in the second launch, else 0.
    pub closes_gaps: u8,
    /// Zero.
    pub reserved: [u8; 6],
}

impl JoinParams {
    /// The id of an empty place, in results and among the held ids.
    pub const NO_ID: i64 = -1;
    /// Threads of a block.
    pub const THREADS: u32 = 256;
    /// Its dynamic shared memory: a `u32` of each warp.
    pub const SHARED_BYTES: u32 = 4 * (Self::THREADS / 32);
}

/// How `join_lists` divides the places of each query among threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct JoinTeams {
    /// The threads of a team: two to this power. They are a whole block if a query has several spans.
    pub threads_log2: u32,
    /// The spans of a query, at least 1.
    pub spans: u32,
    /// The places of a span. The last one may have fewer.
    pub slots_per_span: u32,
    /// The places that a thread takes at a time: 1 or
    /// [`MAX_SLOTS_PER_THREAD`](Self::MAX_SLOTS_PER_THREAD).
    pub slots_per_thread: u32,
}

impl JoinTeams {
    /// The loads of so many places are in flight together.
    pub const MAX_SLOTS_PER_THREAD: u32 = 4;
    /// The places that a block takes at a time.
    const TILE_SLOTS: u32 = Self::MAX_SLOTS_PER_THREAD * JoinParams::THREADS;
    /// A block takes about as long for a further tile as a second launch does.
    const MAX_SINGLE_SPAN_TILES: u32 = 2;
    /// The blocks that the kernel's registers allow a multiprocessor.
    const MAX_BLOCKS_PER_SM: u32 = 3;

    /// Those for `queries` queries of so many `places`: as many spans as the device runs at once.
    #[must_use]
    pub fn new(queries: u32, places: u32, multiprocessors: u32) -> Self {
        let at_once = Self::MAX_BLOCKS_PER_SM * multiprocessors;
        // A thread for each place is done soonest, as long as all threads run at once.
        let thin = Self::with_single_span(places, 1);
        if places <= JoinParams::THREADS && thin.blocks(queries) <= at_once {
            return thin;
        }
        let whole = Self::with_single_span(places, Self::MAX_SLOTS_PER_THREAD);
        let (tiles, most_spans) = (places.div_ceil(Self::TILE_SLOTS), at_once / queries.max(1));
        if tiles <= Self::MAX_SINGLE_SPAN_TILES || most_spans <= 1 {
            return whole;
        }
        let slots_per_span = tiles.div_ceil(most_spans) * Self::TILE_SLOTS;
        Self { spans: places.div_ceil(slots_per_span), slots_per_span, ..whole }
    }

    /// A team for each query.
    fn with_single_span(places: u32, slots_per_thread: u32) -> Self {
        let threads = places.div_ceil(slots_per_thread).clamp(1, JoinParams::THREADS);
        Self {
            threads_log2: threads.next_power_of_two().ilog2(),
            spans: 1,
            slots_per_span: places,
            slots_per_thread,
        }
    }

    /// The blocks of a launch for so many `queries`.
    #[must_use]
    pub const fn blocks(self, queries: u32) -> u32 {
        let threads = (queries as u64 * self.spans as u64) << self.threads_log2;
        threads.div_ceil(JoinParams::THREADS as u64) as u32
    }
}

/// Parameters of the kernel that makes the mask of a chunk with ids, so that no empty place is selected from
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct IdMaskParams {
    /// Device address of the ids: `length` `i64` for each row.
    pub ids: u64,
    /// Elements from those of a row to the next one's.
    pub id_pitch: u64,
    /// The mask that the chunk has already.
    pub input_mask: Eligibility,
    /// Device address of the new mask: `length` / 32 words for each row, rounded up.
    pub mask_out: u64,
    /// The number of rows.
    pub rows: u32,
    /// The keys of one.
    pub length: u32,
    /// The threads that share a row: two to this power.
    pub threads_log2: u32,
    /// Zero.
    pub reserved: u32,
}

#[cfg(test)]
mod tests {
    use super::JoinTeams;

    #[test]
    fn teams_fit_their_queries() {
        let of = |queries, places| {
            let teams = JoinTeams::new(queries, places, 132);
            (1 << teams.threads_log2, teams.spans, teams.slots_per_span, teams.blocks(queries))
        };
        assert_eq!(of(3, 0), (1, 1, 0, 1));
        assert_eq!(of(64, 8), (8, 1, 8, 2));
        assert_eq!(of(1 << 21, 8), (2, 1, 8, 1 << 14));
        assert_eq!(of(4, 2048), (256, 1, 2048, 4));
        assert_eq!(of(4, 2049), (256, 3, 1024, 12));
        assert_eq!(of(4, 1 << 19), (256, 86, 6144, 344));
        assert_eq!(of(199, 1 << 19), (256, 1, 1 << 19, 199));
        assert_eq!(of(1, i32::MAX as u32), (256, 396, 5296 << 10, 396));
    }
}
