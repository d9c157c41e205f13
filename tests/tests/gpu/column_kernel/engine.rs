//! Tests calls of the column kernel with a missing or small workspace, in graphs, and in the tuner.

use super::cases::{Sharing, along_axis, on_one_sm, with_form};
use super::direct::DeviceCase;
use crate::harness::Tests;
use crate::jobs::captured;
use cluster_topk::{Error, Gpu};
use cluster_topk_tests::generators::normal;
use cluster_topk_tests::request::{Form, Number};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use std::assert_matches;

pub(super) fn add(tests: &mut Tests) {
    let mut add = |name: &str, test: fn(&Gpu)| {
        tests.add(format!("small::{name}"), move |device| test(&on_one_sm(device.runner.gpu())));
    };
    add("column_kernel_needs_a_workspace_to_split_an_axis", workspace_along_an_axis);
    add("column_kernel_is_optional_for_interleaved_rows", workspace_for_interleaved_rows);
    add("column_kernel_in_a_graph", in_a_graph);
    add("column_kernel_is_not_tuned", not_tuned);
}

/// Returns the name of the kernel that a call runs on if its workspace is large enough, and the size of that
/// workspace.
fn kernel_and_workspace(call: &mut DeviceCase) -> (&'static str, usize) {
    let env = call.env.clone();
    let bytes = call.request().workspace_bytes(&env).unwrap();
    let mut workspace = env.engine().stream().alloc_zeros::<u8>(bytes.max(1)).unwrap();
    (expect_gpu_plan(&call.request().workspace(&mut workspace).plan(&env).unwrap()).kernel, bytes)
}

fn workspace_along_an_axis(gpu: &Gpu) {
    for sharing in Sharing::ALL {
        let mut call = DeviceCase::new(gpu, along_axis(0, sharing.shape(), 4));
        let (env, (kernel, bytes)) = (call.env.clone(), kernel_and_workspace(&mut call));
        assert_eq!(kernel, "columns_32_k4");
        if sharing == Sharing::SeveralBlocks {
            assert!(bytes < size_of_val(&call.case.keys[..]) / 100, "{bytes}");
            assert_eq!(call.request().run(&env), Err(Error::WorkspaceMissing { required: bytes as u64 }));
            let mut workspace = gpu.stream().alloc_zeros::<u8>(bytes).unwrap();
            let result = call.request().workspace(&mut workspace.slice_mut(..bytes - 1)).run(&env);
            assert_matches!(result, Err(Error::BufferTooShort { .. }));
            call.assert_untouched();
            call.request().workspace(&mut workspace).run(&env).unwrap();
        } else {
            call.request().run(&env).unwrap();
        }
        call.assert_correct();
    }
}

/// Other kernels read such rows without a workspace, so the call must not fail. Its plan asks for one.
fn workspace_for_interleaved_rows(gpu: &Gpu) {
    let [_, len, count] = Sharing::SeveralBlocks.shape();
    let mut case =
        with_form(0, Form::Rows { count, size: Number::plain(len), pitch: Some(1) }, len * count, 4);
    case.request.stride = count;
    let mut call = DeviceCase::new(gpu, case);
    let env = call.env.clone();
    let bytes = call.interleaved_request().workspace_bytes(&env).unwrap();
    assert!(bytes > 0);

    call.interleaved_request().run(&env).unwrap();
    call.assert_correct();
    for given in [bytes - 1, bytes] {
        call.set_keys(normal(given as u64, len * count));
        let mut workspace = gpu.stream().alloc_zeros::<u8>(given).unwrap();
        let request = call.interleaved_request().workspace(&mut workspace);
        let plan = request.plan(&env).unwrap();
        let plan = expect_gpu_plan(&plan);
        let expected = (given == bytes, (given < bytes).then_some(bytes as u64));
        assert_eq!((plan.kernel == "columns_32_k4", plan.wanted_workspace), expected);
        request.run(&env).unwrap();
        call.assert_correct();
    }
}

/// The second replay finds the partial items of the first in the workspace.
fn in_a_graph(gpu: &Gpu) {
    for sharing in Sharing::ALL {
        let mut call = DeviceCase::new(gpu, along_axis(0, sharing.shape(), 2));
        let (env, (kernel, bytes)) = (call.env.clone(), kernel_and_workspace(&mut call));
        assert_eq!(kernel, "columns_32_k2");
        let mut workspace = gpu.stream().alloc_zeros::<u8>(bytes.max(1)).unwrap();
        call.request().workspace(&mut workspace).prepare(&env).unwrap();
        gpu.stream().synchronize().unwrap();
        let graph = captured(gpu, || {
            // SAFETY: the engine and the buffers outlive the graph, and all work is on one stream.
            unsafe { call.request().workspace(&mut workspace).capture(&env) }.unwrap();
        });
        call.assert_untouched();
        for seed in 0..2 {
            call.set_keys(normal(seed, call.case.keys.len()));
            graph.launch().unwrap();
            call.assert_correct();
        }
    }
}

/// The tuner only runs such a call, in a workspace of its own. The variants of the other kernels can still be
/// listed and forced, which is how the cost model's timings are made.
fn not_tuned(gpu: &Gpu) {
    for sharing in Sharing::ALL {
        let mut call = DeviceCase::new(gpu, along_axis(0, sharing.shape(), 2));
        let env = call.env.clone();
        assert_eq!(kernel_and_workspace(&mut call).0, "columns_32_k2");
        assert_eq!(call.request().variants(&env), Ok(Vec::new()));
        assert!(call.request().tuning_status(&env).unwrap().is_finished);
        let report = call.request().tune(&env).unwrap();
        assert!(report.trials().is_empty(), "{report}");
        call.assert_correct();

        let variants = call.request().all_variants(&env).unwrap();
        assert!(!variants.is_empty());
        for variant in variants {
            let mut forced = DeviceCase::new(&gpu.clone().with_variant(variant), call.case.clone());
            assert!(!kernel_and_workspace(&mut forced).0.starts_with("columns"), "{variant}");
        }
    }
}
