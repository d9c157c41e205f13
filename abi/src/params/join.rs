use super::{Eligibility, ScalarSource, ScalarType};

/// Parameters of the kernel `join_lists`, which copies the items that several lists have for a query into one
/// row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct JoinParams {
    /// Device address of the keys that come before all lists: `held` for each query.
    pub held_keys: u64,
    /// Device address of their ids, as many `i64`.
    pub held_ids: u64,
    /// Device address of the lists' keys, of shape [`parts`, `queries`, `length`].
    pub keys: u64,
    /// Device address of their ids, as many of `id_type`.
    pub ids: u64,
    /// The id of an empty place in these lists.
    pub no_id: i64,
    /// Device address of `table_len` `i64` for each query, in which the lists' ids are looked up; 0 if they
    /// are not.
    pub table: u64,
    /// See `table`.
    pub table_len: u64,
    /// Elements from those of a query to the next one's.
    pub table_pitch: u64,
    /// Without a table: what is added to the ids of each part.
    pub offsets: ScalarSource,
    /// Device address of the rows' keys: `held` + `parts` × `length` for each query, which is at most 2^31 −
    /// 1.
    pub row_keys: u64,
    /// Device address of their ids, as many `i64`.
    pub row_ids: u64,
    /// Device address of the number of items in each row, a `u32`.
    pub row_lengths: u64,
    /// See `held_keys`.
    pub held: u32,
    /// See `keys`.
    pub parts: u32,
    /// See `keys`.
    pub queries: u32,
    /// See `keys`.
    pub length: u32,
    /// See `ids`.
    pub id_type: ScalarType,
    /// Zero.
    pub reserved: [u8; 7],
}

impl JoinParams {
    /// The id of an empty place, in results and among the held ids.
    pub const NO_ID: i64 = -1;
    /// Threads of a block, which serves a query.
    pub const THREADS: u32 = 256;
    /// Its dynamic shared memory: a `u32` of each warp.
    pub const SHARED_BYTES: u32 = 4 * (Self::THREADS / 32);
}

/// Parameters of the kernel that makes the mask of a chunk with ids, so that no empty place is selected from
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct MarkParams {
    /// Device address of the ids: `length` `i64` for each row.
    pub ids: u64,
    /// Elements from those of a row to the next one's.
    pub id_pitch: u64,
    /// The mask that the chunk has already.
    pub given: Eligibility,
    /// Device address of the new mask: `length` / 32 words for each row, rounded up.
    pub words: u64,
    /// The number of rows.
    pub rows: u32,
    /// The keys of one.
    pub length: u32,
    /// The threads that share a row: two to this power.
    pub threads_log2: u32,
    /// Zero.
    pub reserved: u32,
}
