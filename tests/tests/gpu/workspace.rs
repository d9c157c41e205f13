//! Tests workspaces. An invalid workspace must give a typed error and write nothing, and an optional
//! workspace must enable faster kernels.

use super::device::Device;
use super::errors::Buffers;
use super::harness::{Outcome, Skip, Tests};
use super::partition::grid;
use cluster_topk::Plan;
use cluster_topk::cudarc::driver::{CudaContext, DevicePtr};
use cluster_topk::env::BackendOverride;
use cluster_topk::gpu::DeviceViewMut;
use cluster_topk::plan::Backend;
use cluster_topk::prelude::*;
use cluster_topk::requirement::Requirements;
use cluster_topk::{BufferName, Error, Gpu};
use cluster_topk_abi::plan::{Family, ServingBlockSize};
use cluster_topk_abi::policy::BlockMemory;
use cluster_topk_tests::generators::{Distribution, keys, rng};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("errors::a_wrong_workspace", workspace);
    tests.add_skippable("errors::the_workspace_that_a_plan_suggests", suggested);
    // A GPU with few multiprocessors may have no faster launch to suggest.
    for gpu in ["A100", "H200"] {
        let name = format!("errors::the_workspace_that_a_plan_suggests_on_{gpu}");
        tests.add_on_emulated(&name, &[("EMULATED_GPU", gpu)], || suggested(Device::get().unwrap()).unwrap());
    }
    tests.add("workspace::many_sorted_items_of_short_segments", |device| {
        let gpu = device.runner.gpu();
        for gpu in [gpu.clone(), gpu.clone().with_max_compute_capability(8, 0)] {
            many_items(&gpu, (GpuToGpu, PreferSmallerIndex, StableSorted), &[1, 0]);
            // A block sorts all of these indices, so no part of the workspace is optional.
            many_items(&gpu, (GpuToGpu, PreferSmallerIndex, SortedByIndex), &[0]);
        }
    });
    tests.add("workspace::none_for_what_the_baseline_sorts_fast", baseline_needs_none);
}

/// More items than the baseline sorts by buckets, of more wide keys than a block sorts: it sorts them until
/// the workspace suffices for the order kernel. The output is the CPU's either way.
fn many_items(gpu: &Gpu, requirement: impl Requirements, missing_bytes: &[usize]) {
    const K: usize = 5200;
    let on_host: Vec<f64> = keys(&mut rng(0), Distribution::Boundary, 8200);
    let mut expected = vec![0u32; K];
    max_indices(&on_host, K, &mut expected).run(&Env::cpu().require(requirement)).expect("it is served");

    let (env, stream) = (Env::gpu(gpu.clone()).require(requirement), gpu.stream());
    let keys = stream.clone_htod(&on_host).expect("the GPU has room");
    let mut best = stream.alloc_zeros::<u32>(K).expect("the GPU has room");
    let bytes = max_indices(&keys, K, &mut best).workspace_bytes(&env).expect("it is served");
    for &missing in missing_bytes {
        let (given, wanted) = (bytes - missing, (missing > 0).then_some(bytes as u64));
        stream.memset_zeros(&mut best).expect("the GPU failed");
        let mut workspace = stream.alloc_zeros::<u8>(given).expect("the GPU has room");
        let request = max_indices(&keys, K, &mut best).workspace(&mut workspace);
        let plan = request.plan(&env).expect("it is served");
        let text = plan.to_string();
        assert_eq!(expect_gpu_plan(&plan).wanted_workspace, wanted, "{text}");
        assert_eq!(
            text.contains(&format!("faster    with a workspace of {bytes} bytes")),
            wanted.is_some(),
            "{text}"
        );
        assert_eq!(text.contains("sort_"), wanted.is_none(), "{text}");
        request.run(&env).expect("it is served");
        assert!(stream.clone_dtoh(&best).expect("the GPU failed") == expected, "{text}");
    }
}

/// The baseline keeps short segments if a block sorts all their keys, if its buckets hold the items, if they
/// are not sorted, if they may be few, or if it is forced.
fn baseline_needs_none(device: &'static Device) {
    let (env, stream) = (Env::gpu(device.runner.gpu().clone()), device.stream());
    let keys = stream.alloc_zeros::<f64>(16_384).expect("the GPU has room");
    let mut best = stream.alloc_zeros::<u32>(8000).expect("the GPU has room");
    let narrow = stream.alloc_zeros::<f32>(7000).expect("the GPU has room");
    // A workspace may allow faster kernels, which `workspace_bytes` then asks for.
    let needed = |plan: Result<Plan, Error>| expect_gpu_plan(&plan.expect("it is served")).workspace_bytes;
    assert_eq!(needed(max_indices(&narrow, 7000, &mut best).plan(&env)), 0);
    let most = BlockMemory::new(8, 512, 32).sorted_capacity() as usize;
    assert_eq!(needed(max_indices(&keys, most, &mut best).plan(&env)), 0);
    assert!(max_indices(&keys, most + 1, &mut best).workspace_bytes(&env).expect("it is served") > 0);

    let offsets = stream.clone_htod(&[0u32, 10]).expect("the GPU has room");
    assert_eq!(needed(max_indices(Segments::ragged(&keys, &offsets), 8000, &mut best).plan(&env)), 0);
    let request = max_indices(&keys, 8000, &mut best);
    assert_eq!(needed(request.plan(&env.clone().require((GpuToGpu, PreferSmallerIndex, Unsorted)))), 0);
    assert_eq!(request.workspace_bytes(&env.clone().backend(BackendOverride::ForceBaseline)), Ok(0));
    let plan = request.plan(&env).expect("it is served without a workspace");
    assert_eq!(
        (expect_gpu_plan(&plan).backend, expect_gpu_plan(&plan).workspace_bytes),
        (Backend::Baseline, 0)
    );
}

/// A plan without a workspace says with how much the call would be faster. That must be enough for all steps
/// of the call.
fn suggested(device: &'static Device) -> Outcome {
    const K: usize = 100_000;
    let stream = device.stream();
    let env = Env::gpu(device.runner.gpu().clone());
    let env = env.require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
    let keys = stream.alloc_zeros::<f32>(1 << 24).expect("the GPU has room");
    let mut best = stream.alloc_zeros::<u32>(K).expect("the GPU has room");
    let plan = max_indices(&keys, K, &mut best).plan(&env).expect("it is served");
    let Some(bytes) = expect_gpu_plan(&plan).wanted_workspace else {
        return Err(Skip("no workspace makes the call faster on this device".into()));
    };
    let mut workspace = stream.alloc_zeros::<u8>(bytes as usize).expect("the GPU has room");
    let plan = max_indices(&keys, K, &mut best).workspace(&mut workspace).plan(&env).expect("it is served");
    assert_eq!(expect_gpu_plan(&plan).wanted_workspace, None, "{plan}");
    assert!(expect_gpu_plan(&plan).workspace_bytes <= bytes, "{bytes} bytes were suggested:\n{plan}");
    // The indices of so many items are sorted by a kernel of their own.
    assert!(
        expect_gpu_plan(&plan).further_kernels.iter().any(|kernel| kernel.starts_with("sort_")),
        "{plan}"
    );
    Ok(())
}

/// A workspace that is missing, too small, misaligned, another's, or somewhere else.
fn workspace(device: &'static Device) {
    // More than any selecting kernel sorts by itself.
    const K: usize = 4096 + 64;
    let mut b = Buffers::new(device);
    b.keys_out = device.stream().clone_htod(&vec![7.0; K]).expect("the GPU has room");
    // One block selects, so only the sort takes a workspace, and no slower launch does with less.
    let env = || Env::gpu(grid(device.runner.gpu(), 1));
    let stream = device.stream();
    let long = stream.alloc_zeros::<f32>(20_000).expect("the GPU has room");
    let bytes = max_keys(&long, K, &mut b.keys_out).workspace_bytes(&env()).expect("it is served");
    assert!(bytes >= 4 * K && bytes.is_multiple_of(4));
    // Neither a plan nor what can be prepared depends on it.
    let request = max_keys(&long, K, &mut b.keys_out);
    assert!(
        request.plan(&env()).expect("it is served").to_string().contains(&format!("workspace {bytes} bytes"))
    );
    request.prepare(&env()).expect("it is served");
    assert_eq!(request.run(&env()), Err(Error::WorkspaceMissing { required: bytes as u64 }));
    b.untouched();

    let mut small = stream.alloc_zeros::<u8>(bytes - 1).expect("the GPU has room");
    let given = max_keys(&long, K, &mut b.keys_out).workspace(&mut small).run(&env());
    let (required, short) = (bytes as u128, bytes as u128 - 1);
    let buffer = BufferName::Workspace;
    assert_eq!(given, Err(Error::BufferTooShort { buffer, required, given: short }));
    b.untouched();

    let room = stream.alloc_zeros::<u8>(bytes + 16).expect("the GPU has room");
    let addresses = [room.device_ptr(stream).0, long.device_ptr(stream).0, b.keys_out.device_ptr(stream).0];
    let [address, keys, keys_out] = addresses;
    for off in [1, 4, 8] {
        let given = max_keys(&long, K, &mut b.keys_out).workspace(room_at(address + off, bytes)).run(&env());
        assert_eq!(given, Err(Error::Unaligned { buffer, address: address + off, required: 16 }));
    }
    let shared = |first, second| Err(Error::Overlap { first, second });
    let given = max_keys(&long, K, &mut b.keys_out).workspace(room_at(keys + 1600, bytes)).run(&env());
    assert_eq!(given, shared(BufferName::Workspace, BufferName::Keys));
    let given = max_keys(&long, K, &mut b.keys_out).workspace(room_at(keys_out, bytes)).run(&env());
    assert_eq!(given, shared(BufferName::KeysOut, BufferName::Workspace));

    let other = CudaContext::new_non_primary(0, 0).expect("a second context can be made");
    let elsewhere = other.default_stream();
    let mut room = elsewhere.alloc_zeros::<u8>(bytes).expect("the GPU has room");
    elsewhere.synchronize().expect("the GPU failed");
    let given = max_keys(&long, K, &mut b.keys_out).workspace(&mut room).run(&env());
    assert_eq!(given, Err(Error::WrongDevice { buffer }));
    b.untouched();

    // Where none is needed, none is looked at. No block of the serving kernel needs any.
    let blocks = Env::gpu(device.runner.gpu().clone().with_variant(Family::Serving(ServingBlockSize::T256)));
    let unsorted = blocks.clone().require((GpuToGpu, PreferSmallerIndex, Unsorted));
    for keys in [&long, &b.keys] {
        let request = max_indices(keys, 4, &mut b.indices_out);
        assert_eq!(request.workspace_bytes(&unsorted), Ok(0));
        assert_eq!(request.workspace(&mut room).run(&unsorted), Ok(()));
    }
    assert_eq!(max_indices(&long, 1, &mut b.indices_out).workspace_bytes(&blocks), Ok(0));
    assert_eq!(max_indices(&b.keys, 4, &mut b.indices_out).workspace_bytes(&blocks), Ok(0));
}

fn room_at<'a>(address: u64, bytes: usize) -> DeviceViewMut<'a, u8> {
    // SAFETY: the caller's buffers hold as many bytes, and a wrong address is refused before anything is
    // written.
    unsafe { DeviceViewMut::from_raw(address, bytes) }
}
