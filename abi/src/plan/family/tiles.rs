//! The table of tiles, `with_tiles!`, as the planner reads it.

use crate::plan::cost::{BlockWork, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::Family;

/// A line of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TileSpec {
    /// Whose it is.
    pub family: Family,
    /// The keys that a thread holds.
    pub keys_per_thread: u32,
    /// The threads that hold a tile.
    pub threads: u32,
    /// Its kernels, for each width of keys, plain and with options.
    kernels: &'static [TileKernel],
}

/// A kernel of a tile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TileKernel {
    key_bits: u32,
    has_options: bool,
    pub(super) name: KernelName,
    /// How many of its blocks the registers of a multiprocessor allow.
    max_blocks_per_sm: u32,
}

/// The kernel of a module that has a `suffix`.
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

macro_rules! tiles {
    ([$(
        $family:ident $target:ident $module:literal $suffix:literal,
        $block:literal: $keys:literal $(/ $groups:literal)? x $threads:literal,
        $($bits:literal => $blocks:literal),+
        $(| options: $($option_bits:literal => $option_blocks:literal),+)?;
    )*]) => {
        /// All tiles.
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

// The selector states the number, since the device build compiles it without the planner.
const _: () = {
    let mut last = TILES.len() - 1;
    while !matches!(TILES[last].family, Family::Block) {
        last -= 1;
    }
    assert!(TILES[last].capacity() as u64 == crate::selector::BASELINE_MAX_SEGMENT_SIZE);
};

/// The keys of the largest tile, which is the last.
pub(super) const MAX_TILE_KEYS: u32 = TILES[TILES.len() - 1].capacity();

impl TileSpec {
    /// The most keys that it holds.
    #[must_use]
    pub const fn capacity(self) -> u32 {
        self.keys_per_thread * self.threads
    }

    /// The smallest tile of a family that holds `keys` keys of a demand, with its kernel.
    pub(super) fn smallest_fitting(
        family: Family,
        demand: &Problem,
        keys: u64,
    ) -> Option<(Self, TileKernel)> {
        for tile in TILES {
            if tile.family == family
                && keys <= tile.capacity().into()
                && let Some(kernel) = tile.kernel(demand)
            {
                return Some((*tile, kernel));
            }
        }
        None
    }

    /// What the blocks of a launch do that holds rows in tiles.
    pub(super) fn work(
        launch: &SelectionLaunch,
        rows: UniformRows,
        demand: &Problem,
        limits: &DeviceLimits,
    ) -> (BlockWork, SmLoad) {
        let SelectionLaunch { family, shape, key_capacity: block_keys, .. } = *launch;
        let (tile, kernel) =
            Self::smallest_fitting(family, demand, block_keys.into()).expect("the launch has it");
        let rows_of_block = shape.threads / tile.threads;
        let items = f64::from(rows_of_block * rows.items);
        let block = BlockWork {
            threads: shape.threads.into(),
            key_slots: (rows_of_block * block_keys).into(),
            keys: (rows_of_block * rows.len).into(),
            items,
            sorted_items: if demand.is_sorted || demand.is_sorted_by_index { items } else { 0.0 },
            ..BlockWork::default()
        };
        let resident = limits.resident_blocks(kernel.max_blocks_per_sm, shape.shared_bytes);
        (block, SmLoad::new(rows.count.div_ceil(rows_of_block.into()), 1, resident, limits))
    }

    fn kernel(&self, demand: &Problem) -> Option<TileKernel> {
        let key_bits = demand.key_width.bits();
        let mut kernels = self.kernels.iter().copied();
        kernels.find(|kernel| kernel.key_bits == key_bits && kernel.has_options == demand.has_options)
    }
}
