//! The mapping from a column of logits to its token id.

use crate::cpu::{Simd, SimdOp, dispatch};
use crate::error::{ArgumentName, Error};
use crate::ids::{IdRows, NO_ID};
use crate::memory::{HostMemory, Memory};

/// The largest token id, which is the last column index of the longest possible row.
const MAX_TOKEN_ID: i64 = i32::MAX as i64 - 1;

/// How a sampling call translates the columns of its logits to token ids.
#[derive(Clone, Copy)]
pub(super) struct TokenIds<'i, M: Memory> {
    /// The ids that the caller has provided. Without them, a token's id is its column index.
    pub(super) column_ids: Option<IdRows<'i, M>>,
    /// The offset that is added to every id.
    pub(super) offset: usize,
}

fn check_token_id(id: i128) -> Result<(), Error> {
    let error = Error::OutOfBounds {
        argument: ArgumentName::Id,
        segment: None,
        lo: 0,
        hi: MAX_TOKEN_ID.into(),
        value: id,
    };
    (0..=MAX_TOKEN_ID.into()).contains(&id).then_some(()).ok_or(error)
}

impl<M: Memory> TokenIds<'_, M> {
    /// Checks the offset and the length of the id buffer. The ids themselves are not read.
    pub(super) fn validate(&self, dimensions @ [_, length]: [usize; 2]) -> Result<(), Error> {
        // Without ids, the largest id is the offset plus the last column. With ids, only the offset itself
        // can be checked here.
        let last_column = if self.column_ids.is_some() { 0 } else { length.saturating_sub(1) };
        check_token_id(self.offset as i128 + last_column as i128)?;
        self.column_ids.map_or(Ok(()), |ids| ids.check_buffer_len(dimensions))
    }
}

impl TokenIds<'_, HostMemory> {
    /// Checks the range of each id, and returns whether any column is *empty*, which means that its id is −1.
    /// [`validate`](Self::validate) must have succeeded.
    pub(super) fn check_ids_and_detect_empty(&self, dimensions: [usize; 2]) -> Result<bool, Error> {
        let valid_ids = NO_ID..=MAX_TOKEN_ID - self.offset as i64;
        let mut has_empty_columns = false;
        for ids in self.column_ids.into_iter().flat_map(|ids| ids.distinct_rows(dimensions)) {
            let [min_id, max_id] = dispatch(MinMaxIdOp(ids));
            let is_valid = valid_ids.contains(&min_id) && valid_ids.contains(&max_id);
            if !is_valid && let Some(&id) = ids.iter().find(|id| !valid_ids.contains(id)) {
                // Report the first invalid id. A negative id is reported without the offset, which could make
                // it valid.
                check_token_id(i128::from(id) + if id < 0 { 0 } else { self.offset as i128 })?;
            }
            has_empty_columns |= min_id == NO_ID;
        }
        Ok(has_empty_columns)
    }

    /// Returns the id of a column of `row`, including the offset.
    pub(super) fn token_id(&self, row: usize, column: u32) -> i32 {
        let id = self.column_ids.map_or(column.into(), |ids| ids.ids[row * ids.pitch + column as usize]);
        (id + self.offset as i64) as i32
    }
}

/// Computes the minimum and the maximum of the ids and 0. Including 0 is harmless, because 0 is a valid id.
/// The loop is vectorised because a scalar loop would take longer than the sampling itself.
struct MinMaxIdOp<'a>(&'a [i64]);

impl SimdOp for MinMaxIdOp<'_> {
    type Output = [i64; 2];

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> [i64; 2] {
        let (mut min_id, mut max_id) = (0, 0);
        for &id in self.0 {
            (min_id, max_id) = (min_id.min(id), max_id.max(id));
        }
        [min_id, max_id]
    }
}
