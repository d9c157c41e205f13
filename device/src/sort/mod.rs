//! Kernels that sort more selected items than a selecting kernel does: by one [`block`] for each segment, or
//! by a [`grid`] of them if segments are few.

pub mod block;
pub mod grid;
