//! Helpers that run and check the cluster backend on one long segment that is already on the device.

use super::emulated;
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{CudaView, DeviceRepr, ValidAsZeroBits};
use cluster_topk::env::ForceCluster;
use cluster_topk::gpu::Streaming;
use cluster_topk::plan::Plan;
use cluster_topk::prelude::*;
use cluster_topk::requirement::Requirements;
use cluster_topk_tests::expected::Expected;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Pair};
use cluster_topk_tests::runner::gpu::{expect_gpu_plan, is_rehearsal};

/// A key type that can be stored in cudarc's buffers.
pub(crate) trait LongKey: TestKey + DeviceRepr + ValidAsZeroBits {}
impl<K: TestKey + DeviceRepr + ValidAsZeroBits> LongKey for K {}

/// A segment that consists of every `stride`-th key of a device view.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Long<'d, K> {
    pub(crate) gpu: &'d Gpu,
    pub(crate) keys: &'d CudaView<'d, K>,
    pub(crate) stride: usize,
}

/// The outputs and the plan of a call.
#[derive(Debug)]
pub(crate) struct Selected<K> {
    pub(crate) plan: Plan,
    pub(crate) keys: Vec<K>,
    pub(crate) indices: Vec<u32>,
}

impl<K: LongKey> Long<'_, K> {
    /// Selects `k` items in unsorted order, with the cluster backend.
    pub(crate) fn select(&self, pair: Pair, direction: Direction, k: usize) -> Selected<K> {
        match pair {
            Pair::NotGuaranteed => self.under((NotGuaranteed, Unspecified, Unsorted), direction, k),
            Pair::RunToRun => self.under((RunToRun, Unspecified, Unsorted), direction, k),
            Pair::GpuToGpu => self.under((GpuToGpu, Unspecified, Unsorted), direction, k),
            Pair::Smaller => self.under((GpuToGpu, PreferSmallerIndex, Unsorted), direction, k),
            Pair::Larger => self.under((GpuToGpu, PreferLargerIndex, Unsorted), direction, k),
        }
    }

    /// Returns whether calls on this segment [produce results that can be checked](emulated::has_checkable_result).
    pub(crate) fn has_checkable_result(&self) -> bool {
        emulated::has_checkable_result(self.keys.len())
    }

    fn under<R: Requirements>(&self, requirement: R, direction: Direction, k: usize) -> Selected<K> {
        let env = Env::gpu(self.gpu.clone()).require(requirement).backend(ForceCluster);
        let direction = match direction {
            Direction::Largest => cluster_topk::Direction::Largest,
            Direction::Smallest => cluster_topk::Direction::Smallest,
        };
        let stream = self.gpu.stream();
        let mut keys = stream.alloc_zeros::<K>(k).expect("the GPU has room");
        let mut indices = stream.alloc_zeros::<u32>(k).expect("the GPU has room");
        let segment = Segments::single(self.keys).element_stride(self.stride);
        let request = select(direction, segment, k).keys_and_indices(&mut keys, &mut indices);
        let plan = request.plan(&env).expect("it is planned");
        request.run(&env).expect("it is served");
        let mut keys = stream.clone_dtoh(&keys).expect("the GPU failed");
        let mut indices = stream.clone_dtoh(&indices).expect("the GPU failed");
        stream.synchronize().expect("the GPU failed");
        if is_rehearsal() && self.has_checkable_result() {
            let all = stream.clone_dtoh(self.keys).expect("the GPU failed");
            let env = Env::cpu().require_contract(plan.contract).expect("the GPU has served it");
            let call = select(direction, Segments::single(&all).element_stride(self.stride), k);
            call.keys_and_indices(&mut keys, &mut indices).run(&env).expect("it is served");
        }
        Selected { plan, keys, indices }
    }

    /// Selects under each of `pairs`, and compares the results with `expected`. Prints the [`residency`] of
    /// the first call, and returns the plan of the last.
    pub(crate) fn check(
        &self,
        name: &str,
        pairs: &[Pair],
        direction: Direction,
        expected: &Expected<K>,
    ) -> Plan {
        let mut last = None;
        for &pair in pairs {
            let Selected { plan, keys, indices } = self.select(pair, direction, expected.k);
            let name = format!("{name} {} {direction:?} k = {}", K::NAME, expected.k);
            if last.is_none() {
                println!("# {name}: {}", residency(&plan));
            }
            if self.has_checkable_result() {
                let items = indices.into_iter().zip(keys).collect();
                expected.check(items, pair).unwrap_or_else(|wrong| panic!("{name} {pair:?}: {wrong}"));
            }
            last = Some(plan);
        }
        last.expect("there is a pair")
    }
}

/// If `streaming` is `Always`, asserts that the plan uses the ring kernel exactly when the chunks do not fit
/// in shared memory. The exception is the kernel for large `k`, which always streams.
pub(crate) fn assert_streaming(plan: &Plan, streaming: Streaming) {
    let gpu = expect_gpu_plan(plan);
    let too_many = gpu.cluster.as_ref().is_some_and(|cluster| cluster.reread_chunks > 0);
    if streaming == Streaming::Always {
        let is_large = gpu.kernel.starts_with("radix_large_k");
        assert_eq!(gpu.kernel.starts_with("radix_ring"), too_many && !is_large, "{plan}");
    }
}

/// Describes how many chunks each block of the planned cluster has, and how many of them stay in shared
/// memory.
pub(crate) fn residency(plan: &Plan) -> String {
    let gpu = expect_gpu_plan(plan);
    let cluster = gpu.cluster.as_ref().expect("the cluster backend is forced");
    format!(
        "{} blocks, each with up to {} chunks, {} in shared memory and {} beyond, {} ({})",
        gpu.cluster_width,
        cluster.chunks_per_block,
        cluster.resident_chunks,
        cluster.reread_chunks,
        gpu.kernel,
        cluster.width_reason
    )
}
