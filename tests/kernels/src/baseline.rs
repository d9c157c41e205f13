//! A subwarp, a warp or a block per segment, by key width and tile.

use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::plan::{TILES, Tile};
use cluster_topk_abi::policy::{BlockMemory, Subwarps, WarpMemory, word_bytes};
use cluster_topk_device::select::block::pipelined;
use cluster_topk_device::select::{block, subwarp, warp};

/// An agent with its compile-time parameters, and how it is launched.
#[derive(Clone, Copy, Debug)]
pub struct Agent {
    /// The function, as it is written.
    pub name: &'static str,
    /// Of the keys.
    pub width: KeyWidth,
    /// The longest segment.
    pub capacity: u32,
    /// Threads of a block.
    pub threads: u32,
    /// Segments of a block.
    pub segments: u32,
    /// Shared memory of a block, for up to so many items a segment, sorted or not.
    pub shared_bytes: fn(u32, bool) -> u32,
    /// The kernel.
    pub run: unsafe fn(&KernelParams),
}

/// An agent with a block per segment, of a module.
macro_rules! block_agent {
    ($agent:ident: $width:ident $key:ident, $held:literal / $groups:literal x $threads:literal) => {
        Agent {
            name: concat!(
                stringify!($agent),
                "::run::<",
                stringify!($key),
                ", ",
                $held,
                ", ",
                $groups,
                ", ",
                $threads,
                ">"
            ),
            width: KeyWidth::$width,
            capacity: $held * $threads,
            threads: $threads,
            segments: 1,
            shared_bytes: |selected, sorted| {
                let memory = BlockMemory::of(word_bytes(KeyWidth::$width), $threads, $held);
                if sorted { memory.sorted_bytes(selected) } else { memory.bytes(selected) }
            },
            run: $agent::run::<$key, $held, $groups, $threads>,
        }
    };
}

macro_rules! agents {
    ($($width:ident $key:ident { $(warp $items:literal x $warps:literal,)* $(block $held:literal / $groups:literal x $threads:literal,)* })*) => {
        /// Every agent.
        pub static AGENTS: &[Agent] = &[$(
            $(Agent {
                name: concat!("warp::run::<", stringify!($key), ", ", $items, ", ", $warps, ">"),
                width: KeyWidth::$width,
                capacity: 32 * $items,
                threads: 32 * $warps,
                segments: $warps,
                shared_bytes: |selected, sorted| {
                    $warps * WarpMemory::of(word_bytes(KeyWidth::$width), $items).bytes(selected, sorted)
                },
                run: warp::run::<$key, $items, $warps>,
            },)*
            $(block_agent!(block: $width $key, $held / $groups x $threads),)*
        )*];
    };
}

agents! {
    W8 u8 {
        warp 1 x 1, warp 2 x 4, warp 8 x 4, warp 32 x 4,
        block 1 / 1 x 32, block 2 / 1 x 64, block 4 / 2 x 64, block 8 / 1 x 256, block 32 / 4 x 512, block 8 / 2 x 1024,
    }
    W16 u16 {
        warp 1 x 1, warp 2 x 4, warp 4 x 4, warp 16 x 4,
        block 1 / 1 x 32, block 2 / 1 x 64, block 4 / 2 x 64, block 16 / 2 x 256, block 16 / 4 x 1024,
    }
    W32 u32 {
        warp 1 x 1, warp 2 x 4, warp 4 x 4, warp 8 x 4, warp 16 x 4, warp 32 x 4,
        block 1 / 1 x 32, block 2 / 1 x 64, block 4 / 2 x 64, block 16 / 2 x 64, block 32 / 4 x 64, block 8 / 1 x 256,
        block 32 / 4 x 256, block 64 / 8 x 128, block 8 / 2 x 1024,
    }
    W64 u64 {
        warp 1 x 1, warp 2 x 4, warp 4 x 4, warp 32 x 4,
        block 1 / 1 x 32, block 2 / 1 x 64, block 4 / 2 x 64, block 8 / 1 x 256, block 32 / 4 x 512, block 64 / 8 x 128,
        block 8 / 2 x 1024,
    }
}

/// Agents whose blocks select from one segment after another. Their launches also need a stage.
pub static PIPELINES: &[Agent] = &[
    block_agent!(pipelined: W8 u8, 8 / 1 x 32),
    block_agent!(pipelined: W16 u16, 4 / 2 x 64),
    block_agent!(pipelined: W32 u32, 2 / 1 x 32),
    block_agent!(pipelined: W32 u32, 16 / 2 x 64),
    block_agent!(pipelined: W64 u64, 4 / 2 x 64),
];

macro_rules! subwarps {
    ($($width:ident $key:ident: $($tile:literal)*;)*) => {
        /// Agents with several segments per warp. They select up to [`Subwarps::MAX_K`] items, and only from contiguous keys.
        pub static SUBWARPS: &[Agent] = &[$($({
            const TILE: Tile = TILES[$tile];
            Agent {
                name: concat!("subwarp::run::<", stringify!($key), "> with tile ", $tile),
                width: KeyWidth::$width,
                capacity: TILE.capacity(),
                threads: Subwarps::THREADS,
                segments: Subwarps::THREADS / TILE.threads,
                shared_bytes: |_, _| Subwarps::THREADS / TILE.threads * Subwarps::SEGMENT_BYTES,
                run: subwarp::run::<$key, { TILE.keys_per_thread as usize }, { TILE.threads }>,
            }
        },)*)*];
    };
}

subwarps! {
    W8 u8: 0 1 2;
    W16 u16: 0 1 2;
    W32 u32: 0 1 2;
}
