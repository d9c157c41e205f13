//! The kernels: the entry point of each, the agent that it runs with its compile-time parameters, and its launch bounds.

// Every build compiles a part of the entry points, and does not need the names of the others.
#![allow(unused_imports, reason = "see above")]

#[cfg(feature = "cluster")]
use crate::agents::cluster::{self, DefaultTuning, LargeK, Streaming};
#[cfg(feature = "cluster")]
use crate::agents::{block_pipeline, cluster_filter, cluster_tile};
use crate::agents::{
    block_select, collect, grid, grid_prefilter, grid_tile, group_order, kth, map_indices, nearest, order,
    place_candidates, probe, route, subwarp_select, warp_select, write_items,
};
use crate::params::{NearestParams, ProbeParams};
use cluster_topk_abi::params::{
    CandidateParams, CollectParams, GridParams, GroupOrderParams, KernelParams, KthParams, MapParams,
    OrderParams, RouteParams, WriteParams,
};
use cluster_topk_abi::policy::tunables::{
    BATCH_BLOCKS, BATCH_THREADS, FILTER_BLOCKS, FILTER_THREADS, GRID_THREADS, STAGING_BLOCKS, STAGING_THREADS,
};

/// What the device build must know about an entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kernel {
    /// The symbol.
    pub entry: &'static str,
    /// The module it is loaded with: one per agent family and key width.
    pub module: &'static str,
    /// The greatest number of threads of a block (`.maxntid`).
    pub max_threads: u32,
    /// How many blocks fit a multiprocessor at once, as far as registers go (`.minnctapersm`).
    pub min_blocks: u32,
    /// The cluster width that every launch has, where it is fixed (`.reqnctapercluster`).
    pub cluster_width: Option<u32>,
    /// Whether it needs sm_90. It is then compiled for sm_90, every other kernel for sm_80 alone.
    pub needs_cluster: bool,
}

/// Defines entry points, and [`KERNELS`] with an entry for each. A line reads
///
/// ```text
/// target / "module", threads MAX, blocks MIN: entry(parameter type) = function of the agent;
/// ```
///
/// The target `any` stands for every GPU, `cluster` for those with clusters, `cluster N` for a fixed width of `N` blocks. The function is
/// compiled for a number of threads, by a parameter or by its tuning, and the line states the same number.
macro_rules! kernels {
    ($(
        $(#[$doc:meta])*
        $target:ident $($width:literal)? / $module:literal, threads $threads:tt, blocks $blocks:tt:
        $entry:ident($type:ty) = $run:expr;
    )*) => {
        /// Every entry point.
        pub const KERNELS: &[Kernel] = &[$(
            Kernel {
                entry: stringify!($entry),
                module: $module,
                max_threads: $threads,
                min_blocks: $blocks,
                cluster_width: kernels!(@width $($width)?),
                needs_cluster: kernels!(@cluster $target),
            },
        )*];
        $(kernels! { @entry $target $(#[$doc])* $entry($type) = $run; })*
    };
    (@width) => { None };
    (@width $width:literal) => { Some($width) };
    (@cluster any) => { false };
    (@cluster cluster) => { true };
    (@entry any $($rest:tt)*) => {
        kernels! { @define #[cfg(all(target_arch = "nvptx64", not(feature = "cluster")))] $($rest)* }
    };
    (@entry cluster $($rest:tt)*) => {
        kernels! { @define #[cfg(all(target_arch = "nvptx64", feature = "cluster"))] $($rest)* }
    };
    (@define #[$cfg:meta] $(#[$doc:meta])* $entry:ident($type:ty) = $run:expr;) => {
        $(#[$doc])*
        ///
        /// # Safety
        ///
        /// Launched with the table's bounds, the dynamic shared memory that the agent asks for, and parameters that
        /// describe live device memory.
        #[$cfg]
        #[unsafe(no_mangle)]
        pub unsafe extern "ptx-kernel" fn $entry(params: $type) {
            // SAFETY: the caller's promise; the threads of a block are those that the agent is compiled for.
            unsafe { $run(&params) }
        }
    };
}

kernels! {
    /// The k-th least of a segment's 32-bit keys, by a block of 256 threads.
    any / "probe-32", threads 256, blocks 4: probe_u32(ProbeParams) = probe::block::<u32, 256>;
    /// The k-th least of a segment's 64-bit keys, by a block of 256 threads.
    any / "probe-64", threads 256, blocks 4: probe_u64(ProbeParams) = probe::block::<u64, 256>;
    /// The k-th least of a segment's 32-bit keys, by a cluster of blocks of 256 threads that stage them in shared
    /// memory.
    cluster / "probe-cluster-32", threads 256, blocks 2: probe_cluster_u32(ProbeParams) = probe::cluster::<u32, 256>;
    /// 4 lanes per segment of up to 64 keys of 8 bits.
    any / "subwarp-8", threads 128, blocks 6: subwarp_8x64(KernelParams) = subwarp_select::run::<u8, 16, 4>;
    /// 4 lanes per segment of up to 128 keys of 8 bits.
    any / "subwarp-8", threads 128, blocks 5: subwarp_8x128(KernelParams) = subwarp_select::run::<u8, 32, 4>;
    /// 8 lanes per segment of up to 256 keys of 8 bits.
    any / "subwarp-8", threads 128, blocks 5: subwarp_8x256(KernelParams) = subwarp_select::run::<u8, 32, 8>;
    /// 4 lanes per segment of up to 64 keys of 16 bits.
    any / "subwarp-16", threads 128, blocks 6: subwarp_16x64(KernelParams) = subwarp_select::run::<u16, 16, 4>;
    /// 4 lanes per segment of up to 128 keys of 16 bits.
    any / "subwarp-16", threads 128, blocks 5: subwarp_16x128(KernelParams) = subwarp_select::run::<u16, 32, 4>;
    /// 8 lanes per segment of up to 256 keys of 16 bits.
    any / "subwarp-16", threads 128, blocks 6: subwarp_16x256(KernelParams) = subwarp_select::run::<u16, 32, 8>;
    /// 4 lanes per segment of up to 64 keys of 32 bits.
    any / "subwarp-32", threads 128, blocks 6: subwarp_32x64(KernelParams) = subwarp_select::run::<u32, 16, 4>;
    /// 4 lanes per segment of up to 128 keys of 32 bits.
    any / "subwarp-32", threads 128, blocks 6: subwarp_32x128(KernelParams) = subwarp_select::run::<u32, 32, 4>;
    /// 8 lanes per segment of up to 256 keys of 32 bits.
    any / "subwarp-32", threads 128, blocks 6: subwarp_32x256(KernelParams) = subwarp_select::run::<u32, 32, 8>;
    /// A warp per segment of up to 64 keys of 8 bits.
    any / "warp-8", threads 128, blocks 5: warp_8x2(KernelParams) = warp_select::run::<u8, 2, 4>;
    /// A warp per segment of up to 128 keys of 8 bits.
    any / "warp-8", threads 128, blocks 7: warp_8x4(KernelParams) = warp_select::run::<u8, 4, 4>;
    /// A warp per segment of up to 256 keys of 8 bits.
    any / "warp-8", threads 128, blocks 7: warp_8x8(KernelParams) = warp_select::run::<u8, 8, 4>;
    /// A warp per segment of up to 512 keys of 8 bits.
    any / "warp-8", threads 128, blocks 6: warp_8x16(KernelParams) = warp_select::run::<u8, 16, 4>;
    /// A warp per segment of up to 1,024 keys of 8 bits.
    any / "warp-8", threads 128, blocks 5: warp_8x32(KernelParams) = warp_select::run::<u8, 32, 4>;
    /// A block per segment of up to 1,024 keys of 8 bits.
    any / "block-8", threads 128, blocks 7: block_8x1024(KernelParams) = block_select::run::<u8, 8, 1, 128>;
    /// A block per segment of up to 2,048 keys of 8 bits.
    any / "block-8", threads 128, blocks 7: block_8x2048(KernelParams) = block_select::run::<u8, 16, 2, 128>;
    /// A block per segment of up to 4,096 keys of 8 bits.
    any / "block-8", threads 128, blocks 6: block_8x4096(KernelParams) = block_select::run::<u8, 32, 4, 128>;
    /// A block per segment of up to 8,192 keys of 8 bits.
    any / "block-8", threads 256, blocks 4: block_8x8192(KernelParams) = block_select::run::<u8, 32, 4, 256>;
    /// A block per segment of up to 16,384 keys of 8 bits.
    any / "block-8", threads 512, blocks 2: block_8x16384(KernelParams) = block_select::run::<u8, 32, 4, 512>;
    /// A warp per segment of up to 64 keys of 16 bits.
    any / "warp-16", threads 128, blocks 5: warp_16x2(KernelParams) = warp_select::run::<u16, 2, 4>;
    /// A warp per segment of up to 128 keys of 16 bits.
    any / "warp-16", threads 128, blocks 7: warp_16x4(KernelParams) = warp_select::run::<u16, 4, 4>;
    /// A warp per segment of up to 256 keys of 16 bits.
    any / "warp-16", threads 128, blocks 7: warp_16x8(KernelParams) = warp_select::run::<u16, 8, 4>;
    /// A warp per segment of up to 512 keys of 16 bits.
    any / "warp-16", threads 128, blocks 6: warp_16x16(KernelParams) = warp_select::run::<u16, 16, 4>;
    /// A warp per segment of up to 1,024 keys of 16 bits.
    any / "warp-16", threads 128, blocks 6: warp_16x32(KernelParams) = warp_select::run::<u16, 32, 4>;
    /// A block per segment of up to 1,024 keys of 16 bits.
    any / "block-16", threads 128, blocks 7: block_16x1024(KernelParams) = block_select::run::<u16, 8, 1, 128>;
    /// A block per segment of up to 2,048 keys of 16 bits.
    any / "block-16", threads 128, blocks 7: block_16x2048(KernelParams) = block_select::run::<u16, 16, 2, 128>;
    /// A block per segment of up to 4,096 keys of 16 bits.
    any / "block-16", threads 128, blocks 6: block_16x4096(KernelParams) = block_select::run::<u16, 32, 4, 128>;
    /// A block per segment of up to 8,192 keys of 16 bits.
    any / "block-16", threads 256, blocks 4: block_16x8192(KernelParams) = block_select::run::<u16, 32, 4, 256>;
    /// A block per segment of up to 16,384 keys of 16 bits.
    any / "block-16", threads 512, blocks 2: block_16x16384(KernelParams) = block_select::run::<u16, 32, 4, 512>;
    /// A warp per segment of up to 64 keys of 32 bits.
    any / "warp-32", threads 128, blocks 5: warp_32x2(KernelParams) = warp_select::run::<u32, 2, 4>;
    /// A warp per segment of up to 128 keys of 32 bits.
    any / "warp-32", threads 128, blocks 7: warp_32x4(KernelParams) = warp_select::run::<u32, 4, 4>;
    /// A warp per segment of up to 256 keys of 32 bits.
    any / "warp-32", threads 128, blocks 7: warp_32x8(KernelParams) = warp_select::run::<u32, 8, 4>;
    /// A warp per segment of up to 512 keys of 32 bits.
    any / "warp-32", threads 128, blocks 6: warp_32x16(KernelParams) = warp_select::run::<u32, 16, 4>;
    /// A warp per segment of up to 1,024 keys of 32 bits.
    any / "warp-32", threads 128, blocks 6: warp_32x32(KernelParams) = warp_select::run::<u32, 32, 4>;
    /// A block per segment of up to 1,024 keys of 32 bits.
    any / "block-32", threads 128, blocks 7: block_32x1024(KernelParams) = block_select::run::<u32, 8, 1, 128>;
    /// A block per segment of up to 2,048 keys of 32 bits.
    any / "block-32", threads 128, blocks 7: block_32x2048(KernelParams) = block_select::run::<u32, 16, 2, 128>;
    /// A block per segment of up to 4,096 keys of 32 bits.
    any / "block-32", threads 128, blocks 6: block_32x4096(KernelParams) = block_select::run::<u32, 32, 4, 128>;
    /// A block per segment of up to 8,192 keys of 32 bits.
    any / "block-32", threads 256, blocks 4: block_32x8192(KernelParams) = block_select::run::<u32, 32, 4, 256>;
    /// A block per segment of up to 16,384 keys of 32 bits.
    any / "block-32", threads 512, blocks 2: block_32x16384(KernelParams) = block_select::run::<u32, 32, 4, 512>;
    /// A warp per segment of up to 64 keys of 64 bits.
    any / "warp-64", threads 128, blocks 5: warp_64x2(KernelParams) = warp_select::run::<u64, 2, 4>;
    /// A warp per segment of up to 128 keys of 64 bits.
    any / "warp-64", threads 128, blocks 6: warp_64x4(KernelParams) = warp_select::run::<u64, 4, 4>;
    /// A warp per segment of up to 256 keys of 64 bits.
    any / "warp-64", threads 128, blocks 6: warp_64x8(KernelParams) = warp_select::run::<u64, 8, 4>;
    /// A warp per segment of up to 512 keys of 64 bits.
    any / "warp-64", threads 128, blocks 5: warp_64x16(KernelParams) = warp_select::run::<u64, 16, 4>;
    /// A warp per segment of up to 1,024 keys of 64 bits.
    any / "warp-64", threads 128, blocks 3: warp_64x32(KernelParams) = warp_select::run::<u64, 32, 4>;
    /// A block per segment of up to 1,024 keys of 64 bits.
    any / "block-64", threads 128, blocks 5: block_64x1024(KernelParams) = block_select::run::<u64, 8, 1, 128>;
    /// A block per segment of up to 2,048 keys of 64 bits.
    any / "block-64", threads 128, blocks 5: block_64x2048(KernelParams) = block_select::run::<u64, 16, 2, 128>;
    /// A block per segment of up to 4,096 keys of 64 bits.
    any / "block-64", threads 128, blocks 3: block_64x4096(KernelParams) = block_select::run::<u64, 32, 4, 128>;
    /// A block per segment of up to 8,192 keys of 64 bits.
    any / "block-64", threads 256, blocks 2: block_64x8192(KernelParams) = block_select::run::<u64, 32, 4, 256>;
    /// A block per segment of up to 16,384 keys of 64 bits.
    any / "block-64", threads 512, blocks 1: block_64x16384(KernelParams) = block_select::run::<u64, 32, 4, 512>;
    /// A block of 256 threads per segment of up to 1,024 keys of 8 bits: for few segments.
    any / "wide-8", threads 256, blocks 4: wide_8x1024(KernelParams) = block_select::run::<u8, 4, 1, 256>;
    /// A block of 256 threads per segment of up to 2,048 keys of 8 bits: for few segments.
    any / "wide-8", threads 256, blocks 4: wide_8x2048(KernelParams) = block_select::run::<u8, 8, 1, 256>;
    /// A block of 256 threads per segment of up to 4,096 keys of 8 bits: for few segments.
    any / "wide-8", threads 256, blocks 4: wide_8x4096(KernelParams) = block_select::run::<u8, 16, 2, 256>;
    /// A block of 1,024 threads per segment of up to 8,192 keys of 8 bits: for few segments.
    any / "wide-8", threads 1024, blocks 1: wide_8x8192(KernelParams) = block_select::run::<u8, 8, 2, 1024>;
    /// A block of 1,024 threads per segment of up to 16,384 keys of 8 bits: for few segments.
    any / "wide-8", threads 1024, blocks 1: wide_8x16384(KernelParams) = block_select::run::<u8, 16, 4, 1024>;
    /// A block of 256 threads per segment of up to 1,024 keys of 16 bits: for few segments.
    any / "wide-16", threads 256, blocks 4: wide_16x1024(KernelParams) = block_select::run::<u16, 4, 1, 256>;
    /// A block of 256 threads per segment of up to 2,048 keys of 16 bits: for few segments.
    any / "wide-16", threads 256, blocks 4: wide_16x2048(KernelParams) = block_select::run::<u16, 8, 1, 256>;
    /// A block of 256 threads per segment of up to 4,096 keys of 16 bits: for few segments.
    any / "wide-16", threads 256, blocks 4: wide_16x4096(KernelParams) = block_select::run::<u16, 16, 2, 256>;
    /// A block of 1,024 threads per segment of up to 8,192 keys of 16 bits: for few segments.
    any / "wide-16", threads 1024, blocks 1: wide_16x8192(KernelParams) = block_select::run::<u16, 8, 2, 1024>;
    /// A block of 1,024 threads per segment of up to 16,384 keys of 16 bits: for few segments.
    any / "wide-16", threads 1024, blocks 1: wide_16x16384(KernelParams) = block_select::run::<u16, 16, 4, 1024>;
    /// A block of 256 threads per segment of up to 1,024 keys of 32 bits: for few segments.
    any / "wide-32", threads 256, blocks 4: wide_32x1024(KernelParams) = block_select::run::<u32, 4, 1, 256>;
    /// A block of 256 threads per segment of up to 2,048 keys of 32 bits: for few segments.
    any / "wide-32", threads 256, blocks 4: wide_32x2048(KernelParams) = block_select::run::<u32, 8, 1, 256>;
    /// A block of 256 threads per segment of up to 4,096 keys of 32 bits: for few segments.
    any / "wide-32", threads 256, blocks 4: wide_32x4096(KernelParams) = block_select::run::<u32, 16, 2, 256>;
    /// A block of 1,024 threads per segment of up to 8,192 keys of 32 bits: for few segments.
    any / "wide-32", threads 1024, blocks 1: wide_32x8192(KernelParams) = block_select::run::<u32, 8, 2, 1024>;
    /// A block of 1,024 threads per segment of up to 16,384 keys of 32 bits: for few segments.
    any / "wide-32", threads 1024, blocks 1: wide_32x16384(KernelParams) = block_select::run::<u32, 16, 4, 1024>;
    /// A block of 256 threads per segment of up to 1,024 keys of 64 bits: for few segments.
    any / "wide-64", threads 256, blocks 4: wide_64x1024(KernelParams) = block_select::run::<u64, 4, 1, 256>;
    /// A block of 256 threads per segment of up to 2,048 keys of 64 bits: for few segments.
    any / "wide-64", threads 256, blocks 4: wide_64x2048(KernelParams) = block_select::run::<u64, 8, 1, 256>;
    /// A block of 256 threads per segment of up to 4,096 keys of 64 bits: for few segments.
    any / "wide-64", threads 256, blocks 3: wide_64x4096(KernelParams) = block_select::run::<u64, 16, 2, 256>;
    /// A block of 1,024 threads per segment of up to 8,192 keys of 64 bits: for few segments.
    any / "wide-64", threads 1024, blocks 1: wide_64x8192(KernelParams) = block_select::run::<u64, 8, 2, 1024>;
    /// A block of 1,024 threads per segment of up to 16,384 keys of 64 bits: for few segments.
    any / "wide-64", threads 1024, blocks 1: wide_64x16384(KernelParams) = block_select::run::<u64, 16, 4, 1024>;
    /// A block for one segment after another, each of up to 8,192 keys of 16 bits.
    cluster / "pipeline-16", threads 128, blocks 4: pipeline_16x8192(KernelParams) = block_pipeline::run::<u16, 64, 8, 128>;
    /// A block for one segment after another, each of up to 16,384 keys of 16 bits.
    cluster / "pipeline-16", threads 256, blocks 2: pipeline_16x16384(KernelParams) = block_pipeline::run::<u16, 64, 8, 256>;
    /// A block for one segment after another, each of up to 8,192 keys of 32 bits.
    cluster / "pipeline-32", threads 128, blocks 4: pipeline_32x8192(KernelParams) = block_pipeline::run::<u32, 64, 8, 128>;
    /// A block for one segment after another, each of up to 16,384 keys of 32 bits.
    cluster / "pipeline-32", threads 256, blocks 2: pipeline_32x16384(KernelParams) = block_pipeline::run::<u32, 64, 8, 256>;
    /// A block for one segment after another, each of up to 8,192 keys of 64 bits.
    cluster / "pipeline-64", threads 128, blocks 2: pipeline_64x8192(KernelParams) = block_pipeline::run::<u64, 64, 8, 128>;
    /// A block for one segment after another, each of up to 16,384 keys of 64 bits.
    cluster / "pipeline-64", threads 256, blocks 1: pipeline_64x16384(KernelParams) = block_pipeline::run::<u64, 64, 8, 256>;
    /// A cluster per segment of any number of keys of 8 bits. Those that do not fit its shared memory are loaded again in
    /// every pass.
    cluster / "cluster-8", threads STAGING_THREADS, blocks STAGING_BLOCKS: cluster_8(KernelParams) = cluster::run::<u8, DefaultTuning>;
    /// A cluster per segment of any number of adjacent keys of 8 bits, which are streamed through its shared memory.
    cluster / "stream-8", threads STAGING_THREADS, blocks STAGING_BLOCKS: stream_8(KernelParams) = cluster::run::<u8, Streaming<DefaultTuning>>;
    /// A cluster per segment of any number of adjacent keys of 8 bits, which are streamed through its shared memory, for large k.
    cluster / "large-8", threads STAGING_THREADS, blocks STAGING_BLOCKS: large_8(KernelParams) = cluster::run::<u8, LargeK<DefaultTuning>>;
    /// A cluster per segment of any number of keys of 16 bits. Those that do not fit its shared memory are loaded again in
    /// every pass.
    cluster / "cluster-16", threads STAGING_THREADS, blocks STAGING_BLOCKS: cluster_16(KernelParams) = cluster::run::<u16, DefaultTuning>;
    /// A cluster per segment of any number of adjacent keys of 16 bits, which are streamed through its shared memory.
    cluster / "stream-16", threads STAGING_THREADS, blocks STAGING_BLOCKS: stream_16(KernelParams) = cluster::run::<u16, Streaming<DefaultTuning>>;
    /// A cluster per segment of any number of adjacent keys of 16 bits, which are streamed through its shared memory, for large k.
    cluster / "large-16", threads STAGING_THREADS, blocks STAGING_BLOCKS: large_16(KernelParams) = cluster::run::<u16, LargeK<DefaultTuning>>;
    /// A cluster per segment of any number of keys of 32 bits. Those that do not fit its shared memory are loaded again in
    /// every pass.
    cluster / "cluster-32", threads STAGING_THREADS, blocks STAGING_BLOCKS: cluster_32(KernelParams) = cluster::run::<u32, DefaultTuning>;
    /// A cluster per segment of any number of adjacent keys of 32 bits, which are streamed through its shared memory.
    cluster / "stream-32", threads STAGING_THREADS, blocks STAGING_BLOCKS: stream_32(KernelParams) = cluster::run::<u32, Streaming<DefaultTuning>>;
    /// A cluster per segment of any number of adjacent keys of 32 bits, which are streamed through its shared memory, for large k.
    cluster / "large-32", threads STAGING_THREADS, blocks STAGING_BLOCKS: large_32(KernelParams) = cluster::run::<u32, LargeK<DefaultTuning>>;
    /// A cluster per segment of any number of keys of 64 bits. Those that do not fit its shared memory are loaded again in
    /// every pass.
    cluster / "cluster-64", threads STAGING_THREADS, blocks STAGING_BLOCKS: cluster_64(KernelParams) = cluster::run::<u64, DefaultTuning>;
    /// A cluster per segment of any number of adjacent keys of 64 bits, which are streamed through its shared memory.
    cluster / "stream-64", threads STAGING_THREADS, blocks STAGING_BLOCKS: stream_64(KernelParams) = cluster::run::<u64, Streaming<DefaultTuning>>;
    /// A cluster per segment of any number of adjacent keys of 64 bits, which are streamed through its shared memory, for large k.
    cluster / "large-64", threads STAGING_THREADS, blocks STAGING_BLOCKS: large_64(KernelParams) = cluster::run::<u64, LargeK<DefaultTuning>>;
    /// A cluster per segment whose blocks hold up to 4,096 keys of 8 bits each, for small k.
    cluster / "short-tile-8", threads 512, blocks 1: short_tile_8(KernelParams) = cluster_tile::run::<u8, 8, 8, 512>;
    /// A cluster per segment whose blocks hold up to 16,384 keys of 8 bits each, for small k.
    cluster / "tile-8", threads 512, blocks 1: tile_8(KernelParams) = cluster_tile::run::<u8, 32, 8, 512>;
    /// A cluster per segment whose blocks hold up to 32,768 keys of 8 bits each, for small k.
    cluster / "long-tile-8", threads 512, blocks 1: long_tile_8(KernelParams) = cluster_tile::run::<u8, 64, 8, 512>;
    /// A cluster per segment whose blocks hold up to 4,096 keys of 16 bits each, for small k.
    cluster / "short-tile-16", threads 512, blocks 1: short_tile_16(KernelParams) = cluster_tile::run::<u16, 8, 8, 512>;
    /// A cluster per segment whose blocks hold up to 16,384 keys of 16 bits each, for small k.
    cluster / "tile-16", threads 512, blocks 1: tile_16(KernelParams) = cluster_tile::run::<u16, 32, 8, 512>;
    /// A cluster per segment whose blocks hold up to 32,768 keys of 16 bits each, for small k.
    cluster / "long-tile-16", threads 512, blocks 1: long_tile_16(KernelParams) = cluster_tile::run::<u16, 64, 8, 512>;
    /// A cluster per segment whose blocks hold up to 4,096 keys of 32 bits each, for small k.
    cluster / "short-tile-32", threads 512, blocks 1: short_tile_32(KernelParams) = cluster_tile::run::<u32, 8, 8, 512>;
    /// A cluster per segment whose blocks hold up to 16,384 keys of 32 bits each, for small k.
    cluster / "tile-32", threads 512, blocks 1: tile_32(KernelParams) = cluster_tile::run::<u32, 32, 8, 512>;
    /// A cluster per segment whose blocks hold up to 32,768 keys of 32 bits each, for small k.
    cluster / "long-tile-32", threads 512, blocks 1: long_tile_32(KernelParams) = cluster_tile::run::<u32, 64, 8, 512>;
    /// A cluster per segment whose blocks hold up to 2,048 keys of 64 bits each, for small k.
    cluster / "short-tile-64", threads 512, blocks 1: short_tile_64(KernelParams) = cluster_tile::run::<u64, 4, 4, 512>;
    /// A cluster per segment whose blocks hold up to 8,192 keys of 64 bits each, for small k.
    cluster / "tile-64", threads 512, blocks 1: tile_64(KernelParams) = cluster_tile::run::<u64, 16, 8, 512>;
    /// A cluster per segment whose blocks hold up to 16,384 keys of 64 bits each, for small k.
    cluster / "long-tile-64", threads 512, blocks 1: long_tile_64(KernelParams) = cluster_tile::run::<u64, 32, 8, 512>;
    /// A cluster per segment of any number of keys of 8 bits, which it reads once.
    cluster / "filter-8", threads FILTER_THREADS, blocks FILTER_BLOCKS: filter_8(KernelParams) = cluster_filter::run::<u8, FILTER_THREADS>;
    /// A cluster per segment of any number of keys of 16 bits, which it reads once.
    cluster / "filter-16", threads FILTER_THREADS, blocks FILTER_BLOCKS: filter_16(KernelParams) = cluster_filter::run::<u16, FILTER_THREADS>;
    /// A cluster per segment of any number of keys of 32 bits, which it reads once.
    cluster / "filter-32", threads FILTER_THREADS, blocks FILTER_BLOCKS: filter_32(KernelParams) = cluster_filter::run::<u32, FILTER_THREADS>;
    /// A cluster per segment of any number of keys of 64 bits, which it reads once.
    cluster / "filter-64", threads FILTER_THREADS, blocks FILTER_BLOCKS: filter_64(KernelParams) = cluster_filter::run::<u64, FILTER_THREADS>;
    /// Any number of blocks per segment, for keys of 8 bits.
    any / "grid-8", threads GRID_THREADS, blocks 1: grid_8(GridParams) = grid::run::<u8, GRID_THREADS, 2048>;
    /// Any number of blocks per segment, for keys of 16 bits.
    any / "grid-16", threads GRID_THREADS, blocks 1: grid_16(GridParams) = grid::run::<u16, GRID_THREADS, 2048>;
    /// Any number of blocks per segment, for keys of 32 bits.
    any / "grid-32", threads GRID_THREADS, blocks 1: grid_32(GridParams) = grid::run::<u32, GRID_THREADS, 2048>;
    /// Any number of blocks per segment, for keys of 64 bits.
    any / "grid-64", threads GRID_THREADS, blocks 1: grid_64(GridParams) = grid::run::<u64, GRID_THREADS, 2048>;
    /// Several blocks per segment, which hold up to 16,384 keys of 8 bits each.
    any / "grid-tile-8", threads 512, blocks 1: grid_tile_8(GridParams) = grid_tile::run::<u8, 32, 4, 512>;
    /// Several blocks per segment, which hold up to 16,384 keys of 16 bits each.
    any / "grid-tile-16", threads 512, blocks 1: grid_tile_16(GridParams) = grid_tile::run::<u16, 32, 4, 512>;
    /// Several blocks per segment, which hold up to 16,384 keys of 32 bits each.
    any / "grid-tile-32", threads 512, blocks 1: grid_tile_32(GridParams) = grid_tile::run::<u32, 32, 4, 512>;
    /// Several blocks per segment, which hold up to 8,192 keys of 64 bits each.
    any / "grid-tile-64", threads 512, blocks 1: grid_tile_64(GridParams) = grid_tile::run::<u64, 16, 4, 512>;
    /// Several blocks per segment of any number of keys of 8 bits, which they read once without a sample.
    any / "grid-prefilter-8", threads 512, blocks 1: grid_prefilter_8(GridParams) = grid_prefilter::run::<u8, 512>;
    /// Several blocks per segment of any number of keys of 16 bits, which they read once without a sample.
    any / "grid-prefilter-16", threads 512, blocks 1: grid_prefilter_16(GridParams) = grid_prefilter::run::<u16, 512>;
    /// Several blocks per segment of any number of keys of 32 bits, which they read once without a sample.
    any / "grid-prefilter-32", threads 512, blocks 1: grid_prefilter_32(GridParams) = grid_prefilter::run::<u32, 512>;
    /// Several blocks per segment of any number of keys of 64 bits, which they read once without a sample.
    any / "grid-prefilter-64", threads 512, blocks 1: grid_prefilter_64(GridParams) = grid_prefilter::run::<u64, 512>;
    /// A block of 256 threads per segment of any number of keys of 8 bits: for many segments.
    any / "batch-8", threads BATCH_THREADS, blocks BATCH_BLOCKS: batch_8(GridParams) = grid::run_single::<u8, BATCH_THREADS, 1024>;
    /// A block of 256 threads per segment of any number of keys of 16 bits: for many segments.
    any / "batch-16", threads BATCH_THREADS, blocks BATCH_BLOCKS: batch_16(GridParams) = grid::run_single::<u16, BATCH_THREADS, 1024>;
    /// A block of 256 threads per segment of any number of keys of 32 bits: for many segments.
    any / "batch-32", threads BATCH_THREADS, blocks BATCH_BLOCKS: batch_32(GridParams) = grid::run_single::<u32, BATCH_THREADS, 1024>;
    /// A block of 256 threads per segment of any number of keys of 64 bits: for many segments.
    any / "batch-64", threads BATCH_THREADS, blocks BATCH_BLOCKS: batch_64(GridParams) = grid::run_single::<u64, BATCH_THREADS, 1024>;
    /// Sorts the selected items with keys of 8 bits, a block per segment.
    any / "order-8", threads 1024, blocks 1: order_8(OrderParams) = order::run::<u8, 1024, 4>;
    /// Sorts the selected items with keys of 16 bits, a block per segment.
    any / "order-16", threads 1024, blocks 1: order_16(OrderParams) = order::run::<u16, 1024, 4>;
    /// Sorts the selected items with keys of 32 bits, a block per segment.
    any / "order-32", threads 1024, blocks 1: order_32(OrderParams) = order::run::<u32, 1024, 4>;
    /// Sorts the selected items with keys of 64 bits, a block per segment.
    any / "order-64", threads 1024, blocks 1: order_64(OrderParams) = order::run::<u64, 1024, 4>;
    /// A cluster of 8 blocks, whatever the launch says, per segment of any number of keys of 8 bits.
    cluster 8 / "portable-8", threads STAGING_THREADS, blocks STAGING_BLOCKS: portable_8(KernelParams) = cluster::run::<u8, DefaultTuning>;
    /// A cluster of 8 blocks, whatever the launch says, per segment of any number of keys of 16 bits.
    cluster 8 / "portable-16", threads STAGING_THREADS, blocks STAGING_BLOCKS: portable_16(KernelParams) = cluster::run::<u16, DefaultTuning>;
    /// A cluster of 8 blocks, whatever the launch says, per segment of any number of keys of 32 bits.
    cluster 8 / "portable-32", threads STAGING_THREADS, blocks STAGING_BLOCKS: portable_32(KernelParams) = cluster::run::<u32, DefaultTuning>;
    /// A cluster of 8 blocks, whatever the launch says, per segment of any number of keys of 64 bits.
    cluster 8 / "portable-64", threads STAGING_THREADS, blocks STAGING_BLOCKS: portable_64(KernelParams) = cluster::run::<u64, DefaultTuning>;
    /// Sorts many selected items with keys of 8 bits, several blocks per segment.
    any / "group-order-8", threads GRID_THREADS, blocks 1: group_order_8(GroupOrderParams) = group_order::run::<u8, GRID_THREADS, 2048>;
    /// Sorts many selected items with keys of 16 bits, several blocks per segment.
    any / "group-order-16", threads GRID_THREADS, blocks 1: group_order_16(GroupOrderParams) = group_order::run::<u16, GRID_THREADS, 2048>;
    /// Sorts many selected items with keys of 32 bits, several blocks per segment.
    any / "group-order-32", threads GRID_THREADS, blocks 1: group_order_32(GroupOrderParams) = group_order::run::<u32, GRID_THREADS, 2048>;
    /// Sorts many selected items with keys of 64 bits, several blocks per segment.
    any / "group-order-64", threads GRID_THREADS, blocks 1: group_order_64(GroupOrderParams) = group_order::run::<u64, GRID_THREADS, 2048>;
    /// Collects the keys of 8 bits that may be selected.
    any / "collect-8", threads 256, blocks 4: collect_8(CollectParams) = collect::run::<u8, 256>;
    /// Collects the keys of 8 bits that may be selected, by a warp per segment of up to 1,024 keys.
    any / "collect-8", threads 32, blocks 32: collect_8_by_warps(CollectParams) = collect::run::<u8, 32>;
    /// Collects the keys of 16 bits that may be selected.
    any / "collect-16", threads 256, blocks 4: collect_16(CollectParams) = collect::run::<u16, 256>;
    /// Collects the keys of 16 bits that may be selected, by a warp per segment of up to 1,024 keys.
    any / "collect-16", threads 32, blocks 32: collect_16_by_warps(CollectParams) = collect::run::<u16, 32>;
    /// Collects the keys of 32 bits that may be selected.
    any / "collect-32", threads 256, blocks 4: collect_32(CollectParams) = collect::run::<u32, 256>;
    /// Collects the keys of 32 bits that may be selected, by a warp per segment of up to 1,024 keys.
    any / "collect-32", threads 32, blocks 32: collect_32_by_warps(CollectParams) = collect::run::<u32, 32>;
    /// Collects the keys of 64 bits that may be selected.
    any / "collect-64", threads 256, blocks 4: collect_64(CollectParams) = collect::run::<u64, 256>;
    /// Collects the keys of 64 bits that may be selected, by a warp per segment of up to 1,024 keys.
    any / "collect-64", threads 32, blocks 32: collect_64_by_warps(CollectParams) = collect::run::<u64, 32>;
    /// Writes items with keys of 8 bits that were selected from collected keys.
    any / "collect-8", threads 256, blocks 4: write_items_8(WriteParams) = write_items::run::<u8, 256>;
    /// Writes items with keys of 16 bits that were selected from collected keys.
    any / "collect-16", threads 256, blocks 4: write_items_16(WriteParams) = write_items::run::<u16, 256>;
    /// Writes items with keys of 32 bits that were selected from collected keys.
    any / "collect-32", threads 256, blocks 4: write_items_32(WriteParams) = write_items::run::<u32, 256>;
    /// Writes items with keys of 64 bits that were selected from collected keys.
    any / "collect-64", threads 256, blocks 4: write_items_64(WriteParams) = write_items::run::<u64, 256>;
    /// Finds the k-th key of 8 bits of each segment among its selected items.
    any / "kth-8", threads 256, blocks 4: find_kth_8(KthParams) = kth::find::<u8, 256>;
    /// Finds the k-th key of 8 bits of each segment among its selected items, by a warp per segment of up to 1,024 keys.
    any / "kth-8", threads 32, blocks 32: find_kth_8_by_warps(KthParams) = kth::find::<u8, 32>;
    /// Counts the keys of 8 bits that are better than the k-th, and those that tie with it.
    any / "kth-8", threads 256, blocks 4: count_kth_8(KthParams) = kth::count::<u8, 256>;
    /// Counts the keys of 8 bits that are better than the k-th, and those that tie with it, by a warp per segment of up to 1,024 keys.
    any / "kth-8", threads 32, blocks 32: count_kth_8_by_warps(KthParams) = kth::count::<u8, 32>;
    /// Finds the k-th key of 16 bits of each segment among its selected items.
    any / "kth-16", threads 256, blocks 4: find_kth_16(KthParams) = kth::find::<u16, 256>;
    /// Finds the k-th key of 16 bits of each segment among its selected items, by a warp per segment of up to 1,024 keys.
    any / "kth-16", threads 32, blocks 32: find_kth_16_by_warps(KthParams) = kth::find::<u16, 32>;
    /// Counts the keys of 16 bits that are better than the k-th, and those that tie with it.
    any / "kth-16", threads 256, blocks 4: count_kth_16(KthParams) = kth::count::<u16, 256>;
    /// Counts the keys of 16 bits that are better than the k-th, and those that tie with it, by a warp per segment of up to 1,024 keys.
    any / "kth-16", threads 32, blocks 32: count_kth_16_by_warps(KthParams) = kth::count::<u16, 32>;
    /// Finds the k-th key of 32 bits of each segment among its selected items.
    any / "kth-32", threads 256, blocks 4: find_kth_32(KthParams) = kth::find::<u32, 256>;
    /// Finds the k-th key of 32 bits of each segment among its selected items, by a warp per segment of up to 1,024 keys.
    any / "kth-32", threads 32, blocks 32: find_kth_32_by_warps(KthParams) = kth::find::<u32, 32>;
    /// Counts the keys of 32 bits that are better than the k-th, and those that tie with it.
    any / "kth-32", threads 256, blocks 4: count_kth_32(KthParams) = kth::count::<u32, 256>;
    /// Counts the keys of 32 bits that are better than the k-th, and those that tie with it, by a warp per segment of up to 1,024 keys.
    any / "kth-32", threads 32, blocks 32: count_kth_32_by_warps(KthParams) = kth::count::<u32, 32>;
    /// Finds the k-th key of 64 bits of each segment among its selected items.
    any / "kth-64", threads 256, blocks 4: find_kth_64(KthParams) = kth::find::<u64, 256>;
    /// Finds the k-th key of 64 bits of each segment among its selected items, by a warp per segment of up to 1,024 keys.
    any / "kth-64", threads 32, blocks 32: find_kth_64_by_warps(KthParams) = kth::find::<u64, 32>;
    /// Counts the keys of 64 bits that are better than the k-th, and those that tie with it.
    any / "kth-64", threads 256, blocks 4: count_kth_64(KthParams) = kth::count::<u64, 256>;
    /// Counts the keys of 64 bits that are better than the k-th, and those that tie with it, by a warp per segment of up to 1,024 keys.
    any / "kth-64", threads 32, blocks 32: count_kth_64_by_warps(KthParams) = kth::count::<u64, 32>;
    /// The vectors with the largest inner product with each query: an example that the library does not launch.
    any / "example-nearest", threads 256, blocks 2: nearest_f32(NearestParams) = nearest::run::<256>;
    /// Copies the items with keys of 8 bits that one of several GPUs sends to the others.
    any / "candidates-8", threads 256, blocks 4: place_candidates_8(CandidateParams) = place_candidates::run::<u8, 256>;
    /// Copies the items with keys of 16 bits that one of several GPUs sends to the others.
    any / "candidates-16", threads 256, blocks 4: place_candidates_16(CandidateParams) = place_candidates::run::<u16, 256>;
    /// Copies the items with keys of 32 bits that one of several GPUs sends to the others.
    any / "candidates-32", threads 256, blocks 4: place_candidates_32(CandidateParams) = place_candidates::run::<u32, 256>;
    /// Copies the items with keys of 64 bits that one of several GPUs sends to the others.
    any / "candidates-64", threads 256, blocks 4: place_candidates_64(CandidateParams) = place_candidates::run::<u64, 256>;
    /// Selects the best experts of the best groups for each token.
    any / "route", threads 128, blocks 8: route(RouteParams) = route::run::<128>;
    /// Adds offsets to the indices of selected items, and translates them through a page table.
    any / "map-indices", threads 256, blocks 4: map_indices(MapParams) = map_indices::run::<256>;
}
