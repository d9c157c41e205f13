//! Failures that cost a measurement and not the run.

use super::check::Wrong;
use cluster_topk::cudarc::driver::DriverError;
use cluster_topk::cudarc::driver::sys::CUresult;
use std::error::Error;
use std::fmt::Display;

#[derive(Default)]
pub(crate) struct Skipped {
    /// The number of wrong results so far.
    pub(crate) wrong: usize,
}

impl Skipped {
    /// Prints a note and goes on if the library has refused a call, if the GPU has no room for the buffers,
    /// or if a result is wrong.
    pub(crate) fn unless_done<T: Default>(
        &mut self,
        what: impl Display,
        outcome: Result<T, Box<dyn Error>>,
    ) -> Result<T, Box<dyn Error>> {
        let Err(error) = outcome else { return outcome };
        let is_out_of_memory = |error: &DriverError| error.0 == CUresult::CUDA_ERROR_OUT_OF_MEMORY;
        if !(error.is::<Wrong>()
            || error.is::<cluster_topk::Error>()
            || error.downcast_ref().is_some_and(is_out_of_memory))
        {
            return Err(format!("{what}: {error}").into());
        }
        self.wrong += usize::from(error.is::<Wrong>());
        println!("# skipped {what}: {error}");
        Ok(T::default())
    }
}
