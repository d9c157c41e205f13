//! Runs a request on rows that are not evenly spaced, as in a view whose leading dimensions are sliced or
//! permuted.

use super::Request;
use crate::args::Argument;
use crate::cpu::{self, Cpu};
use crate::env::Env;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::validate::HostShape;

impl<'i, K: Key, S: Argument<'i, HostMemory>, O> Request<'i, '_, K, HostMemory, S, O> {
    /// Works like [`run`](Self::run), for rows of equal length that are not evenly spaced. This method is for
    /// the Python package, and may change.
    ///
    /// The *row grid* consists of the view's leading dimensions, which together number the rows. `dimensions`
    /// has the `[size, stride]` of each one, innermost first. The strides are in elements, and replace the
    /// request's own pitch, which should be 0.
    ///
    /// # Errors
    ///
    /// Returns the errors of `run`. Also returns [`Error::NotRows`] unless the request consists of non-empty
    /// rows of equal length, and their number is the product of the sizes.
    #[doc(hidden)]
    pub fn run_on_row_grid(self, env: &Env<Cpu>, dimensions: &'i [[usize; 2]]) -> Result<(), Error> {
        let shape = HostShape::resolve(&self.call)?.with_row_grid(&self.call, dimensions)?;
        cpu::run_checked(&env.engine, self.call, &shape, &Self::spec(env))
    }
}
