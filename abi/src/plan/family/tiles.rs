//! The tile sizes that the planner can choose from. A *tile* is the keys of a segment that a subwarp, a warp
//! or a block holds in registers. Each tile size has its own kernels, which the macro `with_tiles!` in
//! `abi/src/tiles.rs` lists.

use crate::plan::cost::{BlockWork, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::Family;

/// One tile size, which corresponds to one line of the table in `with_tiles!`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TileSpec {
    /// The family that the tile belongs to.
    pub family: Family,
    /// The number of keys that each thread holds in registers.
    pub keys_per_thread: u32,
    /// The number of threads that hold one tile together.
    pub threads: u32,
    /// The tile's kernels: one for each supported key width, and for some widths another that supports
    /// options.
    kernels: &'static [TileKernel],
}

/// The kernel for one tile size and key width, either with or without support for options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TileKernel {
    key_bits: u32,
    /// Whether this kernel is compiled with support for options.
    has_options: bool,
    pub(super) name: KernelName,
    /// The number of blocks that fit in the registers of an SM.
    max_blocks_per_sm: u32,
}

/// A tile size that is large enough for a problem, and its kernel for that problem.
pub(super) struct FittingTile {
    pub(super) tile: TileSpec,
    pub(super) kernel: TileKernel,
}

/// Builds the [`TileKernel`] whose entry point is the name of `$module` followed by `$suffix`.
macro_rules! tile_kernel {
    ($module:expr, $suffix:literal, $bits:literal => $blocks:literal, has_options: $has_options:literal) => {
        TileKernel {
            key_bits: $bits,
            has_options: $has_options,
            name: KernelName { module: $module, entry: concat!($module, $suffix) },
            max_blocks_per_sm: $blocks,
        }
    };
}

/// Defines [`TILES`] from the table that `with_tiles!` passes in. That macro documents the table's format.
macro_rules! tiles {
    ([$(
        $family:ident $target:ident $module:literal $suffix:literal,
        $block:literal: $keys:literal $(/ $groups:literal)? x $threads:literal,
        $($bits:literal => $blocks:literal),+
        $(| options: $($option_bits:literal => $option_blocks:literal),+)?;
    )*]) => {
        /// All tile sizes. For each family and key width, they are in ascending order.
        pub const TILES: &[TileSpec] = &[$(TileSpec {
            family: Family::$family,
            keys_per_thread: $keys,
            threads: $threads,
            kernels: &[
                $(tile_kernel!(concat!($module, "_", $bits), $suffix, $bits => $blocks, has_options: false),)+
                $($(tile_kernel!(
                    concat!($module, "_options_", $option_bits), $suffix,
                    $option_bits => $option_blocks, has_options: true
                ),)+)?
            ],
        }),*];
    };
}

crate::with_tiles!(tiles! {});

// `BASELINE_MAX_SEGMENT_SIZE` must equal the capacity of the largest block tile. It cannot be derived from
// `TILES`, because the device build has no planner.
const _: () = {
    let mut largest_block_tile = TILES.len() - 1;
    while !matches!(TILES[largest_block_tile].family, Family::Block) {
        largest_block_tile -= 1;
    }
    assert!(TILES[largest_block_tile].capacity() as u64 == crate::selector::BASELINE_MAX_SEGMENT_SIZE);
};

/// The capacity of the largest tile, which is the last one in the table.
pub(super) const MAX_TILE_KEYS: u32 = TILES[TILES.len() - 1].capacity();

impl TileSpec {
    /// Returns the maximum number of keys that the tile holds.
    #[must_use]
    pub const fn capacity(self) -> u32 {
        self.keys_per_thread * self.threads
    }

    /// Returns the family's smallest tile that holds `keys` keys and has a kernel for `problem`.
    pub(super) fn smallest_fitting(family: Family, problem: &Problem, keys: u64) -> Option<FittingTile> {
        for tile in TILES {
            if tile.family == family
                && keys <= tile.capacity().into()
                && let Some(kernel) = tile.kernel(problem)
            {
                return Some(FittingTile { tile: *tile, kernel });
            }
        }
        None
    }

    /// Returns the work that is common to all kernels that hold their rows in tiles. A family may add to it.
    pub(super) fn work(
        model: Model,
        launch: &SelectionLaunch,
        rows: UniformRows,
        problem: &Problem,
        limits: &DeviceLimits,
    ) -> LaunchWork {
        let SelectionLaunch { family, shape, key_capacity, .. } = *launch;
        let FittingTile { tile, kernel } = Self::smallest_fitting(family, problem, key_capacity.into())
            .expect("the launch was planned with this tile");
        let rows_per_block = shape.threads / tile.threads;
        let items = f64::from(rows_per_block * rows.items);
        let block = BlockWork {
            threads: shape.threads.into(),
            key_slots: (rows_per_block * key_capacity).into(),
            keys: (rows_per_block * rows.len).into(),
            items,
            sorted_items: if problem.is_sorted || problem.is_sorted_by_index { items } else { 0.0 },
            ..BlockWork::default()
        };
        let blocks_per_sm = limits.resident_blocks(kernel.max_blocks_per_sm, shape.shared_bytes);
        let blocks = rows.count.div_ceil(rows_per_block.into());
        let load = SmLoad::without_clusters(blocks, blocks_per_sm, limits);
        LaunchWork::new(model, block, load, rows, problem, limits)
    }

    /// Returns this tile's kernel for the problem's key width and options, if it has one.
    fn kernel(&self, problem: &Problem) -> Option<TileKernel> {
        let key_bits = problem.key_width.bits();
        let mut kernels = self.kernels.iter().copied();
        kernels.find(|kernel| kernel.key_bits == key_bits && kernel.has_options == problem.has_options)
    }
}
