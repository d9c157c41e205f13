//! Device buffers for calls that a test makes itself, because the runner has no way to describe them.

use cluster_topk::args::Argument;
use cluster_topk::cudarc::driver::CudaSlice;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::prelude::*;
use cluster_topk::request::KeysAndIndices;
use cluster_topk::{Gpu, Request};
use cluster_topk_tests::check::{check, check_untouched};
use cluster_topk_tests::generators::Case;
use cluster_topk_tests::request::Form;
use cluster_topk_tests::runner::{Outputs, PayloadOut};

type DeviceRequest<'a, S> = Request<'a, 'a, f32, DeviceMemory, S, KeysAndIndices<u32>>;

/// A case, with its keys and outputs in device memory.
pub(super) struct DeviceCase {
    pub(super) case: Case<f32>,
    pub(super) env: Env<Gpu>,
    keys: CudaSlice<f32>,
    keys_out: CudaSlice<f32>,
    indices_out: CudaSlice<u32>,
}

impl DeviceCase {
    /// Copies a case to the device, and fills the outputs with canaries.
    pub(super) fn new(gpu: &Gpu, case: Case<f32>) -> Self {
        let (stream, (keys_out, indices_out)) = (gpu.stream(), canaries(&case));
        Self {
            env: Env::gpu(gpu.clone()).require_contract(case.request.requirement.contract()).unwrap(),
            keys: stream.clone_htod(&case.keys).unwrap(),
            keys_out: stream.clone_htod(&keys_out).unwrap(),
            indices_out: stream.clone_htod(&indices_out).unwrap(),
            case,
        }
    }

    /// Replaces the keys, and fills the outputs with canaries again. The buffers keep their addresses.
    pub(super) fn set_keys(&mut self, keys: Vec<f32>) {
        self.case.keys = keys;
        let (stream, (keys_out, indices_out)) = (self.env.engine().stream(), canaries(&self.case));
        stream.memcpy_htod(&self.case.keys, &mut self.keys).unwrap();
        stream.memcpy_htod(&keys_out, &mut self.keys_out).unwrap();
        stream.memcpy_htod(&indices_out, &mut self.indices_out).unwrap();
    }

    /// Returns the request for the case's axis and `k`, without any of its options.
    pub(super) fn request(&mut self) -> DeviceRequest<'_, impl Argument<'_, DeviceMemory>> {
        let Form::Axis { outer, length, inner } = self.case.request.form else {
            panic!("the case must have an axis")
        };
        let segments = Segments::axis(&self.keys, [outer, length, inner]);
        max_keys_and_indices(segments, self.case.request.k.upper(), &mut self.keys_out, &mut self.indices_out)
    }

    /// Like [`request`](Self::request), but describes the segments as rows with a pitch of 1.
    pub(super) fn interleaved_request(&mut self) -> DeviceRequest<'_, usize> {
        let Form::Rows { count, size, .. } = &self.case.request.form else {
            panic!("the case must have rows")
        };
        let segments = Segments::rows(&self.keys, *count, size.upper()).pitch(1).element_stride(*count);
        max_keys_and_indices(segments, self.case.request.k.upper(), &mut self.keys_out, &mut self.indices_out)
    }

    /// Asserts that the outputs agree with the oracle.
    #[track_caller]
    pub(super) fn assert_correct(&self) {
        if let Err(mismatch) = check(&self.case.request, &self.case.keys, &self.outputs()) {
            panic!("{mismatch}");
        }
    }

    /// Asserts that the outputs still hold their canaries.
    #[track_caller]
    pub(super) fn assert_untouched(&self) {
        if let Err(mismatch) = check_untouched(&self.case.request, &self.outputs()) {
            panic!("{mismatch}");
        }
    }

    fn outputs(&self) -> Outputs<f32> {
        let stream = self.env.engine().stream();
        let (keys, indices) = (stream.clone_dtoh(&self.keys_out), stream.clone_dtoh(&self.indices_out));
        stream.synchronize().unwrap();
        Outputs::of_keys_and_indices(keys.unwrap(), indices.unwrap())
    }
}

/// Returns the keys and indices that the outputs of a case hold before the call.
fn canaries(case: &Case<f32>) -> (Vec<f32>, Vec<u32>) {
    let Outputs { keys, payload, .. } = Outputs::canaries(&case.request, case.layout().elements);
    let PayloadOut::U32(indices) = payload else { panic!("the case must have `u32` indices") };
    (keys, indices)
}
