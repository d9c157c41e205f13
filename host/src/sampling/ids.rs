//! The ids of tokens, where they are not the numbers of their columns.

use crate::cpu::{Simd, SimdOp, dispatch};
use crate::error::{ArgumentName, Error};
use crate::ids::{IdRows, NO_ID};
use crate::memory::{HostMemory, Memory};

/// The last column of the longest row has it.
const MAX_TOKEN_ID: i64 = i32::MAX as i64 - 1;

#[derive(Clone, Copy)]
pub(super) struct TokenIds<'i, M: Memory> {
    pub(super) column_ids: Option<IdRows<'i, M>>,
    /// What is added to these, or to the numbers of the columns.
    pub(super) offset: usize,
}

fn check_token_id(id: i128) -> Result<(), Error> {
    let refused = Error::OutOfBounds {
        argument: ArgumentName::Id,
        segment: None,
        lo: 0,
        hi: MAX_TOKEN_ID.into(),
        value: id,
    };
    (0..=MAX_TOKEN_ID.into()).contains(&id).then_some(()).ok_or(refused)
}

impl<M: Memory> TokenIds<'_, M> {
    /// Checks what the host knows in any memory.
    pub(super) fn validate(&self, dimensions @ [_, length]: [usize; 2]) -> Result<(), Error> {
        let last_column = if self.column_ids.is_some() { 0 } else { length.saturating_sub(1) };
        check_token_id(self.offset as i128 + last_column as i128)?;
        self.column_ids.map_or(Ok(()), |ids| ids.check_buffer_len(dimensions))
    }
}

impl TokenIds<'_, HostMemory> {
    /// Checks each id, after [`validate`](Self::validate). Returns whether any place is empty.
    pub(super) fn check_ids_and_detect_empty(&self, dimensions: [usize; 2]) -> Result<bool, Error> {
        let valid = NO_ID..=MAX_TOKEN_ID - self.offset as i64;
        let mut has_empty_places = false;
        for ids in self.column_ids.into_iter().flat_map(|ids| ids.distinct_rows(dimensions)) {
            let [least, most] = dispatch(MinMaxIdOp(ids));
            let is_valid = valid.contains(&least) && valid.contains(&most);
            if !is_valid && let Some(&id) = ids.iter().find(|id| !valid.contains(id)) {
                check_token_id(i128::from(id) + if id < 0 { 0 } else { self.offset as i128 })?;
            }
            has_empty_places |= least == NO_ID;
        }
        Ok(has_empty_places)
    }

    /// The id of a token of a row, with the offset.
    pub(super) fn token_id(&self, row: usize, token: u32) -> i32 {
        let id = self.column_ids.map_or(token.into(), |ids| ids.ids[row * ids.pitch + token as usize]);
        (id + self.offset as i64) as i32
    }
}

/// Finds the least and the largest of some ids and 0. A scalar loop would take longer than the draw.
struct MinMaxIdOp<'a>(&'a [i64]);

impl SimdOp for MinMaxIdOp<'_> {
    type Output = [i64; 2];

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> [i64; 2] {
        let (mut least, mut most) = (0, 0);
        for &id in self.0 {
            (least, most) = (least.min(id), most.max(id));
        }
        [least, most]
    }
}
