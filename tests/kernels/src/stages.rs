//! The stages of a selection, put together in the shortest way, for every kind of group.

use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::{GridMemory, GridPolicy};
use cluster_topk_device::arch::shared::Shared;
use cluster_topk_device::arch::{Scalar, cluster, thread};
use cluster_topk_device::group::{Block, Cluster, Grid, Group};
use cluster_topk_device::primitives::block_scan_scratch;
use cluster_topk_device::primitives::ordered_key::{Key, KeyOrder};
use cluster_topk_device::primitives::segment::Segment;
use cluster_topk_device::primitives::ties::Preference;
use cluster_topk_device::source::Keys;
use cluster_topk_device::stages::refine::{Search, refine};
use cluster_topk_device::stages::scatter::scatter;

/// The policy of all kernels here.
pub const POLICY: GridPolicy = GridPolicy { threads: THREADS, buckets: BUCKETS };
const THREADS: u32 = 64;
const BUCKETS: u32 = 128;

/// Finds the k-th item of the one segment among all of its keys, and writes what is within it.
unsafe fn select<K, G>(params: &KernelParams, group: &mut G, memory: &GridMemory)
where
    K: Key,
    G: Group,
{
    // SAFETY: the parameters describe live device memory.
    let segment = unsafe { Segment::<K>::of(params, 0) };
    let (k, key_order) = (segment.selected(), KeyOrder::of(params));
    let preference = Preference::of(params.flags, segment.len());
    let keys = Keys::<K, THREADS>::of(&segment, key_order, group.rank(), group.size());
    let search = Search::among_all::<K>(k);
    // SAFETY: the whole group is here, and has as many keys.
    let cutoff = unsafe { refine(group, &keys, preference, search) };
    // SAFETY: the launch provides the memory.
    let scratch = unsafe { Shared::carve(memory.scratch, block_scan_scratch(THREADS)) };
    let write = |place, ordered, index| segment.write_ordered(place, index, ordered, key_order);
    // SAFETY: as above.
    unsafe { scatter::<_, _, _, THREADS>(group, &keys, scratch, cutoff, preference, write) };
}

/// By the blocks of one cluster.
///
/// # Safety
///
/// One cluster of blocks of [`POLICY`]'s threads with the memory of [`GridMemory`]; one segment, of which at least one key is selected.
pub unsafe fn by_cluster<K: Key>(params: &KernelParams) {
    let memory = GridMemory::of(POLICY, K::Ordered::BYTES, 0, 0);
    // SAFETY: the whole cluster is here.
    unsafe { cluster::sync() };
    // SAFETY: all blocks have started; the barrier below is the last.
    let mut group = unsafe { Cluster::<THREADS, BUCKETS>::new(&memory) };
    // SAFETY: the caller's promise.
    unsafe { select::<K, _>(params, &mut group, &memory) };
    // SAFETY: as above.
    unsafe { cluster::sync() };
}

/// By one block.
///
/// # Safety
///
/// As for [`by_cluster`], but for the cluster.
pub unsafe fn by_block<K: Key>(params: &KernelParams) {
    let memory = GridMemory::of(POLICY, K::Ordered::BYTES, 0, 0);
    // SAFETY: the caller's promise.
    let mut group = unsafe { Block::<THREADS, BUCKETS>::new(&memory) };
    // SAFETY: as above.
    unsafe { select::<K, _>(params, &mut group, &memory) };
}

/// By all blocks of the launch.
///
/// # Safety
///
/// As for [`by_cluster`], but for the cluster: `params.launch.stages` blocks in a cooperative launch, whose exchange lies at `params.values_in`.
pub unsafe fn by_grid<K: Key>(params: &KernelParams) {
    let memory = GridMemory::of(POLICY, K::Ordered::BYTES, 0, 0);
    let (rank, size) = (thread::block_index(), params.launch.stages);
    // SAFETY: the caller's promise.
    let mut group = unsafe { Grid::<THREADS, BUCKETS>::new(rank, size, params.values_in, &memory) };
    // SAFETY: as above.
    unsafe { select::<K, _>(params, &mut group, &memory) };
}
