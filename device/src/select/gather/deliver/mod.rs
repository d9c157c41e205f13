//! How candidates reach the block that selects.

#[cfg(feature = "cluster")]
pub(super) mod cluster;
pub(super) mod workspace;
