//! What is tunable: thread-block shapes, chunk sizes and thresholds, as plain data.
//!
//! A policy holds what a kernel is compiled with and what a launch may choose within; the cluster width and the amount
//! of shared memory are chosen per launch. Thresholds at which another *backend* takes over are not tunables of either
//! backend: they live in [`selector`](crate::selector).

mod baseline;
mod baseline_memory;
mod cluster;
mod cluster_filter;
mod cluster_rows;
mod collect;
mod cost;
mod grid;
mod grid_tile;
mod order;
mod prefilter;
mod register_tile;
mod select;
mod stage;
mod subwarp;
pub mod tunables;

pub use baseline::{
    BASELINE_TILES, BaselineTile, WARP_PER_SEGMENT_MAX_K, WARP_PER_SEGMENT_MAX_SIZE, baseline_tile_for,
};
pub use baseline_memory::{BlockMemory, WarpMemory, word_bytes};
pub use cluster::{ClusterPolicy, ClusterShape, ClusterSizing, PolicyError, Streaming};
pub use cluster_filter::ClusterFilter;
pub use cluster_rows::ClusterRows;
pub use collect::CollectMemory;
pub use cost::{CostModel, FilterCosts, PrefilterCosts, Time};
pub use grid::{GridMemory, GridPolicy, GridWorkspace, GroupOrderMemory, sample_rank};
pub use grid_tile::{GridTileWorkspace, SegmentLines};
pub use order::{CLUSTER_SORTS_UP_TO, OrderMemory, OrderPolicy, SortedBy, Workspace};
pub use prefilter::Prefilter;
pub use register_tile::RegisterTile;
pub use select::SelectMemory;
pub use stage::StageMemory;
pub use subwarp::SubwarpTile;
