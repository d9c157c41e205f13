//! How a block finds its candidates.

pub(super) mod delegates;
pub(super) mod held;
pub(super) mod sampled;
