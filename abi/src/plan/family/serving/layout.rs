//! The shared memory of a block, and what the kernel is told about it.
//!
//! Most of it is *slots*. Unless its share of a row fits its registers, a block either *holds* it there, or
//! *streams* the row and keeps only the candidates that a sample leaves.

use super::resident_blocks;
use crate::params::{FastPathParams, RowAssignment, ServingPlan, StartMode};
use crate::plan::device::{DeviceLimits, SMEM_RESERVED_PER_BLOCK};
use crate::plan::launch::LaunchShape;
use crate::plan::planner::ServingMode;
use crate::plan::problem::{LoadMethod, Problem};
use crate::policy::{ServingMemory, ServingOutputOrder};

/// Up to so many keys for each thread, one block that holds them takes less time than a stream or a cluster.
pub(super) const MAX_RESIDENT_KEYS_PER_THREAD: u32 = 24;
/// So many keys are held even in the modes that are to stream.
const ALWAYS_RESIDENT_KEYS: u32 = 8192;
/// The most items for each thread that a block sorts.
const MAX_SORTED_ITEMS_PER_THREAD: u32 = 4;
/// The step of the sample that a block must have room for.
const SAMPLE_STEP_FOR_SIZING: u32 = 12;
/// The buckets of a block that streams.
const STREAMING_BUCKETS: u32 = 1024;
/// Fewer blocks share a multiprocessor if fewer of its warps would stream. Each has 4 KiB in flight.
const MIN_STREAMING_WARPS_PER_SM: u32 = 24;
/// If the keys of sorted items leave a block room for fewer warps that stream, it takes the general path.
const MIN_STREAMING_WARPS_IF_SORTED: u32 = 4;
/// A block of a split row that has more candidates than its room in the slab reads its keys again. So that
/// room suffices if all of them lie in one run of up to so many keys.
const MAX_CANDIDATE_RUN: u32 = 2048;
/// The slots of a turn, which is what a warp reads at a time.
const SLOTS_PER_ROUND: u32 = ServingPlan::BYTES_PER_CHUNK / 4;
/// The capacity is a multiple of this, so that the rings at the end of both halves of the slots are aligned.
const CAPACITY_ALIGN: u32 = ServingMemory::SLOTS_ALIGN / 4;

/// What a layout depends on.
#[derive(Clone, Copy)]
pub(super) struct ServingLayoutPlanner<'a> {
    /// The threads of a block.
    pub(super) threads: u32,
    /// The blocks of a cluster.
    pub(super) cluster_width: u32,
    pub(super) is_divided: bool,
    pub(super) mode: ServingMode,
    pub(super) problem: &'a Problem,
    pub(super) limits: &'a DeviceLimits,
}

/// How a block uses its shared memory. [`ServingPlan`] has these fields, too.
struct SlotAllocation {
    buckets: u32,
    capacity: u32,
    streaming_warps: u32,
}

impl ServingLayoutPlanner<'_> {
    /// A launch with a block or a cluster for each segment, or a divided one. None if a block cannot list or
    /// sort so many items.
    pub(super) fn plan(&self) -> Option<(LaunchShape, ServingPlan)> {
        let planned = self.plan_in_mode();
        if !self.problem.is_sorted || !self.tries_fast_path() {
            return planned;
        }
        // To sort, the fast path needs more shared memory than the general one.
        let is_held = self.keys_per_block() <= self.keys_in_registers();
        planned
            .filter(|(_, plan)| is_held || plan.streaming_warps >= MIN_STREAMING_WARPS_IF_SORTED)
            .or_else(|| Self { mode: ServingMode::GeneralPath, ..*self }.plan_in_mode())
    }

    fn plan_in_mode(&self) -> Option<(LaunchShape, ServingPlan)> {
        let Self { threads, cluster_width, is_divided, problem, limits, .. } = *self;
        let sorts_too_many = problem.is_sorted && problem.max_items() > MAX_SORTED_ITEMS_PER_THREAD * threads;
        if !problem.supports_item_list() || sorts_too_many {
            return None;
        }
        let blocks = problem.grid_blocks(cluster_width)?;

        let SlotAllocation { buckets, capacity: slot_capacity, streaming_warps } =
            self.allocate_slots(blocks);
        let memory = self.memory(buckets, slot_capacity);
        if memory.bytes > limits.smem_per_block_optin_bytes {
            return None;
        }
        let candidates = slot_capacity - streaming_warps * SLOTS_PER_ROUND;
        let max_resident_keys =
            self.max_resident_keys().min(2 * slot_capacity - ServingMemory::PADDING_SLOTS);
        let max_single_block_len =
            if self.are_keys_adjacent() { max_resident_keys } else { max_resident_keys.min(candidates) };

        let [sample, multi_block_sample] = self.sparsest_samples(|all| {
            let fit_each_block = self.candidates_per_member(all, cluster_width.max(2)) <= candidates;
            // The last block of a split row takes the candidates of all.
            [all <= candidates, fit_each_block && (!is_divided || all <= slot_capacity)]
        });

        let mut shape =
            LaunchShape { blocks, threads, shared_bytes: memory.bytes, cluster_width: cluster_width };
        let mut plan = ServingPlan {
            assignment: RowAssignment::ByBlockIndex,
            start_mode: self.start_mode(shape, max_single_block_len),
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
            let one_wave = limits.sm_count * resident_blocks(shape, limits);
            shape.blocks = one_wave.min(ServingPlan::MAX_DIVIDED_BLOCKS);
            plan.assignment = RowAssignment::Divided;
            let candidates = self.candidates_for_step(multi_block_sample.step);
            plan.slab_capacity = (2 * candidates).next_multiple_of(4).min(slot_capacity);
            plan.slab_capacity_per_part = candidates.min(MAX_CANDIDATE_RUN).max(problem.max_items());
        }
        Some((shape, plan))
    }

    /// The slots of a launch that would have so many `blocks` if it were not divided.
    fn allocate_slots(&self, blocks: u32) -> SlotAllocation {
        let sharing = self.max_blocks_per_sm(blocks);
        let slots =
            self.allocate_for_resident_keys(sharing).unwrap_or_else(|| self.allocate_for_streaming(sharing));
        // A row in registers has a page entry there for each thread. Before that, each row that is assigned
        // by its length has a slot.
        let least = (self.threads / 2).max(ServingMemory::MAX_ROWS);
        let capacity = slots.capacity.max(least).next_multiple_of(CAPACITY_ALIGN);
        SlotAllocation { capacity, ..slots }
    }

    /// The most blocks that may have to share a multiprocessor.
    fn max_blocks_per_sm(&self, blocks: u32) -> u32 {
        let by_threads = DeviceLimits::RESIDENT_THREADS_PER_SM / self.threads;
        if self.is_divided {
            return by_threads;
        }
        blocks.div_ceil(self.limits.usable_sms(self.cluster_width)).clamp(1, by_threads)
    }

    /// None if a block cannot hold its share of the longest row, even with a multiprocessor to itself.
    fn allocate_for_resident_keys(&self, sharing: u32) -> Option<SlotAllocation> {
        // The fast path streams what the registers do not hold, and needs rings for that.
        let most = if self.tries_fast_path() { self.keys_in_registers() } else { self.max_resident_keys() };
        if !self.are_keys_adjacent() || self.is_divided || self.keys_per_block() > most {
            return None;
        }
        let most_buckets = (8 * self.threads).min(4096);
        let buckets = (self.problem.typical_len() / 4).next_power_of_two().clamp(1024, most_buckets);
        let needed = slots_for_resident_keys(self.keys_per_block());
        if needed > self.max_slots(buckets, 1) {
            return None;
        }
        let capacity = self.slots_for_single_block_row().min(self.max_slots(buckets, sharing)).max(needed);
        Some(SlotAllocation { buckets, capacity, streaming_warps: 0 })
    }

    /// Up to `max_blocks_per_sm` blocks share a multiprocessor, as long as each has room for its candidates and
    /// for enough warps that stream.
    fn allocate_for_streaming(&self, most_sharing: u32) -> SlotAllocation {
        let len = self.problem.max_len();
        let most_readers = match self.problem.load_method {
            LoadMethod::Bulk => (self.threads / 32).min(len.div_ceil(self.keys_per_round())),
            LoadMethod::Strided => 0,
        };
        let needed =
            self.candidates_per_member(self.candidates_for_step(SAMPLE_STEP_FOR_SIZING), self.cluster_width);
        let readers_in = |room: u32| most_readers.min(room.saturating_sub(needed) / SLOTS_PER_ROUND);

        let mut room = 0;
        for sharing in (1..=most_sharing).rev() {
            room = self.max_slots(STREAMING_BUCKETS, sharing);
            if room >= needed && readers_in(room) >= most_readers.min(MIN_STREAMING_WARPS_PER_SM / sharing) {
                break;
            }
        }
        let streaming_warps = readers_in(room);
        let useful_candidates = (4096 + 6 * self.problem.max_items()).min(len);
        let useful =
            (useful_candidates + streaming_warps * SLOTS_PER_ROUND).max(self.slots_for_single_block_row());
        SlotAllocation { buckets: STREAMING_BUCKETS, capacity: useful.min(room).max(needed), streaming_warps }
    }

    /// The most slots of a block if `sharing` blocks share a multiprocessor.
    fn max_slots(&self, buckets: u32, sharing: u32) -> u32 {
        const SLOT_BYTES: u32 = 8;
        let of_multiprocessor = self.limits.smem_per_block_optin_bytes + SMEM_RESERVED_PER_BLOCK;
        let of_block = (of_multiprocessor / sharing).saturating_sub(SMEM_RESERVED_PER_BLOCK);
        let before_slots = self.memory(buckets, 0).slots;
        of_block.saturating_sub(before_slots) / (CAPACITY_ALIGN * SLOT_BYTES) * CAPACITY_ALIGN
    }

    fn memory(&self, buckets: u32, capacity: u32) -> ServingMemory {
        let order = if self.problem.is_sorted_by_index {
            ServingOutputOrder::Ascending(self.threads)
        } else if self.problem.is_sorted && self.tries_fast_path() {
            ServingOutputOrder::SortedWithKeys(self.threads)
        } else if self.problem.is_sorted {
            ServingOutputOrder::Sorted(self.threads)
        } else {
            ServingOutputOrder::Unsorted
        };
        ServingMemory::new(buckets, self.problem.max_items(), capacity, order)
    }

    /// Whether the kernel tries the fast path, and when it loads the keys for its registers.
    fn start_mode(&self, shape: LaunchShape, alone_len: u32) -> StartMode {
        // The peers of a row that one block has in its registers leave at once, so the general path must not
        // need them either.
        let peers_may_leave =
            self.cluster_width == 1 || alone_len >= self.keys_in_registers().min(self.problem.max_len());
        if !self.tries_fast_path() || !peers_may_leave {
            StartMode::GeneralPath
        } else if self.mode == ServingMode::Default && self.are_early_loads_worthwhile(shape) {
            StartMode::LoadEarly
        } else {
            StartMode::LoadAfterLength
        }
    }

    fn tries_fast_path(&self) -> bool {
        matches!(self.mode, ServingMode::Default | ServingMode::LoadAfterLength)
            && self.problem.supports_fast_path
            && self.problem.load_method == LoadMethod::Bulk
    }

    /// Early loads are in vain for a row that is streamed, and in a later wave they delay those of other
    /// rows.
    fn are_early_loads_worthwhile(&self, shape: LaunchShape) -> bool {
        let rows = shape.blocks / self.cluster_width;
        let rows_at_once =
            self.limits.concurrent_clusters(self.cluster_width, resident_blocks(shape, self.limits));
        !self.is_divided && self.keys_per_block() <= self.keys_in_registers() && rows <= rows_at_once
    }

    /// The keys of the longest row that fall to a block.
    const fn keys_per_block(&self) -> u32 {
        self.problem.max_len().div_ceil(self.cluster_width)
    }

    /// The keys that the registers of a block hold.
    const fn keys_in_registers(&self) -> u32 {
        self.threads * FastPathParams::KEYS_PER_THREAD
    }

    /// The most keys that a block is to hold, if it has room for them.
    const fn max_resident_keys(&self) -> u32 {
        match self.mode {
            ServingMode::ForceStreaming | ServingMode::UnreliableSample => ALWAYS_RESIDENT_KEYS,
            _ => MAX_RESIDENT_KEYS_PER_THREAD * self.threads,
        }
    }

    /// The slots with which a block holds every row that it is to serve alone.
    fn slots_for_single_block_row(&self) -> u32 {
        slots_for_resident_keys(self.problem.max_len().min(self.max_resident_keys()))
    }

    pub(super) const fn keys_per_round(&self) -> u32 {
        ServingPlan::BYTES_PER_CHUNK / self.problem.key_width.bytes()
    }

    /// Whether the place of a key tells its index: there is no stride, and no key is left out. The fast
    /// path leaves out only the worst keys, which it holds like any other.
    fn are_keys_adjacent(&self) -> bool {
        self.problem.load_method == LoadMethod::Bulk
            && (!self.problem.has_absent_keys || self.tries_fast_path())
    }
}

/// Held keys need no index, and take half a slot.
const fn slots_for_resident_keys(keys: u32) -> u32 {
    (keys + ServingMemory::PADDING_SLOTS).div_ceil(2)
}
