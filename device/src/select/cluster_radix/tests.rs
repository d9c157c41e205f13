//! Tests the steps of the cluster radix kernel one by one, in emulated launches. Each test runs the earlier
//! steps to produce its input, and compares the result with a simple computation over the keys. `ranking`,
//! `destination` and the search for large k are tested only end to end, in the workspace's `tests` crate.

extern crate std;

use super::bound::{self, InitialBound};
use super::candidates::RadixCandidates;
use super::chunk_range::ChunkRange;
use super::destination::Destination;
use super::group::RadixGroup;
use super::histogram::HistogramMerge;
use super::load::{self, LoadBatches};
use super::memory::{RadixSharedMemory, state_word};
use super::pass_result::{CountedItems, PassResult, RadixPassOutcome};
use super::scatter::{self, SelectionBoundary};
use super::selected_items::ScatterRound;
use super::tie_cutoff::TieCutoff;
use super::tile::ThreadTile;
use super::{RadixTuning, RingTuning};
use crate::arch::{block, cluster, thread};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::KeyOrder;
use crate::primitives::segment::Segment;
use cluster_topk_abi::key_order::{Direction, KeyType, KeyWidth};
use cluster_topk_abi::layout::TileGeometry;
use cluster_topk_abi::params::{Flags, KernelParams, LaunchParams, ScalarSource, ValueKind};
use cluster_topk_abi::partition::{BoundSource, ClusterPartition, DelegateGroups, ScanOrder, SegmentSplit};
use cluster_topk_abi::policy::ClusterPolicy;
use cluster_topk_abi::requirement::Contract;
use cluster_topk_emulate::{Launch, Memory as Global, Schedule, Use, launch};
use core::cell::RefCell;
use std::rc::Rc;
use std::vec::Vec;

/// A tuning with small chunks and buffers, so that a few hundred keys take many chunks.
#[derive(Clone, Copy, Debug)]
struct TinyTuning;

impl RadixTuning for TinyTuning {
    const POLICY: ClusterPolicy = ClusterPolicy {
        threads_per_block: 64,
        chunk_bytes: 256,
        load_align_bytes: 64,
        bits_per_pass: 4,
        pipeline_stages: 3,
        list_capacity: 60,
        ..ClusterPolicy::DEFAULT
    };
    crate::impl_tuning_sort!(64);
}
const _: () = assert!(TinyTuning::POLICY.is_valid());
/// The number of buckets in a histogram of [`TinyTuning`].
const BUCKETS: u32 = 16;

/// What a tested step receives in each thread of the group, after `load::start`.
struct StepContext<'p, T> {
    params: &'p KernelParams,
    range: ChunkRange<'p, u32, T>,
    group: RadixGroup<u32, T>,
    delegate_groups: DelegateGroups,
}

/// Launches one cluster of `width` blocks, which starts loading `keys` and then runs `step` in every thread
/// of the group. The call asks for the `k` smallest keys, and prefers smaller indices among ties. Returns the
/// output row of indices.
///
/// The keys start 12 bytes after an aligned address, so the segment always begins with unaligned edge keys.
/// `seed` chooses the order in which the emulator runs the threads.
fn launch_step<T: RadixTuning + 'static>(
    keys: &[u32],
    k: u32,
    [width, stages]: [u32; 2],
    seed: u64,
    step: impl Fn(StepContext<'_, T>) + 'static,
) -> Vec<u32> {
    // A streaming kernel reuses its stages (see `SHAPES`) as a ring buffer, which has mbarriers for at most
    // `pipeline_stages` stages.
    let stages = if T::STREAMS_CHUNKS { stages.min(T::POLICY.pipeline_stages) } else { stages };
    let bytes: Vec<u8> = keys.iter().flat_map(|key| key.to_le_bytes()).collect();
    let mut global = Global::new();
    let input = global.add_at("keys", Use::Input, &bytes, 12);
    let output = global.add("indices", Use::Output, &std::vec![0xff; 4 * k as usize]);
    let params = KernelParams {
        keys_in: global.address(input),
        keys_len: keys.len() as u64,
        values_out: global.address(output),
        output_pitch: k.into(),
        segment_stride: keys.len() as u64,
        size: ScalarSource::immediate(keys.len() as i64),
        k: ScalarSource::immediate(k.into()),
        num_segments: 1,
        launch: LaunchParams { stages, ..LaunchParams::NONE },
        value_kind: ValueKind::IndexU32,
        flags: Flags::DETERMINISTIC,
        ..KernelParams::empty(KeyType::U32, Direction::Smallest, Contract::DEFAULT)
    };
    let geometry = TileGeometry::of(&T::POLICY, KeyWidth::W32, 0);
    let shape = Launch {
        blocks: width,
        threads: 64,
        cluster_width: width,
        shared_bytes: geometry.stages_base(0) as u32 + stages * T::POLICY.chunk_bytes,
    };
    let kernel = move || {
        // SAFETY: `params` describes buffers that outlive the launch.
        let segment = unsafe { Segment::<u32>::new(&params, 0) };
        // SAFETY: the launch provides shared memory for `stages` stages.
        let memory = unsafe { RadixSharedMemory::<u32, T>::carve(stages) };
        let split = SegmentSplit::aligned(&geometry, segment.address(), segment.len());
        // The 1 is the minimum number of chunks per block.
        let partition = ClusterPartition::new(&split, width, 1, ScanOrder::Ascending);
        let rank = cluster::rank();
        if partition.is_idle(rank) {
            return;
        }
        let delegate_groups =
            DelegateGroups::new(&split, &partition, KeyWidth::W32, stages, T::POLICY.list_capacity);
        let range =
            ChunkRange::new(&segment, &split, &partition, rank, KeyOrder::from_params(&params), memory);
        let group = RadixGroup::new(&partition, rank, memory);
        // SAFETY: all threads of the group are here.
        unsafe { load::start(&segment, &range, &group) };
        step(StepContext { params: &params, range, group, delegate_groups });
    };
    launch(&mut global, shape, Schedule::nth(seed), kernel)
        .unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    global
        .bytes(output)
        .as_chunks::<4>()
        .0
        .iter()
        .map(|b| u32::from_le_bytes([b[0], b[1], b[2], b[3]]))
        .collect()
}

/// A list to which all emulated threads can append, and which the test reads after the launch.
struct SharedLog<E>(Rc<RefCell<Vec<E>>>);

impl<E> Clone for SharedLog<E> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<E: Ord> SharedLog<E> {
    fn new() -> Self {
        Self(Rc::default())
    }

    fn add(&self, entry: E) {
        self.0.borrow_mut().push(entry);
    }

    /// Removes all entries, and returns them in ascending order.
    fn take_sorted(&self) -> Vec<E> {
        let mut entries = core::mem::take(&mut *self.0.borrow_mut());
        entries.sort_unstable();
        entries
    }
}

/// Returns `len` pseudo-random keys that are less than `limit`.
fn random_keys(seed: u64, len: u32, limit: u32) -> Vec<u32> {
    (0..len)
        .map(|i| {
            (u64::from(i).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ seed).wrapping_mul(0x2545_f491_4f6c_dd1d)
        })
        .map(|bits| ((bits >> 33) % u64::from(limit)) as u32)
        .collect()
}

/// The launch shapes to test, as `[cluster width, stages]`. A *stage* is a buffer in shared memory for one
/// chunk of keys, and the keys that stay in the stages are *resident*. The shapes cover one block and several
/// blocks, and range from all keys being resident to few being resident.
const SHAPES: [[u32; 2]; 5] = [[1, 20], [1, 2], [2, 1], [3, 3], [16, 1]];

/// Waits until all resident keys have been loaded. In the real kernel, `bound::find` does this.
fn wait_for_resident_keys<T: RadixTuning>(range: &ChunkRange<'_, u32, T>) {
    let batches = LoadBatches::for_range(range);
    for (batch, _) in (0..).zip((0..range.resident_keys).step_by(batches.keys_per_batch.max(1) as usize)) {
        // SAFETY: `launch_step` has called `load::start`, and the keys are contiguous.
        unsafe { load::wait_for_batch(range, batch) };
    }
}

/// Checks that each of several sweeps visits every key exactly once and with the right index. Consecutive
/// sweeps through the [ring](super::ring) can visit the chunks in opposite directions, so this covers both.
fn check_sweeps_visit_every_key<T: RadixTuning + 'static>() {
    for (seed, shape) in (0..20).zip(SHAPES.into_iter().cycle()) {
        let keys = random_keys(seed, 700 + seed as u32 * 7, u32::MAX);
        let visited = SharedLog::new();
        let log = visited.clone();
        launch_step::<T>(&keys, 1, shape, seed, move |StepContext { range, group, .. }| {
            wait_for_resident_keys(&range);
            for sweep in 0..4u32 {
                let mut log_tile = |tile: ThreadTile| {
                    tile.for_each_key(|key: u32, slot| {
                        assert_eq!(range.load_tile_key(&tile, slot), key);
                        log.add((sweep, tile.key_index::<u32>(slot), key));
                    });
                };
                // SAFETY: all threads of the block are here, and the barrier below follows each sweep.
                unsafe { range.for_each_tile(&mut log_tile) };
                if let Some((key, index)) = range.edge_item() {
                    log.add((sweep, index, key));
                }
                // SAFETY: all threads of the block are here.
                unsafe { block::sync() };
            }
            // SAFETY: all threads of the group are here, and this is their first group barrier.
            unsafe { finish_start_barrier(&group) };
        });
        let expected: Vec<_> =
            (0..4).flat_map(|sweep| (0..).zip(&keys).map(move |(index, &key)| (sweep, index, key))).collect();
        assert!(visited.take_sorted() == expected, "{shape:?}, seed {seed}");
    }
}

#[test]
fn resident_sweeps_visit_every_key_once() {
    check_sweeps_visit_every_key::<TinyTuning>();
}

#[test]
fn streamed_sweeps_visit_every_key_once() {
    check_sweeps_visit_every_key::<RingTuning<TinyTuning>>();
}

/// Completes the cluster barrier at which the threads arrived in `load::start`.
///
/// # Safety
///
/// All threads of the group must call this together, before any other group barrier.
unsafe fn finish_start_barrier<T: RadixTuning>(group: &RadixGroup<u32, T>) {
    if !group.is_single_block() {
        // SAFETY: each thread has arrived in `load::start`.
        unsafe { cluster::wait() };
    }
}

/// Checks that at least k keys pass the bound, and that each block's candidate buffer holds exactly the
/// block's keys that pass it, unless they do not fit.
fn check_bound_and_buffer<T: RadixTuning + 'static>() {
    let mut bounded_cases = 0;
    for (seed, shape) in (0..60).zip(SHAPES.into_iter().cycle()) {
        // A key's highest four bits are its bucket in the histogram of the delegates. The keys are in buckets
        // 3 to 15: at a bucket's start, at its end, or anywhere inside it.
        let to_key = |bits: u32| (3 + bits % 13) << 28 | [0, 0x0fff_ffff, bits >> 4][bits as usize / 13 % 3];
        let keys: Vec<u32> = random_keys(seed, 900, u32::MAX).into_iter().map(to_key).collect();
        // There are five shapes, so each `k` is tried with every shape.
        let k = [1, 5, 20, 100][seed as usize / 5 % 4];
        let (bounds, buffered) = (SharedLog::new(), SharedLog::new());
        let (bound_log, buffer_log) = (bounds.clone(), buffered.clone());
        launch_step::<T>(
            &keys,
            k,
            shape,
            seed,
            move |StepContext { params, range, group, delegate_groups, .. }| {
                let destination = Destination::new(params, range.memory, k);
                // SAFETY: all threads of the group are here, right after `load::start`.
                let initial_bound = unsafe { bound::find(&range, &group, &destination, k, delegate_groups) };
                let InitialBound { interval, source, .. } = initial_bound;
                let (has_no_bound, is_from_resident) =
                    (source == BoundSource::None, source == BoundSource::ResidentDelegates);
                bound_log.add((interval.min, interval.max, interval.k, has_no_bound, is_from_resident));
                if has_no_bound {
                    // The sweep waits for the copies, so that no block exits while they are in flight.
                    // SAFETY: all threads of the block are here.
                    unsafe { range.for_each_tile(&mut |_| ()) };
                    // SAFETY: all threads of the group are here, and without a bound there was no group
                    // barrier.
                    unsafe { finish_start_barrier(&group) };
                    return;
                }
                // SAFETY: all threads of the block are here, after the barriers of `bound::find`.
                let candidates = unsafe { RadixCandidates::collect_within_bound(&range, interval.max) };
                match candidates.buffered_count() {
                    Some(count) => {
                        candidates.for_each_buffered(count, |key, index| buffer_log.add((index, key)))
                    }
                    None => {
                        // The buffer has overflowed. Log all of the block's indices with the marker
                        // `u32::MAX`, so that the comparison below skips them.
                        if thread::index() == 0 {
                            assert!(
                                range.memory.state.load(state_word::CANDIDATE_COUNT)
                                    > range.memory.candidate_indices.len()
                            );
                            (range.start_index()..range.end_index())
                                .for_each(|index| buffer_log.add((index, u32::MAX)));
                        }
                    }
                }
                // SAFETY: all threads of the group are here. The fence covers the reads of the leader's
                // bound.
                unsafe { group.sync(thread::index() == 0) };
            },
        );
        let bounds = bounds.take_sorted();
        let &(min, max, selected_count, has_no_bound, is_from_resident) =
            bounds.first().expect("threads ran");
        assert!(
            bounds.iter().all(|initial_bound| *initial_bound == bounds[0]),
            "the threads disagree: seed {seed}"
        );
        let mut sorted = keys.clone();
        sorted.sort_unstable();
        let kth = sorted[k as usize - 1];
        // No key may be below `min`, unless the bound comes from the resident keys alone: the other keys were
        // then not read, and may be smaller.
        assert!(
            kth <= max && selected_count == k && (is_from_resident || min <= sorted[0]),
            "{shape:?}, seed {seed}"
        );
        if has_no_bound {
            continue;
        }
        bounded_cases += 1;
        let mut buffered = buffered.take_sorted();
        let overflowed_indices: Vec<u32> =
            buffered.iter().filter(|item| item.1 == u32::MAX).map(|item| item.0).collect();
        buffered.retain(|item| item.1 != u32::MAX);
        let passing = (0..).zip(keys.iter().copied()).filter(|&(_, key)| key <= max);
        let expected: Vec<_> =
            passing.filter(|item| overflowed_indices.binary_search(&item.0).is_err()).collect();
        assert!(buffered == expected, "{shape:?}, seed {seed}: {} of {}", buffered.len(), expected.len());
    }
    assert!(bounded_cases > 10, "{bounded_cases}");
}

#[test]
fn resident_bound_is_valid_and_candidates_are_buffered() {
    check_bound_and_buffer::<TinyTuning>();
}

#[test]
fn streamed_bound_is_valid_and_candidates_are_buffered() {
    check_bound_and_buffer::<RingTuning<TinyTuning>>();
}

/// A radix pass finds the k-th key's bucket and the number of selected keys in it. The scatter then writes
/// the selected items, and among the ties it picks the smallest indices.
#[test]
fn radix_pass_and_scatter_select_the_k_smallest_keys() {
    for (seed, shape) in (0..60).zip(SHAPES.into_iter().cycle()) {
        // Each key value gets its own bucket.
        let keys = random_keys(seed, 800, BUCKETS);
        // There are five shapes, so each `k` is tried with every shape.
        let k = [1, 60, 333, 700][seed as usize / 5 % 4];
        let result_log = SharedLog::new();
        let log = result_log.clone();
        let mut written = launch_step::<TinyTuning>(
            &keys,
            k,
            shape,
            seed,
            move |StepContext { params, range, group, .. }| {
                wait_for_resident_keys(&range);
                let candidates = RadixCandidates::from_all_keys(&range);
                // SAFETY: the whole block is here.
                unsafe { candidates.add_to_histogram(&group, |key, _| key) };
                // SAFETY: all threads of the group are here, and have counted all keys.
                let result = unsafe {
                    group.merge_and_find_bucket(
                        k,
                        // A limit of 0 turns ranking off.
                        CountedItems::Keys { max_rankable: 0 },
                        HistogramMerge::PushAfterStart,
                    )
                };
                let PassResult { bucket, k: k_in_bucket, outcome } = result;
                log.add((bucket, k_in_bucket, outcome == RadixPassOutcome::WholeBucketSelected));
                let interval = KeyInterval { min: bucket, max: bucket, k: k_in_bucket };
                let destination = Destination::new(params, range.memory, k);
                // SAFETY: all threads of the group are here, after the pass that found the boundary.
                unsafe {
                    let selection = SelectionBoundary { interval, outcome };
                    scatter::scatter(&candidates, &group, &destination, selection, ScatterRound::AllItems);
                }
            },
        );
        let mut sorted: Vec<(u32, u32)> = (0..).zip(&keys).map(|(index, &key)| (key, index)).collect();
        sorted.sort_unstable();
        let kth = sorted[k as usize - 1].0;
        let better_count = keys.iter().filter(|&&key| key < kth).count() as u32;
        let tie_count = keys.iter().filter(|&&key| key == kth).count() as u32;
        let expected = (kth, k - better_count, tie_count == k - better_count);
        assert!(result_log.take_sorted().iter().all(|result| *result == expected), "{shape:?}, seed {seed}");
        written.sort_unstable();
        let mut selected: Vec<u32> = sorted[..k as usize].iter().map(|item| item.1).collect();
        selected.sort_unstable();
        assert!(written == selected, "{shape:?}, seed {seed}");
    }
}

/// The tie cutoff selects exactly the requested number of a block's ties, and picks the smallest indices.
#[test]
fn tie_cutoff_selects_the_smallest_indices() {
    const TIE: u32 = 3;
    for (seed, shape) in (0..40).zip(SHAPES.into_iter().cycle()) {
        let keys = random_keys(seed, 800, 5);
        let (outcomes, segment_keys) = (SharedLog::new(), keys.clone());
        let log = outcomes.clone();
        launch_step::<TinyTuning>(&keys, 1, shape, seed, move |StepContext { range, group, .. }| {
            wait_for_resident_keys(&range);
            let ties =
                (range.start_index()..range.end_index()).filter(|&index| segment_keys[index as usize] == TIE);
            let ties: Vec<u32> = ties.collect();
            if ties.len() > 1 {
                let needed = 1 + seed as u32 % (ties.len() as u32 - 1);
                // SAFETY: the whole block is here, and has used the histogram for nothing else.
                let cutoff =
                    unsafe { TieCutoff::find(&RadixCandidates::from_all_keys(&range), &group, TIE, needed) };
                let selected_count = ties.iter().take_while(|&&index| cutoff.selects(index)).count() as u32;
                let selects_later_tie =
                    ties[selected_count as usize..].iter().any(|&index| cutoff.selects(index));
                log.add((selected_count == needed, selects_later_tie));
            }
            // SAFETY: all threads of the group are here.
            unsafe { finish_start_barrier(&group) };
        });
        let outcomes = outcomes.take_sorted();
        assert!(
            !outcomes.is_empty() && outcomes.iter().all(|&outcome| outcome == (true, false)),
            "{shape:?}, seed {seed}"
        );
    }
}
