//! The table of all kernels. For each kernel it gives the name of the entry point, the launch bounds, and the
//! function that the kernel runs, with its generic arguments.
//!
//! A *family* is a set of kernels that run the same algorithm, such as `warp`. A *form* is one of several
//! compiled versions of a kernel: the plain one, the one that supports options, or the one that writes its
//! items by ascending index.

#![allow(unused_imports, reason = "each build compiles only some of the entry points, or none")]

use crate::apps::compact::{collect, kth, transpose, write_items};
use crate::apps::{join_lists, map_indices, pack_mask, route, sampling, scatter_and_pack, shard_candidates};
#[cfg(feature = "cluster")]
use crate::select::cluster_radix::{self, DefaultTuning, LargeKTuning, RingTuning};
#[cfg(target_arch = "nvptx64")]
use crate::select::{columns, prefill, serving};
use crate::select::{gather, network, warp};
use crate::sort;
use cluster_topk_abi::params::*;
use cluster_topk_abi::policy::tunables::*;

/// What `cargo xtask device build` needs to know about a kernel's entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kernel {
    /// The entry point's symbol: the name of its module, plus a suffix that is unique within the module.
    pub entry: &'static str,
    /// The name of the CUDA module that contains the kernel, such as `warp_options_32`. It consists of the
    /// kernel's family, its form (if any) and the key width in bits.
    pub module: &'static str,
    /// The maximum number of threads per block (`.maxntid`).
    pub max_threads: u32,
    /// The number of blocks that must fit on an SM at once, which limits the registers per thread
    /// (`.minnctapersm`).
    pub min_blocks_per_sm: u32,
    /// Whether the kernel runs one of the [selection algorithms](crate::select), or sorts their results. It
    /// is false for the kernels of [`apps`](crate::apps), and also for the column kernels, which have
    /// [`is_columns`](Self::is_columns) set instead.
    pub selects_or_sorts: bool,
    /// Whether the kernel uses clusters. If so, it is compiled for sm_90. Every other kernel is compiled for
    /// sm_80.
    pub needs_cluster: bool,
    /// Whether the kernel is compiled with the feature `options`. It is false for
    /// `sampled_cooperative_options`, which supports options without that feature.
    pub has_options: bool,
    /// Whether this is a serving kernel, which is compiled with the feature `serving`.
    pub is_serving: bool,
    /// Whether this is the form of a serving kernel that writes its items by ascending index. That form is
    /// compiled with the features `serving` and `ascending`.
    pub is_ascending: bool,
    /// Whether this is a prefill kernel, which is compiled with the feature `prefill`.
    pub is_prefill: bool,
    /// Whether this is a column kernel, which is compiled with the feature `columns`.
    pub is_columns: bool,
}

/// Defines the entry points and [`KERNELS`] from a table. Each entry of the table has this syntax:
///
/// ```text
/// target "family" "suffix", threads per block: function[parameter type],
///     key bits => blocks per SM, … | form: key bits => blocks per SM, …;
/// ```
///
/// The target is `cluster` if the kernel needs clusters, and otherwise `any`. One kernel is defined for each
/// listed key width, and `function` can use `K` for the unsigned integer type of that width.
///
/// The part from `|` on is optional. Its form is `options` or `ascending`, and it adds kernels named
/// `family_form`, which are compiled with the Cargo feature of the same name as the form.
macro_rules! kernels {
    ($($target:ident $family:literal $suffix:literal, $threads:tt: $run:path[$params:ident], $($bits:tt => $blocks:tt),+
        $(| $form:ident: $($form_bits:tt => $form_blocks:tt),+)?;)*) => {
        /// All entry points, including those that the current build does not compile.
        pub const KERNELS: &[Kernel] = &[$(
            $(kernels!(@row $target concat!($family, "_", $bits), $suffix, $threads, $blocks, plain, $params),)+
            $($(kernels!(@row $target concat!($family, "_", stringify!($form), "_", $form_bits), $suffix, $threads, $form_blocks, $form, $params),)+)?
        )*];
        $(
            $(#[cfg(not(any(feature = "options", feature = "ascending")))] kernels! {
                @entry $params $target concat!($family, "_", $bits, $suffix), $bits, $run, $params
            })+
            $($(kernels! {
                @form $form $params $target concat!($family, "_", stringify!($form), "_", $form_bits, $suffix), $form_bits, $run, $params
            })+)?
        )*
    };
    // The remaining rules are internal. `@row` builds one element of `KERNELS`, and the one-line rules after
    // it compute the element's flags.
    (@row $target:ident $module:expr, $suffix:literal, $threads:tt, $blocks:tt, $form:ident, $params:ident) => {
        Kernel {
            entry: concat!($module, $suffix),
            module: $module,
            max_threads: $threads,
            min_blocks_per_sm: $blocks,
            selects_or_sorts: kernels!(@selects_or_sorts $params),
            needs_cluster: kernels!(@is_cluster $target),
            has_options: kernels!(@has_options $form),
            is_serving: kernels!(@is_serving $params),
            is_ascending: kernels!(@is_ascending $form),
            is_prefill: kernels!(@is_prefill $params),
            is_columns: kernels!(@is_columns $params),
        }
    };
    (@selects_or_sorts KernelParams) => { true };
    (@selects_or_sorts ServingParams) => { true };
    (@selects_or_sorts PrefillParams) => { true };
    (@selects_or_sorts SortParams) => { true };
    (@selects_or_sorts GridSortParams) => { true };
    (@selects_or_sorts $params:ident) => { false };
    (@has_options options) => { true };
    (@has_options $form:ident) => { false };
    (@is_ascending ascending) => { true };
    (@is_ascending $form:ident) => { false };
    (@is_serving ServingParams) => { true };
    (@is_serving $params:ident) => { false };
    (@is_prefill PrefillParams) => { true };
    (@is_prefill $params:ident) => { false };
    (@is_columns ColumnParams) => { true };
    (@is_columns $params:ident) => { false };
    (@is_cluster any) => { false };
    (@is_cluster cluster) => { true };
    // The argument of the kernel's function. The serving, prefill and column kernels get a handle from which
    // they load each parameter on demand. The handle refers to the PTX symbol, so `let _` marks the Rust
    // parameter as used. All other kernels get a reference.
    (@argument ServingParams, $params:ident, $name:expr) => {{ let _ = &$params; crate::arch::parameter::kernel_parameter!($name) }};
    (@argument PrefillParams, $params:ident, $name:expr) => { kernels!(@argument ServingParams, $params, $name) };
    (@argument ColumnParams, $params:ident, $name:expr) => { kernels!(@argument ServingParams, $params, $name) };
    (@argument $type:ident, $params:ident, $name:expr) => { &$params };
    (@key 8) => { u8 };
    (@key 16) => { u16 };
    (@key 32) => { u32 };
    (@key 64) => { u64 };
    // Each of `@form`, `@entry` and `@for` drops the kernel unless this build has the matching Cargo
    // features. `@define` then emits the entry point.
    (@form options $($rest:tt)*) => { #[cfg(feature = "options")] kernels! { @entry $($rest)* } };
    (@form ascending $($rest:tt)*) => { #[cfg(feature = "ascending")] kernels! { @entry $($rest)* } };
    (@entry ServingParams $($rest:tt)*) => { #[cfg(feature = "serving")] kernels! { @for $($rest)* } };
    (@entry PrefillParams $($rest:tt)*) => { #[cfg(feature = "prefill")] kernels! { @for $($rest)* } };
    (@entry ColumnParams $($rest:tt)*) => { #[cfg(feature = "columns")] kernels! { @for $($rest)* } };
    (@entry $params:ident $($rest:tt)*) => { #[cfg(not(any(feature = "serving", feature = "prefill", feature = "columns")))] kernels! { @for $($rest)* } };
    (@for any $($rest:tt)*) => { #[cfg(not(feature = "cluster"))] kernels! { @define $($rest)* } };
    (@for cluster $($rest:tt)*) => { #[cfg(feature = "cluster")] kernels! { @define $($rest)* } };
    (@define $name:expr, $bits:tt, $run:path, $params:ident) => {
        #[cfg(all(target_arch = "nvptx64", feature = "entry-points"))]
        const _: () = {
            #[allow(dead_code, reason = "some kernels are not generic over the key type")]
            type K = kernels!(@key $bits);

            #[unsafe(export_name = $name)]
            unsafe extern "ptx-kernel" fn entry(params: $params) {
                // SAFETY: the host launches the kernel within the table's launch bounds, with the shared
                // memory that the function requires, and with parameters that describe live device memory.
                unsafe { $run(kernels!(@argument $params, params, $name)) }
            }
        };
    };
}

/// Calls [`kernels`] with one entry for each tile size in `cluster_topk_abi::with_tiles`, followed by the
/// other entries. A *tile* is the set of registers in which a subwarp, a warp or a block holds a segment.
macro_rules! kernels_with_tiles {
    ([$($family:ident $target:ident $module:literal $suffix:literal, $block:literal: $keys:literal $(/ $groups:literal)? x $threads:literal,
        $($bits:tt => $blocks:tt),+ $(| options: $($option_bits:tt => $option_blocks:tt),+)?;)*] $($others:tt)*) => {
        kernels! {
            $($target $module $suffix, $block: tiled::$family::<K, $keys, $($groups,)? $threads>[KernelParams],
                $($bits => $blocks),+ $(| options: $($option_bits => $option_blocks),+)?;)*
            $($others)*
        }
    };
}

/// The kernel functions, under the family names that the table of tile sizes uses. The two block families run
/// the same function, with different numbers of threads.
mod tiled {
    pub(super) use crate::select::block::{run as Block, run as BlockOfMoreThreads};
    pub(super) use crate::select::{subwarp::run as Subwarp, warp::run_tile as Warp};
}

cluster_topk_abi::with_tiles!(kernels_with_tiles! {
    any "network" "", 128: network::run::<K>[KernelParams], 8 => 8, 16 => 8, 32 => 8;
    // The generic argument after `K` is the number of warps per block.
    any "warp" "_by_length", 128: warp::run_by_length::<K, 4>[KernelParams], 16 => 6, 32 => 6 | options: 16 => 6, 32 => 6;

    // The gather algorithm, on a cluster and on a grid. Despite its name, the grid kernel does not use a
    // cooperative launch. Its last two generic arguments are the number of histogram buckets, and whether it
    // supports options.
    cluster "sampled_cluster" "", SAMPLED_CLUSTER_THREADS: gather::sampled_cluster::run::<K, SAMPLED_CLUSTER_THREADS>[KernelParams],
        8 => SAMPLED_CLUSTER_BLOCKS_PER_SM, 16 => SAMPLED_CLUSTER_BLOCKS_PER_SM, 32 => SAMPLED_CLUSTER_BLOCKS_PER_SM, 64 => SAMPLED_CLUSTER_BLOCKS_PER_SM;
    any "sampled_cooperative" "", GRID_THREADS: gather::grid::run::<K, GRID_THREADS, 2048, false>[KernelParams],
        8 => 1, 16 => 1, 32 => 1, 64 => 1;
    // The grid kernel's form with options writes its items in the same way as a kernel without options, so it
    // is compiled without the feature `options`.
    any "sampled_cooperative_options" "", GRID_THREADS: gather::grid::run::<K, GRID_THREADS, 2048, true>[KernelParams],
        16 => 1, 32 => 1;

    // The cluster radix algorithm. Its three families differ only in the tuning type after `K`.
    cluster "radix_resident" "", RADIX_THREADS: cluster_radix::run::<K, DefaultTuning>[KernelParams],
        8 => RADIX_BLOCKS_PER_SM, 16 => RADIX_BLOCKS_PER_SM, 32 => RADIX_BLOCKS_PER_SM, 64 => RADIX_BLOCKS_PER_SM;
    cluster "radix_ring" "", RADIX_THREADS: cluster_radix::run::<K, RingTuning<DefaultTuning>>[KernelParams],
        8 => RADIX_BLOCKS_PER_SM, 16 => RADIX_BLOCKS_PER_SM, 32 => RADIX_BLOCKS_PER_SM, 64 => RADIX_BLOCKS_PER_SM;
    cluster "radix_large_k" "", RADIX_THREADS: cluster_radix::run::<K, LargeKTuning<DefaultTuning>>[KernelParams],
        8 => RADIX_BLOCKS_PER_SM, 16 => RADIX_BLOCKS_PER_SM, 32 => RADIX_BLOCKS_PER_SM, 64 => RADIX_BLOCKS_PER_SM;

    // The suffix is the number of threads per block. The `bool` says whether the blocks form clusters.
    any "serving" "_t256", 256: serving::run::<K, 256, false>[ServingParams], 16 => 4, 32 => 4 | ascending: 16 => 4, 32 => 4;
    any "serving" "_t512", 512: serving::run::<K, 512, false>[ServingParams], 16 => 2, 32 => 2 | ascending: 16 => 2, 32 => 2;
    any "serving" "_t1024", 1024: serving::run::<K, 1024, false>[ServingParams], 16 => 1, 32 => 1 | ascending: 16 => 1, 32 => 1;
    any "serving_divided" "_t512", 512: serving::divided::run::<K, 512>[ServingParams], 16 => 2, 32 => 2 | ascending: 16 => 2, 32 => 2;
    any "serving_divided" "_t1024", 1024: serving::divided::run::<K, 1024>[ServingParams], 16 => 1, 32 => 1 | ascending: 16 => 1, 32 => 1;
    cluster "serving_cluster" "_t256", 256: serving::run::<K, 256, true>[ServingParams], 16 => 4, 32 => 4 | ascending: 16 => 4, 32 => 4;
    cluster "serving_cluster" "_t512", 512: serving::run::<K, 512, true>[ServingParams], 16 => 2, 32 => 2 | ascending: 16 => 2, 32 => 2;
    cluster "serving_cluster" "_t1024", 1024: serving::run::<K, 1024, true>[ServingParams], 16 => 1, 32 => 1 | ascending: 16 => 1, 32 => 1;

    // The generic arguments after `K` are the threads per block, and the vector loads in flight per thread.
    any "prefill" "_t32", 32: prefill::run::<K, 32, 8>[PrefillParams], 16 => 32, 32 => 32;
    any "prefill" "_t64", 64: prefill::run::<K, 64, 4>[PrefillParams], 16 => 18, 32 => 20;
    any "prefill" "_t128", 128: prefill::run::<K, 128, 4>[PrefillParams], 16 => 9, 32 => 10;
    any "prefill" "_t256", 256: prefill::run::<K, 256, 8>[PrefillParams], 16 => 4, 32 => 4;

    // The number in the suffix, which is also the generic argument after `K`, is the largest `k` that the
    // kernel handles.
    any "columns" "_k1", 256: columns::run::<K, 1>[ColumnParams], 8 => 5, 16 => 5, 32 => 5, 64 => 4;
    any "columns" "_k2", 256: columns::run::<K, 2>[ColumnParams], 8 => 5, 16 => 5, 32 => 5, 64 => 4;
    any "columns" "_k4", 256: columns::run::<K, 4>[ColumnParams], 8 => 5, 16 => 5, 32 => 4, 64 => 4;
    any "columns" "_k8", 256: columns::run::<K, 8>[ColumnParams], 8 => 4, 16 => 4, 32 => 4, 64 => 3;
    any "columns" "_k16", 256: columns::run::<K, 16>[ColumnParams], 8 => 4, 16 => 4, 32 => 3, 64 => 2;

    any "sort_block" "", 1024: sort::block::run::<K, { sort::items_per_thread::<K>() }>[SortParams], 8 => 1, 16 => 1, 32 => 1, 64 => 1;
    any "sort_block" "_segment", 1024: sort::segment::run::<K, { sort::items_per_thread::<K>() }>[KernelParams], 8 => 1, 16 => 1, 32 => 1, 64 => 1;
    // 2048 is the number of histogram buckets.
    any "sort_grid" "", GRID_THREADS: sort::grid::run::<K, { sort::items_per_thread::<K>() }, GRID_THREADS, 2048>[GridSortParams],
        8 => 1, 16 => 1, 32 => 1, 64 => 1;
    any "sort_grid" "_small", GRID_THREADS: sort::grid::run::<K, { sort::SMALL_ITEMS_PER_THREAD }, GRID_THREADS, 2048>[GridSortParams],
        8 => 1, 16 => 1, 32 => 1, 64 => 1;

    // The generic argument after `K` is the number of threads per block.
    any "compact" "_collect", 256: collect::run::<K, 256>[CollectParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "compact" "_collect_t32", 32: collect::run::<K, 32>[CollectParams], 8 => 32, 16 => 32, 32 => 32, 64 => 32;
    any "compact" "_transpose", 256: transpose::run::<K>[TransposeParams], 8 => 6, 16 => 6, 32 => 6, 64 => 4;
    any "compact" "_find_kth", 256: kth::find_kth_key::<K, 256>[KthParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "compact" "_find_kth_t32", 32: kth::find_kth_key::<K, 32>[KthParams], 8 => 32, 16 => 32, 32 => 32, 64 => 32;
    any "compact" "_count_kth", 256: kth::count_better_and_ties::<K, 256>[KthParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "compact" "_count_kth_t32", 32: kth::count_better_and_ties::<K, 32>[KthParams], 8 => 32, 16 => 32, 32 => 32, 64 => 32;
    any "compact" "_write", 256: write_items::run::<K, 256>[WriteItemsParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "shard_candidates" "", 256: shard_candidates::run::<K, 256>[ShardCandidateParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    // The number in the suffix is the number of experts per lane. Each kernel handles logits of any width.
    any "route" "x4", 128: route::by_warp::run::<4>[RouteParams], 32 => 10;
    any "route" "x8", 128: route::by_warp::run::<8>[RouteParams], 32 => 8;
    any "route" "x12", 128: route::by_warp::run::<12>[RouteParams], 32 => 6;
    any "route" "x16", 128: route::by_warp::run::<16>[RouteParams], 32 => 5;
    any "route" "x32", 128: route::by_warp::run::<32>[RouteParams], 32 => 3;
    any "route" "x64", 128: route::by_warp::run::<64>[RouteParams], 32 => 2;
    any "route" "_by_block", 512: route::by_block::run[RouteParams], 32 => 2;
    // The `draw` kernels sample tokens, write the log-probabilities of given tokens (`_log_softmax`), or
    // write rows with the removed tokens set to −∞ (`_filter`). The `bool` says whether the caller passes
    // token ids.
    any "draw" "_sorted", 1024: sampling::sorted::run::<K>[SamplingParams], 16 => 1, 32 => 1;
    any "draw" "_unsorted", 1024: sampling::unsorted::run::<K, false>[SamplingParams], 16 => 1, 32 => 1;
    any "draw" "_unsorted_ids", 1024: sampling::unsorted::run::<K, true>[SamplingParams], 16 => 1, 32 => 1;
    any "draw" "_log_softmax", 1024: sampling::log_softmax::run::<K>[LogSoftmaxParams], 16 => 1, 32 => 1;
    any "draw" "_filter", 1024: sampling::filter::run::<K>[FilterParams], 16 => 1, 32 => 1;
    any "draw" "_short", 256: sampling::short_rows::sample::<K, false>[TeamSamplingParams], 16 => 2, 32 => 2;
    any "draw" "_short_ids", 256: sampling::short_rows::sample::<K, true>[TeamSamplingParams], 16 => 2, 32 => 2;
    any "draw" "_short_log_softmax", 256: sampling::short_rows::log_softmax::<K>[TeamLogSoftmaxParams], 16 => 2, 32 => 2;
    any "draw" "_short_filter", 256: sampling::short_rows::filter::<K>[TeamFilterParams], 16 => 2, 32 => 2;
    cluster "draw_cluster" "_unsorted", 1024: sampling::unsorted::run::<K, false>[SamplingParams], 16 => 1, 32 => 1;
    cluster "draw_cluster" "_unsorted_ids", 1024: sampling::unsorted::run::<K, true>[SamplingParams], 16 => 1, 32 => 1;
    cluster "draw_cluster" "_log_softmax", 1024: sampling::log_softmax::run::<K>[LogSoftmaxParams], 16 => 1, 32 => 1;
    cluster "draw_cluster" "_filter", 1024: sampling::filter::run::<K>[FilterParams], 16 => 1, 32 => 1;
    any "join_lists" "", 256: join_lists::run::<K>[JoinParams], 8 => 3, 16 => 3, 32 => 3, 64 => 3;
    any "join_lists" "_mark", 256: join_lists::write_id_mask[IdMaskParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    // The `place` kernels write the selected items as sparse rows or as packed rows.
    any "place" "_scatter", 256: scatter_and_pack::scatter::<K, 256>[ScatterParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "place" "_count", 256: scatter_and_pack::count_items[CountItemsParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "place" "_list", 1024: scatter_and_pack::write_offsets_and_list[PackParams], 8 => 1, 16 => 1, 32 => 1, 64 => 1;
    any "place" "_pack", 256: scatter_and_pack::pack::<K, 256>[PackParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    // These two kernels read no keys, so one version of each handles all key widths.
    any "map_indices" "", 256: map_indices::run::<256>[MapIndicesParams], 32 => 4;
    any "pack_mask" "", 256: pack_mask::run[PackMaskParams], 32 => 6;
});
