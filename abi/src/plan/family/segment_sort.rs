//! A thread block for each segment, which selects by sorting all its keys.

use super::block::overflows_some_tile;
use super::warp::FEW_ITEMS;
use super::{Demand, Family, GUESSED, Launch, Planner};
use crate::plan::sort;
use crate::policy::word_bytes;

pub(super) fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    demand.blocks(1)?;
    let (shape, capacity) = sort::block_for_each_segment(demand, &planner.limits, demand.len().max(1))?;
    let of_keys = u64::from(capacity) * GUESSED.sorted_kilo_key;
    let of_items = u64::from(demand.items()) * GUESSED.sorted_kilo_item;
    let of_segment = (of_keys + of_items) * u64::from(word_bytes(demand.key_width) / 4) / 1024;
    let in_turn = demand.num_segments.div_ceil(planner.limits.multiprocessors.into());
    let time = GUESSED.launch + in_turn * of_segment;
    let kernel = kernel_for!(demand.key_width, "sort_block", "_segment");
    Some(Launch {
        has_sound_estimate: is_large_sorted_share(demand),
        ..Launch::of(Family::Sort, kernel, shape, sort::params(shape, capacity), capacity, time)
    })
}

/// Whether so many items are sorted that the sort may as well take all keys.
fn is_large_sorted_share(demand: &Demand) -> bool {
    /// Segments that fill no more than half of a warp.
    const SHORT: u32 = 256;
    /// At this share both ways take about as long, unless an outlier crowds the buckets of the other.
    const KEYS_PER_ITEM: u32 = 8;
    if demand.len() <= SHORT || demand.sorted() <= FEW_ITEMS {
        return false;
    }
    if !demand.is_known {
        // The numbers are only bounds, and the sort is slow for small ones. But a network is slower still.
        return demand.lengths_vary && overflows_some_tile(demand);
    }
    demand.sorted() >= demand.len() / KEYS_PER_ITEM
}

/// Whether the sort beats the other families of the baseline, whose guesses leave out their own sorts.
pub(in crate::plan) fn selects_by_sorting(planner: &Planner, demand: &Demand) -> bool {
    !demand.has_options && launch(planner, demand).is_some_and(|launch| launch.has_sound_estimate)
}
