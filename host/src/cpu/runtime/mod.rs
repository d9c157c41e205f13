//! The engine's interface to the machine: threads, scratch memory, SIMD, strided loads and prefetching.

#[cfg(feature = "rayon")]
pub(crate) mod lent;
#[cfg_attr(not(feature = "rayon"), path = "serial.rs")]
pub(super) mod parallel;
pub(super) mod prefetch;
pub(super) mod scratch;
pub(super) mod simd;
pub(super) mod strided;
pub(super) mod workers;
