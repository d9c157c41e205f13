//! Connects the GPU engine to host memory, to other libraries, and to other GPUs.
//!
//! | module | subject |
//! | --- | --- |
//! | `staged` | runs a call on host buffers, by copying them to the GPU and back |
//! | `raw`, `cust` | accept raw CUDA streams, and the streams and buffers of the cust crate |
//! | `collective` | the device operations that a call across several GPUs needs |

mod collective;
#[cfg(feature = "cust")]
pub mod cust;
mod raw;
pub(super) mod staged;
