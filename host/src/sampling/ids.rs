//! The ids of tokens, where they are not the numbers of their columns.

use super::Sampling;
use crate::error::{ArgumentName, Error};
use crate::ids::{IdRows, Marks, NO_ID};
use crate::logit::Logit;
use crate::memory::{HostMemory, Memory};
use crate::table::Mask;

/// The last column of the longest row has it.
const MOST: i64 = i32::MAX as i64 - 1;

#[derive(Clone, Copy)]
pub(super) struct Ids<'i, M: Memory> {
    pub(super) of_columns: Option<IdRows<'i, M>>,
    /// What is added to these, or to the numbers of the columns.
    pub(super) offset: usize,
}

fn expect_id(id: i128) -> Result<(), Error> {
    let refused =
        Error::OutOfBounds { argument: ArgumentName::Id, segment: None, lo: 0, hi: MOST.into(), value: id };
    (0..=MOST.into()).contains(&id).then_some(()).ok_or(refused)
}

impl<M: Memory> Ids<'_, M> {
    /// Checks what the host knows in any memory.
    pub(super) fn check(&self, dimensions @ [_, length]: [usize; 2]) -> Result<(), Error> {
        let last_column = if self.of_columns.is_some() { 0 } else { length.saturating_sub(1) };
        expect_id(self.offset as i128 + last_column as i128)?;
        self.of_columns.map_or(Ok(()), |ids| ids.covers(dimensions))
    }
}

impl Ids<'_, HostMemory> {
    /// Checks each id, after [`check`](Self::check).
    pub(super) fn check_each(&self, dimensions: [usize; 2]) -> Result<(), Error> {
        let valid = NO_ID..=MOST - self.offset as i64;
        let mut ids = self.of_columns.into_iter().flat_map(|ids| ids.distinct(dimensions)).flatten();
        ids.find(|id| !valid.contains(id))
            .map_or(Ok(()), |&id| expect_id(i128::from(id) + if id < 0 { 0 } else { self.offset as i128 }))
    }
}

/// The marks of a draw whose columns have ids.
#[derive(Clone, Copy)]
pub(super) struct DrawMarks<W> {
    /// Those of the selection and the draw.
    pub(super) allowed: Marks<W>,
    /// Those of a log-softmax that must ignore the caller's mask.
    pub(super) unmasked: Option<Marks<W>>,
}

impl<W> DrawMarks<W> {
    pub(super) fn of_log_softmax(&self) -> &Marks<W> {
        self.unmasked.as_ref().unwrap_or(&self.allowed)
    }
}

impl<'i, K: Logit, M: Memory> Sampling<'i, '_, K, M> {
    /// `under` gives the marks of the ids under a mask.
    pub(super) fn draw_marks<W>(
        &self,
        mut under: impl FnMut(Option<Mask<'i, M>>) -> Result<Marks<W>, Error>,
    ) -> Result<DrawMarks<W>, Error> {
        let mask = self.candidates.mask;
        let allowed = under(mask)?;
        let unmasked = (mask.is_some() && self.wants_log_softmax()).then(|| under(None)).transpose()?;
        Ok(DrawMarks { allowed, unmasked })
    }
}
