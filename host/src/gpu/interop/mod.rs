//! Calls that involve others: host memory, streams of other libraries, and further GPUs.

mod collective;
#[cfg(feature = "cust")]
pub mod cust;
mod raw;
pub(super) mod staged;
