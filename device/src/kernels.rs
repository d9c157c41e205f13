//! The kernels: the entry point of each, the function that it runs with its compile-time parameters, and its launch bounds.

#![allow(unused_imports, reason = "a build compiles a part of the entry points, or none")]

use crate::apps::compact::{collect, kth, write_items};
use crate::apps::{draw, join_lists, map_indices, route, shard_candidates};
#[cfg(feature = "cluster")]
use crate::select::cluster_radix::{self, DefaultTuning, LargeK, Streaming};
use crate::select::{block, gather, serving, subwarp, warp};
use crate::sort;
use cluster_topk_abi::params::*;
use cluster_topk_abi::policy::tunables::*;

/// What the device build must know about an entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kernel {
    /// The symbol: the module, and what tells its kernels apart.
    pub entry: &'static str,
    /// The module that it is stored in: the family and the bits of a key.
    pub module: &'static str,
    /// The greatest number of threads of a block (`.maxntid`).
    pub max_threads: u32,
    /// How many blocks fit a multiprocessor at once, as far as registers go (`.minnctapersm`).
    pub min_blocks: u32,
    /// Whether it needs sm_90. It is then compiled for sm_90, every other kernel for sm_80 alone.
    pub needs_cluster: bool,
    /// Whether it is the options form of a plain kernel. It is then compiled with the feature `options`.
    pub has_options: bool,
    /// Whether it is a serving kernel. It is then compiled with the feature `serving`.
    pub is_serving: bool,
}

/// Defines entry points, and [`KERNELS`]. A line reads
///
/// ```text
/// target "family" "suffix", threads: function[parameter type], bits of a key => blocks of a multiprocessor, … | options: bits => blocks, …;
/// ```
///
/// The target is `any` GPU, or one with a `cluster`. In the function, `K` is the key. The last part adds the kernels of the family `family_options`.
macro_rules! kernels {
    ($($target:ident $family:literal $suffix:literal, $threads:tt: $run:path[$params:ident], $($bits:tt => $blocks:tt),+
        $(| options: $($option_bits:tt => $option_blocks:tt),+)?;)*) => {
        /// Every entry point.
        pub const KERNELS: &[Kernel] = &[$(
            $(kernels!(@row $target concat!($family, "_", $bits), $suffix, $threads, $blocks, false, $params),)+
            $($(kernels!(@row $target concat!($family, "_options_", $option_bits), $suffix, $threads, $option_blocks, true, $params),)+)?
        )*];
        $(
            $(#[cfg(not(feature = "options"))] kernels! { @entry $params $target concat!($family, "_", $bits, $suffix), $bits, $run, $params })+
            $($(#[cfg(feature = "options")] kernels! {
                @entry $params $target concat!($family, "_options_", $option_bits, $suffix), $option_bits, $run, $params
            })+)?
        )*
    };
    (@row $target:ident $module:expr, $suffix:literal, $threads:tt, $blocks:tt, $has_options:literal, $params:ident) => {
        Kernel {
            entry: concat!($module, $suffix),
            module: $module,
            max_threads: $threads,
            min_blocks: $blocks,
            needs_cluster: kernels!(@is_cluster $target),
            has_options: $has_options,
            is_serving: kernels!(@is_serving $params),
        }
    };
    (@is_serving ServingParams) => { true };
    (@is_serving $params:ident) => { false };
    (@is_cluster any) => { false };
    (@is_cluster cluster) => { true };
    (@argument ServingParams, $params:ident, $name:expr) => {{ let _ = $params; crate::arch::parameter::of_kernel!($name) }};
    (@argument $type:ident, $params:ident, $name:expr) => { &$params };
    (@key 8) => { u8 };
    (@key 16) => { u16 };
    (@key 32) => { u32 };
    (@key 64) => { u64 };
    (@entry ServingParams $($rest:tt)*) => { #[cfg(feature = "serving")] kernels! { @for $($rest)* } };
    (@entry $params:ident $($rest:tt)*) => { #[cfg(not(feature = "serving"))] kernels! { @for $($rest)* } };
    (@for any $($rest:tt)*) => { #[cfg(not(feature = "cluster"))] kernels! { @define $($rest)* } };
    (@for cluster $($rest:tt)*) => { #[cfg(feature = "cluster")] kernels! { @define $($rest)* } };
    (@define $name:expr, $bits:tt, $run:path, $params:ident) => {
        #[cfg(all(target_arch = "nvptx64", feature = "entry-points"))]
        const _: () = {
            #[allow(dead_code, reason = "some kernels are for one type")]
            type K = kernels!(@key $bits);

            #[unsafe(export_name = $name)]
            unsafe extern "ptx-kernel" fn entry(params: $params) {
                // SAFETY: the host launches with the table's bounds, the shared memory that the function asks for, and parameters that describe
                // live device memory.
                unsafe { $run(kernels!(@argument $params, params, $name)) }
            }
        };
    };
}

kernels! {
    // The suffix is the longest segment.
    any "subwarp" "x64", 128: subwarp::run::<K, 16, 4>[KernelParams], 8 => 6, 16 => 6, 32 => 6;
    any "subwarp" "x128", 128: subwarp::run::<K, 32, 4>[KernelParams], 8 => 5, 16 => 5, 32 => 6;
    any "subwarp" "x256", 128: subwarp::run::<K, 32, 8>[KernelParams], 8 => 5, 16 => 6, 32 => 6;

    // The keys of a lane.
    any "warp" "x2", 128: warp::run::<K, 2, 4>[KernelParams], 8 => 5, 16 => 5, 32 => 5, 64 => 5;
    any "warp" "x4", 128: warp::run::<K, 4, 4>[KernelParams], 8 => 7, 16 => 7, 32 => 7, 64 => 6;
    any "warp" "x8", 128: warp::run::<K, 8, 4>[KernelParams], 8 => 7, 16 => 7, 32 => 7, 64 => 6 | options: 16 => 7, 32 => 7;
    any "warp" "x16", 128: warp::run::<K, 16, 4>[KernelParams], 8 => 6, 16 => 6, 32 => 6, 64 => 5;
    any "warp" "x32", 128: warp::run::<K, 32, 4>[KernelParams], 8 => 5, 16 => 6, 32 => 6, 64 => 3 | options: 16 => 6, 32 => 6;
    any "warp" "_by_length", 128: warp::run_by_length::<K, 4>[KernelParams], 16 => 6, 32 => 6 | options: 16 => 6, 32 => 6;

    // The longest segment, and the threads of the form for few segments.
    any "block" "x1024", 128: block::run::<K, 8, 1, 128>[KernelParams], 8 => 7, 16 => 7, 32 => 7, 64 => 5;
    any "block" "x2048", 128: block::run::<K, 16, 2, 128>[KernelParams], 8 => 7, 16 => 7, 32 => 7, 64 => 5;
    any "block" "x4096", 128: block::run::<K, 32, 4, 128>[KernelParams], 8 => 6, 16 => 6, 32 => 6, 64 => 3;
    any "block" "x8192", 256: block::run::<K, 32, 4, 256>[KernelParams], 8 => 4, 16 => 4, 32 => 4, 64 => 2;
    any "block" "x16384", 512: block::run::<K, 32, 4, 512>[KernelParams], 8 => 2, 16 => 2, 32 => 2, 64 => 1;
    any "block" "x1024_t256", 256: block::run::<K, 4, 1, 256>[KernelParams], 16 => 4, 32 => 4;
    any "block" "x2048_t256", 256: block::run::<K, 8, 1, 256>[KernelParams], 16 => 4, 32 => 4;
    any "block" "x4096_t256", 256: block::run::<K, 16, 2, 256>[KernelParams], 16 => 4, 32 => 4;
    any "block" "x8192_t1024", 1024: block::run::<K, 8, 2, 1024>[KernelParams], 16 => 1, 32 => 1;
    any "block" "x16384_t1024", 1024: block::run::<K, 16, 4, 1024>[KernelParams], 16 => 1, 32 => 1;
    cluster "block_pipelined" "x8192", 128: block::pipelined::run::<K, 64, 8, 128>[KernelParams], 16 => 4, 32 => 4;
    cluster "block_pipelined" "x16384", 256: block::pipelined::run::<K, 64, 8, 256>[KernelParams], 16 => 2, 32 => 2;

    // The keys of a thread.
    cluster "held_cluster" "x32", 512: gather::held_cluster::run::<K, 32, 8, 512>[KernelParams], 8 => 1, 16 => 1, 32 => 1;
    cluster "held_cluster" "x64", 512: gather::held_cluster::run::<K, 64, 8, 512>[KernelParams], 16 => 1, 32 => 1;
    cluster "held_cluster" "x16", 512: gather::held_cluster::run::<K, 16, 8, 512>[KernelParams], 64 => 1;
    any "held_workspace" "", 512: gather::held_workspace::run::<K, 32, 4, 512>[KernelParams], 8 => 1, 16 => 1, 32 => 1;
    any "held_workspace" "", 512: gather::held_workspace::run::<K, 16, 4, 512>[KernelParams], 64 => 1;
    any "delegates_workspace" "", 512: gather::delegates_workspace::run::<K, 512>[KernelParams], 8 => 1, 16 => 1, 32 => 1, 64 => 1
        | options: 16 => 1, 32 => 1;
    cluster "sampled_cluster" "", FILTER_THREADS: gather::sampled_cluster::run::<K, FILTER_THREADS>[KernelParams],
        8 => FILTER_BLOCKS, 16 => FILTER_BLOCKS, 32 => FILTER_BLOCKS, 64 => FILTER_BLOCKS;
    any "sampled_block" "", BATCH_THREADS: gather::cooperative::run_single::<K, BATCH_THREADS, 1024>[KernelParams],
        8 => BATCH_BLOCKS, 16 => BATCH_BLOCKS, 32 => BATCH_BLOCKS, 64 => BATCH_BLOCKS;
    any "sampled_cooperative" "", GRID_THREADS: gather::cooperative::run::<K, GRID_THREADS, 2048>[KernelParams], 8 => 1, 16 => 1, 32 => 1, 64 => 1
        | options: 16 => 1, 32 => 1;

    cluster "radix_resident" "", STAGING_THREADS: cluster_radix::run::<K, DefaultTuning>[KernelParams],
        8 => STAGING_BLOCKS, 16 => STAGING_BLOCKS, 32 => STAGING_BLOCKS, 64 => STAGING_BLOCKS;
    cluster "radix_ring" "", STAGING_THREADS: cluster_radix::run::<K, Streaming<DefaultTuning>>[KernelParams],
        8 => STAGING_BLOCKS, 16 => STAGING_BLOCKS, 32 => STAGING_BLOCKS, 64 => STAGING_BLOCKS;
    cluster "radix_large_k" "", STAGING_THREADS: cluster_radix::run::<K, LargeK<DefaultTuning>>[KernelParams],
        8 => STAGING_BLOCKS, 16 => STAGING_BLOCKS, 32 => STAGING_BLOCKS, 64 => STAGING_BLOCKS;

    // The threads of a block.
    any "serving" "_t256", 256: serving::run::<K, 256, false>[ServingParams], 16 => 4, 32 => 4;
    any "serving" "_t512", 512: serving::run::<K, 512, false>[ServingParams], 16 => 2, 32 => 2;
    any "serving" "_t1024", 1024: serving::run::<K, 1024, false>[ServingParams], 16 => 1, 32 => 1;
    cluster "serving_cluster" "_t256", 256: serving::run::<K, 256, true>[ServingParams], 16 => 4, 32 => 4;
    cluster "serving_cluster" "_t512", 512: serving::run::<K, 512, true>[ServingParams], 16 => 2, 32 => 2;
    cluster "serving_cluster" "_t1024", 1024: serving::run::<K, 1024, true>[ServingParams], 16 => 1, 32 => 1;

    any "sort_block" "", 1024: sort::block::run::<K, 1024, 4>[OrderParams], 8 => 1, 16 => 1, 32 => 1, 64 => 1;
    any "sort_grid" "", GRID_THREADS: sort::grid::run::<K, GRID_THREADS, 2048>[GroupOrderParams], 8 => 1, 16 => 1, 32 => 1, 64 => 1;

    any "compact" "_collect", 256: collect::run::<K, 256>[CollectParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "compact" "_collect_t32", 32: collect::run::<K, 32>[CollectParams], 8 => 32, 16 => 32, 32 => 32, 64 => 32;
    any "compact" "_find_kth", 256: kth::find::<K, 256>[KthParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "compact" "_find_kth_t32", 32: kth::find::<K, 32>[KthParams], 8 => 32, 16 => 32, 32 => 32, 64 => 32;
    any "compact" "_count_kth", 256: kth::count::<K, 256>[KthParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "compact" "_count_kth_t32", 32: kth::count::<K, 32>[KthParams], 8 => 32, 16 => 32, 32 => 32, 64 => 32;
    any "compact" "_write", 256: write_items::run::<K, 256>[WriteParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    any "shard_candidates" "", 256: shard_candidates::run::<K, 256>[CandidateParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    // The experts of a lane. Each kernel serves logits of any width.
    any "route" "x4", 128: route::run::<4>[RouteParams], 32 => 10;
    any "route" "x8", 128: route::run::<8>[RouteParams], 32 => 8;
    any "route" "x12", 128: route::run::<12>[RouteParams], 32 => 6;
    any "route" "x16", 128: route::run::<16>[RouteParams], 32 => 5;
    any "route" "x32", 128: route::run::<32>[RouteParams], 32 => 3;
    any "route" "x64", 128: route::run::<64>[RouteParams], 32 => 2;
    any "draw" "_sorted", 1024: draw::sorted::run::<K>[DrawParams], 16 => 1, 32 => 1;
    any "draw" "_unsorted", 1024: draw::unsorted::run::<K>[DrawParams], 16 => 1, 32 => 1;
    any "draw" "_log_softmax", 1024: draw::vocabulary::log_softmax::<K>[DrawParams], 16 => 1, 32 => 1;
    any "join_lists" "", 256: join_lists::run::<K>[JoinParams], 8 => 4, 16 => 4, 32 => 4, 64 => 4;
    // It reads no keys, and serves those of any width.
    any "map_indices" "", 256: map_indices::run::<256>[MapParams], 32 => 4;
}
