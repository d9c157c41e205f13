//! An example kernel that uses [`BlockTopK`]. For each query, it finds the `k` vectors that have the largest
//! inner product with the query. The scores are computed and selected in one pass, and are never written to
//! global memory.
#![cfg_attr(target_arch = "nvptx64", no_std, feature(abi_ptx))]

use cluster_topk_abi::key_order::{Direction, KeyType};
use cluster_topk_device::arch::global::Global;
use cluster_topk_device::arch::thread::{self, WARP_SIZE};
use cluster_topk_device::arch::warp;
use cluster_topk_device::primitives::ordered_key::KeyOrder;
use cluster_topk_device::primitives::{strided, warps_per_block};
use cluster_topk_device::top_k::BlockTopK;

/// The kernel's parameters. The vectors and the queries are contiguous, row-major matrices of `f32`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct NearestParams {
    /// Device address of the vectors.
    pub vectors: u64,
    /// Device address of the queries.
    pub query_vectors: u64,
    /// Device address of the output, which has `k` vector indices (`u32`) per query.
    pub out: u64,
    /// The number of vectors, which must be less than 2^31.
    pub count: u32,
    /// The number of elements in each vector and in each query.
    pub dimensions: u32,
    /// The number of queries. Each query is handled by one block.
    pub queries: u32,
    /// The number of vectors to find for each query, at most
    /// [`BlockTopK::MAX_K`](cluster_topk_device::top_k::BlockTopK::MAX_K).
    pub k: u32,
}

/// Collects the best vectors for one query, in a block of `THREADS` threads.
pub type Best<const THREADS: u32> = BlockTopK<u32, THREADS, 1024, 8>;

/// Writes the indices of the `k` vectors that have the largest inner product with this block's query, best
/// first. If there are fewer than `k` vectors, the rest of the output row is left unchanged.
///
/// # Safety
///
/// The kernel must be launched with one block of `THREADS` threads per query, and with
/// [`Best::SHARED_BYTES`] of dynamic shared memory. `params` must describe live device memory.
#[inline(always)]
pub unsafe fn run<const THREADS: u32>(params: &NearestParams) {
    let (query, dimensions) = (thread::block_index(), params.dimensions);
    if query >= params.queries {
        return;
    }
    let row_offset = |row: u32| u64::from(row) * u64::from(dimensions);
    // SAFETY: the caller guarantees that `params` describes live device memory.
    let vectors = unsafe { Global::<u32>::new(params.vectors, row_offset(params.count)) };
    // SAFETY: the caller guarantees that `params` describes live device memory.
    let queries = unsafe { Global::<u32>::new(params.query_vectors, row_offset(params.queries)) };
    let order = KeyOrder::<u32>::by(KeyType::F32, Direction::Largest);
    // SAFETY: the launch provides the shared memory, and the early return is uniform across the block.
    let mut best = unsafe { Best::<THREADS>::new(params.k) };

    let mut first = 0;
    while first < params.count {
        // The warp scores 32 vectors, one at a time, and lane `i` keeps the score of the `i`-th vector.
        let thread_vector = first + thread::index();
        let mut score = 0.0;
        for i in 0..WARP_SIZE {
            let vector = thread_vector - thread::lane() + i;
            let mut sum = 0.0;
            if vector < params.count {
                for dimension in strided(thread::lane(), dimensions, WARP_SIZE) {
                    let (vector_bits, query_bits) = (
                        vectors.load(row_offset(vector) + u64::from(dimension)),
                        queries.load(row_offset(query) + u64::from(dimension)),
                    );
                    sum += f32::from_bits(vector_bits) * f32::from_bits(query_bits);
                }
            }
            // SAFETY: the divergent branch above has ended, so all 32 lanes are here.
            let sum = unsafe { sum_of_warp(sum) };
            score = if i == thread::lane() { sum } else { score };
        }
        let item = (thread_vector < params.count).then(|| (order.ordered(score.to_bits()), thread_vector));
        // SAFETY: the loop has the same trip count in all threads of the block.
        unsafe { best.insert(item) };
        first += const { WARP_SIZE * warps_per_block(THREADS) };
    }
    // SAFETY: the caller guarantees that `params` describes live device memory.
    let out = unsafe { Global::<u32>::new(params.out, u64::from(params.queries) * u64::from(params.k)) };
    let row = u64::from(query) * u64::from(params.k);
    // SAFETY: all threads of the block are here.
    unsafe { best.finish(|offset, _, index| out.store(row + u64::from(offset), index)) };
}

/// Returns the total of `sum` over all lanes of the warp, in every lane.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
unsafe fn sum_of_warp(mut sum: f32) -> f32 {
    let mut lanes = WARP_SIZE / 2;
    while lanes > 0 {
        // SAFETY: the caller guarantees that all lanes are here, and the trip count is a constant.
        sum += f32::from_bits(unsafe { warp::shuffle_xor(warp::FULL_MASK, sum.to_bits(), lanes) });
        lanes /= 2;
    }
    sum
}

/// The kernel's entry point.
///
/// # Safety
///
/// The conditions of [`run`] apply, with 256 threads per block.
#[cfg(target_arch = "nvptx64")]
#[unsafe(no_mangle)]
pub unsafe extern "ptx-kernel" fn nearest_f32(params: NearestParams) {
    // SAFETY: this function has the same conditions as `run`.
    unsafe { run::<256>(&params) }
}
