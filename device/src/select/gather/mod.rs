//! Each block finds candidates, they are delivered, and one block selects from them.

pub mod cooperative;
pub mod delegates_workspace;
mod deliver;
mod find;
mod finish;
#[cfg(feature = "cluster")]
pub mod held_cluster;
pub mod held_workspace;
#[cfg(feature = "cluster")]
pub mod sampled_cluster;
