//! Describes which public calls run each kernel module, for the manual's list of calls with untested kernels.

use std::collections::BTreeSet;

/// Calls that share their modules. The manual names them in this order, the selections first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Calls {
    Serving,
    Prefill,
    ShortRows,
    LongRows,
    Columns,
    LargeSorts,
    OptionsInOtherLaunches,
    Sampling,
    Routing,
    Merging,
    Placing,
    Sharded,
}

impl Calls {
    const fn words(self) -> &'static str {
        match self {
            Self::Serving => "`topk` and `select` of floats, or with lengths or options",
            Self::Prefill => "`topk` and `select` in a prefill",
            Self::ShortRows => "`topk` and `select` of short rows",
            Self::Columns => {
                "`topk` and `select` with a small `k`, along an inner dimension or on short rows with a mask or 64-bit keys"
            }
            Self::LongRows => "`topk` and `select` of long rows outside the fast path",
            Self::LargeSorts => "sorted results for a large `k`",
            Self::OptionsInOtherLaunches => "masks and other options where they take extra launches",
            Self::Sampling => "`sample`, `filter_logits` and `log_softmax_topk`",
            Self::Routing => "`route`",
            Self::Merging => "`merge` and `Accumulator`",
            Self::Placing => "`sparsify` and `topk_packed`",
            Self::Sharded => "calls that are sharded among GPUs",
        }
    }
}

/// Names the `calls` one after another. Three kinds together are most selections, and are named as one.
pub(super) fn listed(calls: &BTreeSet<Calls>) -> String {
    let usual = BTreeSet::from([Calls::Serving, Calls::ShortRows, Calls::LongRows]);
    if !calls.is_superset(&usual) {
        return Vec::from_iter(calls.iter().map(|kind| kind.words())).join("; ");
    }
    let not_selections = calls.range(Calls::Sampling..).map(|kind| kind.words());
    Vec::from_iter(["nearly every `topk` and `select`"].into_iter().chain(not_selections)).join("; ")
}

/// Those of a module such as `serving_cluster_32`. Whole names are matched, so that a new module does not get
/// the description of another by its first word.
pub(super) fn calls_of(module: &str) -> Result<Calls, String> {
    let without_bits = module.trim_end_matches(|letter: char| letter.is_ascii_digit());
    Ok(match without_bits.trim_end_matches('_') {
        "serving" | "serving_ascending" | "serving_cluster" | "serving_cluster_ascending" => Calls::Serving,
        "serving_divided" | "serving_divided_ascending" => Calls::Serving,
        "prefill" => Calls::Prefill,
        "columns" => Calls::Columns,
        "network" | "subwarp" | "warp" | "warp_options" | "block" => Calls::ShortRows,
        "sampled_cluster" | "sampled_cooperative" | "sampled_cooperative_options" => Calls::LongRows,
        "radix_resident" | "radix_ring" | "radix_large_k" => Calls::LongRows,
        "sort_block" | "sort_grid" => Calls::LargeSorts,
        "compact" | "map_indices" | "pack_mask" => Calls::OptionsInOtherLaunches,
        "draw" | "draw_cluster" => Calls::Sampling,
        "route" => Calls::Routing,
        "join_lists" => Calls::Merging,
        "place" => Calls::Placing,
        "shard_candidates" => Calls::Sharded,
        _ => return Err(format!("the module `{module}` has no description: add it in {}", file!())),
    })
}
