//! An example of a kernel with [`BlockTopK`]: the vectors with the largest inner product with each query.
//! Scores are computed and selected in one pass, and never written to memory.
#![cfg_attr(target_arch = "nvptx64", no_std, feature(abi_ptx))]

use cluster_topk_abi::key_order::{Direction, KeyType};
use cluster_topk_device::arch::global::Global;
use cluster_topk_device::arch::thread::{self, WARP_SIZE};
use cluster_topk_device::arch::warp;
use cluster_topk_device::primitives::ordered_key::KeyOrder;
use cluster_topk_device::primitives::{strided, warps_per_block};
use cluster_topk_device::top_k::BlockTopK;

/// The parameters of the kernel. Vectors are `f32`, one behind the other.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct NearestParams {
    /// Device address of the vectors.
    pub vectors: u64,
    /// Device address of the queries.
    pub query_vectors: u64,
    /// Device address of `k` numbers of vectors, `u32`, for each query.
    pub out: u64,
    /// Vectors, fewer than 2^31.
    pub count: u32,
    /// Elements of a vector.
    pub dimensions: u32,
    /// Queries; one block each.
    pub queries: u32,
    /// How many vectors each query asks for, at most
    /// [`BlockTopK::MAX_K`](cluster_topk_device::top_k::BlockTopK::MAX_K).
    pub k: u32,
}

/// The best vectors of a query, for blocks of `THREADS` threads.
pub type Best<const THREADS: u32> = BlockTopK<u32, THREADS, 1024, 8>;

/// Writes the indices of the `k` vectors with the largest inner product with query `block index`, best first.
/// If there are fewer vectors, the rest of the row is not written.
///
/// # Safety
///
/// Launched with a block of `THREADS` threads for each query and [`Best::SHARED_BYTES`]; `params` describes
/// live device memory.
#[inline(always)]
pub unsafe fn run<const THREADS: u32>(params: &NearestParams) {
    let (query, dimensions) = (thread::block_index(), params.dimensions);
    if query >= params.queries {
        return;
    }
    let of = |number: u32| u64::from(number) * u64::from(dimensions);
    // SAFETY: the launch's promise.
    let vectors = unsafe { Global::<u32>::new(params.vectors, of(params.count)) };
    // SAFETY: as above.
    let queries = unsafe { Global::<u32>::new(params.query_vectors, of(params.queries)) };
    let order = KeyOrder::<u32>::by(KeyType::F32, Direction::Largest);
    // SAFETY: as above; what is branched on is the same in the whole block, here and below.
    let mut best = unsafe { Best::<THREADS>::new(params.k) };

    let mut first = 0;
    while first < params.count {
        // A warp reads 32 vectors, one after the other, and each lane keeps the score of one.
        let own = first + thread::index();
        let mut score = 0.0;
        for nth in 0..WARP_SIZE {
            let vector = own - thread::lane() + nth;
            let mut sum = 0.0;
            if vector < params.count {
                for at in strided(thread::lane(), dimensions, WARP_SIZE) {
                    let (one, other) =
                        (vectors.load(of(vector) + u64::from(at)), queries.load(of(query) + u64::from(at)));
                    sum += f32::from_bits(one) * f32::from_bits(other);
                }
            }
            // SAFETY: the whole warp is here.
            let sum = unsafe { sum_of_warp(sum) };
            score = if nth == thread::lane() { sum } else { score };
        }
        let item = (own < params.count).then(|| (order.ordered(score.to_bits()), own));
        // SAFETY: as above.
        unsafe { best.insert(item) };
        first += const { WARP_SIZE * warps_per_block(THREADS) };
    }
    // SAFETY: the launch's promise.
    let out = unsafe { Global::<u32>::new(params.out, u64::from(params.queries) * u64::from(params.k)) };
    let row = u64::from(query) * u64::from(params.k);
    // SAFETY: as above.
    unsafe { best.finish(|offset, _, index| out.store(row + u64::from(offset), index)) };
}

/// The sum over the warp, in every lane.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
unsafe fn sum_of_warp(mut sum: f32) -> f32 {
    let mut lanes = WARP_SIZE / 2;
    while lanes > 0 {
        // SAFETY: the caller's promise; the trip count is a constant.
        sum += f32::from_bits(unsafe { warp::shuffle_xor(warp::FULL_MASK, sum.to_bits(), lanes) });
        lanes /= 2;
    }
    sum
}

/// The entry point.
///
/// # Safety
///
/// As for [`run`], with 256 threads.
#[cfg(target_arch = "nvptx64")]
#[unsafe(no_mangle)]
pub unsafe extern "ptx-kernel" fn nearest_f32(params: NearestParams) {
    // SAFETY: the caller's promise.
    unsafe { run::<256>(&params) }
}
