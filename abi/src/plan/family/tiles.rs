//! The planner's view of the table of tiles in `with_tiles!`. A *tile* is the keys of a segment that a
//! subwarp, a warp or a block holds in registers. Each tile size has its own kernels.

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
    /// The tile's kernels, one for each supported key width and form.
    kernels: &'static [TileKernel],
}

/// The kernel for one tile size, key width and form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TileKernel {
    key_bits: u32,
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

/// Defines [`TILES`] from the table that `with_tiles!` passes in.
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

// The device build has no planner, so the selector states the size of the largest block tile itself. This
// assertion keeps the two in step.
const _: () = {
    let mut last = TILES.len() - 1;
    while !matches!(TILES[last].family, Family::Block) {
        last -= 1;
    }
    assert!(TILES[last].capacity() as u64 == crate::selector::BASELINE_MAX_SEGMENT_SIZE);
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
        let load = SmLoad::new(rows.count.div_ceil(rows_per_block.into()), 1, blocks_per_sm, limits);
        LaunchWork::new(model, block, load, rows, problem, limits)
    }

    fn kernel(&self, problem: &Problem) -> Option<TileKernel> {
        let key_bits = problem.key_width.bits();
        let mut kernels = self.kernels.iter().copied();
        kernels.find(|kernel| kernel.key_bits == key_bits && kernel.has_options == problem.has_options)
    }
}
