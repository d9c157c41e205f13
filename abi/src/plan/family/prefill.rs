//! The prefill kernel: a small block for each of many rows, of which a large share is selected.

use crate::key_order::KeyWidth;
use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, LaunchShape, SelectionLaunch};
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::variant::{Family, PrefillBlockSize};
use crate::policy::PrefillMemory;

/// What `device/src/kernels.rs` says of the kernel of a size.
struct PrefillBlockShape {
    threads: u32,
    /// The vectors that a thread has in flight.
    vectors_in_flight: u32,
    /// The blocks that the registers of a multiprocessor hold.
    max_blocks_per_sm: u32,
}

impl PrefillBlockSize {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::T32, Self::T64, Self::T128, Self::T256];

    const fn block_shape(self, width: KeyWidth) -> PrefillBlockShape {
        // A vector of narrow keys takes more registers to unpack.
        let is_narrow = matches!(width, KeyWidth::W16);
        match self {
            Self::T32 => PrefillBlockShape { threads: 32, vectors_in_flight: 8, max_blocks_per_sm: 32 },
            Self::T64 => PrefillBlockShape {
                threads: 64,
                vectors_in_flight: 4,
                max_blocks_per_sm: if is_narrow { 18 } else { 20 },
            },
            Self::T128 => PrefillBlockShape {
                threads: 128,
                vectors_in_flight: 4,
                max_blocks_per_sm: if is_narrow { 9 } else { 10 },
            },
            Self::T256 => PrefillBlockShape { threads: 256, vectors_in_flight: 8, max_blocks_per_sm: 4 },
        }
    }

    const fn kernel(self, demand: &Problem) -> KernelName {
        match self {
            Self::T32 => kernel_for!(demand.key_width, "prefill", "_t32"),
            Self::T64 => kernel_for!(demand.key_width, "prefill", "_t64"),
            Self::T128 => kernel_for!(demand.key_width, "prefill", "_t128"),
            Self::T256 => kernel_for!(demand.key_width, "prefill", "_t256"),
        }
    }
}

pub(super) fn launch(size: PrefillBlockSize, planner: &Planner, demand: &Problem) -> Option<SelectionLaunch> {
    let can_serve = demand.supports_prefill && !demand.is_sorted && demand.supports_item_list();
    if !can_serve || demand.max_len() > PrefillMemory::MAX_LEN {
        return None;
    }
    let block = size.block_shape(demand.key_width);
    let memory = PrefillMemory::new(block.threads, demand.max_len(), demand.max_items());
    if memory.bytes > planner.limits.smem_per_block_optin_bytes {
        return None;
    }
    let shape = LaunchShape::new(demand.grid_blocks(1)?, block.threads, memory.bytes);
    let launch = SelectionLaunch::new(
        Family::Prefill(size),
        size.kernel(demand),
        shape,
        LaunchParams::NONE,
        demand.max_len(),
    );
    Some(SelectionLaunch { prefill_memory: Some(memory), ..launch })
}

pub(super) fn work(
    size: PrefillBlockSize,
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let PrefillBlockShape { threads, vectors_in_flight, max_blocks_per_sm } =
        size.block_shape(demand.key_width);
    let block = BlockWork {
        threads: threads.into(),
        key_slots: rows.len.into(),
        keys: rows.len.into(),
        // To write the selected keys, it reads them a second time.
        reread_keys: if demand.are_sizes_known { rows.items.into() } else { 0.0 },
        bytes_in_flight: (16 * vectors_in_flight * threads).into(),
        items: rows.items.into(),
        ..BlockWork::default()
    };
    let model = match size {
        _ if !demand.selects_large_fraction() => Model::PrefillSmallFraction,
        PrefillBlockSize::T32 | PrefillBlockSize::T64 => Model::PrefillSmallBlock,
        PrefillBlockSize::T128 => Model::Prefill128,
        PrefillBlockSize::T256 => Model::Prefill256,
    };
    let resident = limits.resident_blocks(max_blocks_per_sm, launch.shape.shared_bytes);
    LaunchWork::new(model, (block, SmLoad::new(rows.count, 1, resident, limits)), rows, demand, limits)
}
