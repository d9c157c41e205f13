//! The prefill kernel: a small block for each of many rows, of which a large share is selected.

use crate::key_order::KeyWidth;
use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, Load, Model, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, Launch, LaunchShape};
use crate::plan::planner::Planner;
use crate::plan::variant::{Family, PrefillSize};
use crate::policy::PrefillMemory;

/// What `device/src/kernels.rs` says of the kernel of a size.
struct Block {
    threads: u32,
    /// The vectors that a thread has in flight.
    vectors: u32,
    /// The blocks that the registers of a multiprocessor hold.
    by_registers: u32,
}

impl PrefillSize {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::T32, Self::T64, Self::T128, Self::T256];

    const fn block(self, width: KeyWidth) -> Block {
        // A vector of narrow keys takes more registers to unpack.
        let is_narrow = matches!(width, KeyWidth::W16);
        match self {
            Self::T32 => Block { threads: 32, vectors: 8, by_registers: 32 },
            Self::T64 => Block { threads: 64, vectors: 4, by_registers: if is_narrow { 18 } else { 20 } },
            Self::T128 => Block { threads: 128, vectors: 4, by_registers: if is_narrow { 9 } else { 10 } },
            Self::T256 => Block { threads: 256, vectors: 8, by_registers: 4 },
        }
    }

    const fn kernel(self, demand: &Demand) -> KernelName {
        match self {
            Self::T32 => kernel_for!(demand.key_width, "prefill", "_t32"),
            Self::T64 => kernel_for!(demand.key_width, "prefill", "_t64"),
            Self::T128 => kernel_for!(demand.key_width, "prefill", "_t128"),
            Self::T256 => kernel_for!(demand.key_width, "prefill", "_t256"),
        }
    }
}

pub(super) fn launch(size: PrefillSize, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let can_serve = demand.has_prefill_rows && !demand.sorts && demand.can_be_listed();
    if !can_serve || demand.len() > PrefillMemory::MAX_LEN {
        return None;
    }
    let block = size.block(demand.key_width);
    let memory = PrefillMemory::of(block.threads, demand.len(), demand.items());
    if memory.bytes > planner.limits.smem_per_block_optin_bytes {
        return None;
    }
    let shape = LaunchShape::of(demand.blocks(1)?, block.threads, memory.bytes);
    let launch =
        Launch::of(Family::Prefill(size), size.kernel(demand), shape, LaunchParams::NONE, demand.len());
    Some(Launch { prefill: Some(memory), ..launch })
}

pub(super) fn work(
    size: PrefillSize,
    launch: &Launch,
    rows: Rows,
    demand: &Demand,
    limits: &DeviceLimits,
) -> Work {
    let Block { threads, vectors, by_registers } = size.block(demand.key_width);
    let block = BlockWork {
        threads: threads.into(),
        slots: rows.len.into(),
        keys: rows.len.into(),
        // To write the selected keys, it reads them a second time.
        reread: if demand.is_known { rows.items.into() } else { 0.0 },
        in_flight: (16 * vectors * threads).into(),
        items: rows.items.into(),
        ..BlockWork::default()
    };
    let model = match size {
        _ if !demand.selects_large_share() => Model::PrefillOfSmallShare,
        PrefillSize::T32 | PrefillSize::T64 => Model::PrefillOfWarps,
        PrefillSize::T128 => Model::Prefill128,
        PrefillSize::T256 => Model::Prefill256,
    };
    let resident = limits.resident_blocks(by_registers, launch.shape.shared_bytes);
    Work::of(model, (block, Load::of(rows.count, 1, resident, limits)), rows, demand, limits)
}
