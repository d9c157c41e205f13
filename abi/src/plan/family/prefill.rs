//! Plans the prefill kernel, which gives each row a small block. It suits calls that have many rows and
//! select a large fraction of each.

use crate::key_order::KeyWidth;
use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, LaunchWork, Model, SmLoad, UniformRows, VECTOR_BYTES};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, LaunchShape, SelectionLaunch};
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::variant::{Family, PrefillBlockSize};
use crate::policy::PrefillMemory;

/// The properties of the prefill kernel for one block size. They must match `device/src/kernels.rs`.
struct PrefillBlockShape {
    threads: u32,
    /// The number of vector loads that a thread has in flight at a time.
    vectors_in_flight: u32,
    /// The number of blocks that fit in the registers of an SM.
    max_blocks_per_sm: u32,
}

impl PrefillBlockSize {
    /// All block sizes, in ascending order.
    pub const ALL: [Self; 4] = [Self::T32, Self::T64, Self::T128, Self::T256];

    const fn block_shape(self, key_width: KeyWidth) -> PrefillBlockShape {
        // Unpacking a vector of 16-bit keys takes more registers.
        let has_16_bit_keys = matches!(key_width, KeyWidth::W16);
        match self {
            Self::T32 => PrefillBlockShape { threads: 32, vectors_in_flight: 8, max_blocks_per_sm: 32 },
            Self::T64 => PrefillBlockShape {
                threads: 64,
                vectors_in_flight: 4,
                max_blocks_per_sm: if has_16_bit_keys { 18 } else { 20 },
            },
            Self::T128 => PrefillBlockShape {
                threads: 128,
                vectors_in_flight: 4,
                max_blocks_per_sm: if has_16_bit_keys { 9 } else { 10 },
            },
            Self::T256 => PrefillBlockShape { threads: 256, vectors_in_flight: 8, max_blocks_per_sm: 4 },
        }
    }

    const fn kernel(self, problem: &Problem) -> KernelName {
        match self {
            Self::T32 => kernel_for!(problem.key_width, "prefill", "_t32"),
            Self::T64 => kernel_for!(problem.key_width, "prefill", "_t64"),
            Self::T128 => kernel_for!(problem.key_width, "prefill", "_t128"),
            Self::T256 => kernel_for!(problem.key_width, "prefill", "_t256"),
        }
    }
}

pub(super) fn launch(
    size: PrefillBlockSize,
    planner: &Planner,
    problem: &Problem,
) -> Option<SelectionLaunch> {
    // The kernel cannot sort by key, and has the same limits on the key width and k as the serving kernel.
    let is_supported = problem.supports_prefill && !problem.is_sorted && problem.is_within_serving_limits();
    if !is_supported || problem.max_len() > PrefillMemory::MAX_LEN {
        return None;
    }
    let block = size.block_shape(problem.key_width);
    let memory = PrefillMemory::new(block.threads, problem.max_len(), problem.max_items());
    if memory.bytes > planner.limits.smem_per_block_optin_bytes {
        return None;
    }
    let shape = LaunchShape::new(problem.blocks_at_cluster_width(1)?, block.threads, memory.bytes);
    let launch = SelectionLaunch::new(
        Family::Prefill(size),
        size.kernel(problem),
        shape,
        LaunchParams::NONE,
        problem.max_len(),
    );
    Some(SelectionLaunch { prefill_memory: Some(memory), ..launch })
}

pub(super) fn work(
    size: PrefillBlockSize,
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let PrefillBlockShape { threads, vectors_in_flight, max_blocks_per_sm } =
        size.block_shape(problem.key_width);
    let block = BlockWork {
        threads: threads.into(),
        key_slots: rows.len.into(),
        keys: rows.len.into(),
        // To output the selected keys, the kernel reads them a second time. The planner does not know whether
        // a call outputs keys, and assumes that it does if the host knows its sizes.
        reread_keys: if problem.are_sizes_known { rows.items.into() } else { 0.0 },
        bytes_in_flight: (VECTOR_BYTES * vectors_in_flight * threads).into(),
        items: rows.items.into(),
        ..BlockWork::default()
    };
    let model = match size {
        _ if !problem.selects_large_fraction() => Model::PrefillSmallFraction,
        PrefillBlockSize::T32 | PrefillBlockSize::T64 => Model::PrefillSmallBlock,
        PrefillBlockSize::T128 => Model::Prefill128,
        PrefillBlockSize::T256 => Model::Prefill256,
    };
    let blocks_per_sm = limits.resident_blocks(max_blocks_per_sm, launch.shape.shared_bytes);
    let load = SmLoad::without_clusters(rows.count, blocks_per_sm, limits);
    LaunchWork::new(model, block, load, rows, problem, limits)
}
