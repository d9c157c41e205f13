//! Rows of a view whose leading dimensions are cropped or permuted.

use super::Request;
use crate::args::Argument;
use crate::cpu::{self, Cpu};
use crate::env::Env;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::validate::HostShape;

impl<'i, K: Key, S: Argument<'i, HostMemory>, O> Request<'i, '_, K, HostMemory, S, O> {
    /// [`run`](Self::run) for rows of one length that have no common pitch. It is for the Python package, and
    /// may change.
    ///
    /// The rows are numbered by `dimensions`: the count and the pitch of each, the innermost first. These
    /// take the place of the request's own pitch, which should be 0.
    ///
    /// # Errors
    ///
    /// Those of `run`, and [`Error::NotRows`] unless the request has exactly those rows.
    #[doc(hidden)]
    pub fn run_on_row_grid(self, env: &Env<Cpu>, dimensions: &'i [[usize; 2]]) -> Result<(), Error> {
        let shape = HostShape::resolve(&self.call)?.with_row_grid(&self.call, dimensions)?;
        cpu::run_checked(&env.engine, self.call, &shape, &Self::spec(env))
    }
}
