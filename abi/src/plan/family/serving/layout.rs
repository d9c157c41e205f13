//! Lays out the shared memory of a serving kernel's block, and fills in the [`ServingPlan`].
//!
//! Most of that memory consists of 8-byte *slots*. If a block's part of a row does not fit in registers, the
//! block uses the slots in one of two ways. Either the keys are *resident*, which means that the slots hold
//! all of them. Or the block *streams* the row, and keeps only the candidates that pass a bound from a key
//! sample. Each streaming warp reads one *chunk* of keys at a time into its *ring*, a double buffer that also
//! takes up slots.

use super::resident_blocks;
use super::sample::SamplePlans;
use crate::params::{FastPathParams, RowAssignment, ServingPlan, StartMode};
use crate::plan::device::{DeviceLimits, SMEM_RESERVED_PER_BLOCK};
use crate::plan::launch::LaunchShape;
use crate::plan::planner::ServingMode;
use crate::plan::problem::{LoadMethod, Problem};
use crate::policy::{ServingMemory, ServingOutputOrder};

/// Up to this many keys per thread, one block with resident keys is faster than streaming or using a cluster.
pub(super) const MAX_RESIDENT_KEYS_PER_THREAD: u32 = 24;
/// Up to this many keys stay resident even in the [`ServingMode`]s that force streaming.
const ALWAYS_RESIDENT_KEYS: u32 = 8192;
/// The maximum number of items per thread that a block can sort.
const MAX_SORTED_ITEMS_PER_THREAD: u32 = 4;
/// A streaming block gets enough slots for the candidates that pass the bound from a sample of one key in
/// this many.
const SAMPLE_STEP_FOR_SIZING: u32 = 12;
/// The number of histogram buckets of a block that streams.
const STREAMING_BUCKETS: u32 = 1024;
/// The planner reduces the number of blocks per SM until shared memory has rings for at least this many of
/// the SM's warps. Each streaming warp has 4 KiB in flight.
const MIN_STREAMING_WARPS_PER_SM: u32 = 24;
/// For sorted output, the fast path also stores the keys of the selected items. If that leaves space for
/// fewer streaming warps than this, the launch uses the general path instead.
const MIN_STREAMING_WARPS_IF_SORTED: u32 = 4;
/// The limit on the candidates for which each block of a split row gets space in the row's *slab*, the region
/// of the workspace that receives them. A block must read its keys again if its candidates do not fit. In the
/// worst case, all candidates of the row are adjacent and belong to one block. Each block's space is sized
/// for that case, up to this limit.
const MAX_ADJACENT_CANDIDATES: u32 = 2048;
/// The size of a slot, which holds either one candidate with its index, or two resident keys.
const SLOT_BYTES: u32 = 8;
/// The number of slots that the ring of one streaming warp takes up.
const SLOTS_PER_RING: u32 = ServingPlan::RING_BYTES / SLOT_BYTES;
/// The number of slots is a multiple of this. The general path splits the slots' memory into two arrays of
/// 4-byte words, and the rings at the end of each array must be aligned.
const CAPACITY_ALIGN: u32 = ServingMemory::SLOTS_ALIGN / 4;

/// The inputs from which [`plan`](Self::plan) lays out a launch of the serving kernel.
#[derive(Clone, Copy)]
pub(super) struct ServingLayoutPlanner<'a> {
    /// The number of threads per block.
    pub(super) threads: u32,
    /// The number of blocks per cluster.
    pub(super) cluster_width: u32,
    /// Whether the launch is divided, so that the blocks share out the rows by length.
    pub(super) is_divided: bool,
    pub(super) mode: ServingMode,
    pub(super) problem: &'a Problem,
    pub(super) limits: &'a DeviceLimits,
}

/// A planned launch of the serving kernel.
pub(super) struct ServingLayout {
    pub(super) shape: LaunchShape,
    pub(super) plan: ServingPlan,
}

/// How a block uses its shared memory. Each field is copied to the field of the same name in [`ServingPlan`],
/// which documents it.
pub(super) struct SlotAllocation {
    buckets: u32,
    pub(super) slot_capacity: u32,
    streaming_warps: u32,
}

impl SlotAllocation {
    /// Returns the number of slots that the rings leave for candidates.
    pub(super) const fn candidate_capacity(&self) -> u32 {
        self.slot_capacity - self.streaming_warps * SLOTS_PER_RING
    }
}

impl ServingLayoutPlanner<'_> {
    /// Plans the launch. Returns `None` if k is too large for a block to collect or sort the items, if a
    /// block would need too much shared memory, or if the grid would have too many blocks.
    pub(super) fn plan(&self) -> Option<ServingLayout> {
        let layout = self.plan_in_mode();
        if !self.problem.is_sorted || !self.tries_fast_path() {
            return layout;
        }
        // For sorted output, the fast path needs more shared memory than the general path. Fall back to the
        // general path if too little is left for streaming.
        let fits_in_registers = self.keys_per_block() <= self.keys_in_registers();
        layout
            .filter(|layout| {
                fits_in_registers || layout.plan.streaming_warps >= MIN_STREAMING_WARPS_IF_SORTED
            })
            .or_else(|| Self { mode: ServingMode::GeneralPath, ..*self }.plan_in_mode())
    }

    /// Plans the launch for `self.mode`, without the fallback to the general path.
    fn plan_in_mode(&self) -> Option<ServingLayout> {
        let Self { threads, cluster_width, is_divided, problem, limits, .. } = *self;
        let sorts_too_many = problem.is_sorted && problem.max_items() > MAX_SORTED_ITEMS_PER_THREAD * threads;
        if !problem.is_within_serving_limits() || sorts_too_many {
            return None;
        }
        let blocks = problem.blocks_at_cluster_width(cluster_width)?;

        let slots = self.allocate_slots(blocks);
        let SlotAllocation { buckets, slot_capacity, streaming_warps } = slots;
        let memory = self.memory(buckets, slot_capacity);
        if memory.bytes > limits.smem_per_block_optin_bytes {
            return None;
        }
        // A slot has two 4-byte words, and each word holds one resident key or padding.
        let max_resident_keys =
            self.max_resident_keys().min(2 * slot_capacity - ServingMemory::PADDING_WORDS);
        // A key that has to store its index takes a whole slot, like a candidate.
        let max_single_block_len = if self.are_indices_implicit() {
            max_resident_keys
        } else {
            max_resident_keys.min(slots.candidate_capacity())
        };
        let SamplePlans { single_block: sample, multi_block: multi_block_sample } =
            self.sparsest_samples(&slots);

        let mut shape = LaunchShape { blocks, threads, shared_bytes: memory.bytes, cluster_width };
        let mut plan = ServingPlan {
            assignment: RowAssignment::ByBlockIndex,
            start_mode: self.start_mode(shape, max_single_block_len),
            // In a divided launch, each thread inspects this many rows. `blocks` then equals the number of
            // rows.
            rows_per_scan: blocks.div_ceil(threads),
            min_len: 0,
            max_single_block_len,
            max_resident_keys,
            slot_capacity,
            streaming_warps,
            slab_capacity: 0,
            slab_capacity_per_part: 0,
            buckets,
            sample,
            multi_block_sample,
            memory,
        };
        if is_divided {
            let blocks_per_wave = limits.sm_count * resident_blocks(shape, limits);
            shape.blocks = blocks_per_wave.min(ServingPlan::MAX_DIVIDED_BLOCKS);
            plan.assignment = RowAssignment::Divided;
            let candidates = self.candidates_for_step(multi_block_sample.step);
            plan.slab_capacity = (2 * candidates).next_multiple_of(4).min(slot_capacity);
            plan.slab_capacity_per_part = candidates.min(MAX_ADJACENT_CANDIDATES).max(problem.max_items());
        }
        Some(ServingLayout { shape, plan })
    }

    /// Allocates the slots for resident keys if possible, and for streaming otherwise. `blocks` is the size
    /// that the grid would have if the launch were not divided.
    fn allocate_slots(&self, blocks: u32) -> SlotAllocation {
        let blocks_per_sm = self.max_blocks_per_sm(blocks);
        let slots = self
            .allocate_for_resident_keys(blocks_per_sm)
            .unwrap_or_else(|| self.allocate_for_streaming(blocks_per_sm));
        // The slots have two other uses. For a row in registers, they hold one 4-byte page table entry per
        // thread. And while the kernel assigns rows by length, each of a block's rows takes one slot.
        let min_slots = (self.threads / 2).max(ServingMemory::MAX_ROWS_PER_BLOCK);
        let slot_capacity = slots.slot_capacity.max(min_slots).next_multiple_of(CAPACITY_ALIGN);
        SlotAllocation { slot_capacity, ..slots }
    }

    /// Returns how many blocks should fit on an SM: enough to run all `blocks` in one wave, as far as an SM's
    /// threads allow. A divided launch always fills the SMs.
    fn max_blocks_per_sm(&self, blocks: u32) -> u32 {
        let thread_limit = DeviceLimits::RESIDENT_THREADS_PER_SM / self.threads;
        if self.is_divided {
            return thread_limit;
        }
        blocks.div_ceil(self.limits.usable_sms(self.cluster_width)).clamp(1, thread_limit)
    }

    /// Allocates the slots for a block that does not stream. Returns `None` if the launch is divided, if the
    /// keys' indices would have to be stored, or if the block's part of the longest row is too long to keep
    /// resident.
    fn allocate_for_resident_keys(&self, blocks_per_sm: u32) -> Option<SlotAllocation> {
        // The fast path streams any row that does not fit in registers, and then needs rings.
        let max_keys =
            if self.tries_fast_path() { self.keys_in_registers() } else { self.max_resident_keys() };
        if !self.are_indices_implicit() || self.is_divided || self.keys_per_block() > max_keys {
            return None;
        }
        // Aim for one bucket per four keys, but at most eight buckets per thread. `ServingPlan::buckets` must
        // be between 1,024 and 4,096.
        let max_buckets = (8 * self.threads).min(4096);
        let buckets = (self.problem.typical_len() / 4).next_power_of_two().clamp(1024, max_buckets);
        let min_slots = slots_for_resident_keys(self.keys_per_block());
        // The keys must fit if the block has an SM to itself.
        if min_slots > self.max_slots(buckets, 1) {
            return None;
        }
        let slot_capacity =
            self.slots_for_single_block_row().min(self.max_slots(buckets, blocks_per_sm)).max(min_slots);
        Some(SlotAllocation { buckets, slot_capacity, streaming_warps: 0 })
    }

    /// Allocates the slots for a block that streams. It fits as many blocks on an SM as it can, up to
    /// `max_blocks_per_sm`, such that each block has space for its candidates and for enough streaming warps.
    fn allocate_for_streaming(&self, max_blocks_per_sm: u32) -> SlotAllocation {
        let len = self.problem.max_len();
        // Only contiguous keys are read through rings, and a warp is useful only if there is a chunk for it.
        let max_warps = match self.problem.load_method {
            LoadMethod::Bulk => (self.threads / 32).min(len.div_ceil(self.keys_per_chunk())),
            LoadMethod::Strided => 0,
        };
        let min_slots =
            self.candidates_per_block(self.candidates_for_step(SAMPLE_STEP_FOR_SIZING), self.cluster_width);
        let streaming_warps_for =
            |slots: u32| max_warps.min(slots.saturating_sub(min_slots) / SLOTS_PER_RING);

        let mut available_slots = 0;
        for blocks_per_sm in (1..=max_blocks_per_sm).rev() {
            available_slots = self.max_slots(STREAMING_BUCKETS, blocks_per_sm);
            let min_warps = max_warps.min(MIN_STREAMING_WARPS_PER_SM / blocks_per_sm);
            if available_slots >= min_slots && streaming_warps_for(available_slots) >= min_warps {
                break;
            }
        }
        let streaming_warps = streaming_warps_for(available_slots);
        // If shared memory allows, the block gets more than `min_slots`: space for six candidates per item,
        // plus 4,096. More space permits a sparser key sample.
        let useful_candidates = (4096 + 6 * self.problem.max_items()).min(len);
        let useful_slots =
            (useful_candidates + streaming_warps * SLOTS_PER_RING).max(self.slots_for_single_block_row());
        let slot_capacity = useful_slots.min(available_slots).max(min_slots);
        SlotAllocation { buckets: STREAMING_BUCKETS, slot_capacity, streaming_warps }
    }

    /// Returns the maximum number of slots per block with which `blocks_per_sm` blocks fit on an SM.
    fn max_slots(&self, buckets: u32, blocks_per_sm: u32) -> u32 {
        let block_bytes =
            (self.limits.smem_per_sm_bytes() / blocks_per_sm).saturating_sub(SMEM_RESERVED_PER_BLOCK);
        let slots_offset = self.memory(buckets, 0).slots;
        // Convert the remaining bytes to slots, and round down to a multiple of `CAPACITY_ALIGN`.
        block_bytes.saturating_sub(slots_offset) / (CAPACITY_ALIGN * SLOT_BYTES) * CAPACITY_ALIGN
    }

    fn memory(&self, buckets: u32, slot_capacity: u32) -> ServingMemory {
        let order = if self.problem.is_sorted_by_index {
            ServingOutputOrder::Ascending(self.threads)
        } else if self.problem.is_sorted && self.tries_fast_path() {
            ServingOutputOrder::SortedWithKeys(self.threads)
        } else if self.problem.is_sorted {
            ServingOutputOrder::Sorted(self.threads)
        } else {
            ServingOutputOrder::Unsorted
        };
        ServingMemory::new(buckets, self.problem.max_items(), slot_capacity, order)
    }

    /// Decides whether the kernel tries the fast path, and if so, whether it loads a row's keys before it
    /// knows the row's length.
    fn start_mode(&self, shape: LaunchShape, max_single_block_len: u32) -> StartMode {
        // On the fast path, if a row fits in one block's registers, the other blocks of the cluster exit
        // immediately. If the fast path then gives up, the general path must handle the row with that one
        // block. The fast path is therefore allowed only if the general path can do so for all such rows.
        let other_blocks_may_exit = self.cluster_width == 1
            || max_single_block_len >= self.keys_in_registers().min(self.problem.max_len());
        if !self.tries_fast_path() || !other_blocks_may_exit {
            StartMode::GeneralPath
        } else if self.mode == ServingMode::Default && self.are_early_loads_worthwhile(shape) {
            StartMode::LoadEarly
        } else {
            StartMode::LoadAfterLength
        }
    }

    /// Returns whether the mode and the call allow the fast path, so that the layout must provide for it.
    /// [`start_mode`](Self::start_mode) makes the final decision.
    fn tries_fast_path(&self) -> bool {
        matches!(self.mode, ServingMode::Default | ServingMode::LoadAfterLength)
            && self.problem.supports_fast_path
            && self.problem.load_method == LoadMethod::Bulk
    }

    /// Returns whether a block should load keys before it knows the length of its row. Such loads are wasted
    /// on a streamed row. In a launch of several waves, they also delay the loads of other rows.
    fn are_early_loads_worthwhile(&self, shape: LaunchShape) -> bool {
        let rows = shape.blocks / self.cluster_width;
        let rows_per_wave =
            self.limits.concurrent_clusters(self.cluster_width, resident_blocks(shape, self.limits));
        !self.is_divided && self.keys_per_block() <= self.keys_in_registers() && rows <= rows_per_wave
    }

    /// Returns the number of keys in one block's part of the longest row.
    const fn keys_per_block(&self) -> u32 {
        self.problem.max_len().div_ceil(self.cluster_width)
    }

    /// Returns the number of keys that the fast path can hold in a block's registers.
    const fn keys_in_registers(&self) -> u32 {
        self.threads * FastPathParams::KEYS_PER_THREAD
    }

    /// Returns the maximum number of keys that a block should keep resident, if it has enough slots.
    const fn max_resident_keys(&self) -> u32 {
        match self.mode {
            ServingMode::ForceStreaming | ServingMode::UnreliableSample => ALWAYS_RESIDENT_KEYS,
            _ => MAX_RESIDENT_KEYS_PER_THREAD * self.threads,
        }
    }

    /// Returns the number of slots with which one block keeps the longest row resident. If that row is longer
    /// than [`max_resident_keys`](Self::max_resident_keys), the result is for that many keys.
    fn slots_for_single_block_row(&self) -> u32 {
        slots_for_resident_keys(self.problem.max_len().min(self.max_resident_keys()))
    }

    /// Returns the number of keys that a streaming warp reads at a time.
    pub(super) const fn keys_per_chunk(&self) -> u32 {
        ServingPlan::BYTES_PER_CHUNK / self.problem.key_width.bytes()
    }

    /// Returns whether a resident key's position implies its index, so that no index needs to be stored. This
    /// requires contiguous keys, of which no option excludes any. A call on the fast path is an exception,
    /// because the only keys that it can exclude are −∞, and these are stored like any other key.
    fn are_indices_implicit(&self) -> bool {
        self.problem.load_method == LoadMethod::Bulk
            && (!self.problem.excludes_keys || self.tries_fast_path())
    }
}

/// Returns the number of slots for `keys` resident keys and their padding. A resident key needs no index, so
/// it takes half a slot, as does each of the `PADDING_WORDS` words.
const fn slots_for_resident_keys(keys: u32) -> u32 {
    (keys + ServingMemory::PADDING_WORDS).div_ceil(2)
}
