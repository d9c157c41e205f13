//! The agents of the device crate, run on the CPU under the emulator's scheduler and judged by the oracle.
//!
//! A failure names the agent, the schedule and the request; all three replay it. `cargo xtask soak` runs all seeds.

mod agents;
mod bucket_sort;
mod changing_keys;
mod cluster;
mod cluster_filter;
mod cluster_tile;
mod contracts;
mod grid;
mod grid_prefilter;
mod grid_tile;
mod group_order;
mod held_tile;
mod hostile;
mod large_k;
mod masked;
mod matrix;
mod mutation;
mod order;
mod ordered;
mod params;
mod pipeline;
mod planned;
mod probe;
mod read_once;
mod runner;
mod runs;
mod skewed;
mod soak;
mod stages;
mod stream;
mod subwarp;
mod ties;
mod top_k;
mod warp_sort;

use cluster_topk_tests::generators::some;

/// The part of a key type in `all` seeds, in runs of `run`. A kernel is made for a width of keys and a flag says how their bits are ordered, so the
/// types of a width share the seeds.
fn seeds<K: cluster_topk::Key>(all: u64, run: u64) -> impl Iterator<Item = u64> {
    use cluster_topk::KeyType as T;
    let (types, own) = match K::TYPE {
        T::U8 => (2, 0),
        T::I8 => (2, 1),
        T::U16 => (4, 0),
        T::I16 => (4, 1),
        T::F16 => (4, 2),
        T::BF16 => (4, 3),
        T::F32 | T::F64 => (3, 0),
        T::U32 | T::U64 => (3, 1),
        T::I32 | T::I64 => (3, 2),
    };
    let own: Vec<u64> = (0..all).filter(|seed| seed / run % types == own).collect();
    let count = some(own.len() as u64);
    own.into_iter().take(count as usize)
}
