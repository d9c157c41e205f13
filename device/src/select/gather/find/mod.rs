//! How a block finds its candidates.

pub(super) mod held;
