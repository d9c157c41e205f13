//! The GPU that all tests share, with runners for each of its backends.

use super::harness::{Outcome, Skip};
use cluster_topk::cudarc::driver::sys::CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT;
use cluster_topk::cudarc::driver::{CudaContext, CudaStream};
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::{Error, Gpu, max_keys};
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use cluster_topk_tests::cover::{MAX_LENGTH, PAIRS};
use cluster_topk_tests::harness::{Answer, run};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Form, Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::gpu::GpuRunner;
use std::sync::{Arc, OnceLock};

/// The weakest requirement, which every backend of the GPU engine supports.
pub(crate) const WEAKEST_REQUIREMENT: Requirement = Requirement::of(Pair::NotGuaranteed, Order::Unsorted);

/// The first GPU, and the runners that use it.
#[derive(Debug)]
pub(crate) struct Device {
    /// The default runner. It has its own stream, in a context without cudarc's event tracking.
    pub(crate) runner: GpuRunner,
    /// Runners that force the grid backend, the kernels of older GPUs, and the cluster backend if the GPU has
    /// clusters.
    forced: Vec<GpuRunner>,
}

/// The longest segment that a request allows.
fn longest(request: &Request, keys: usize) -> usize {
    let strided = keys.div_ceil(request.stride);
    match &request.form {
        Form::Single => strided,
        Form::Rows { size, .. } => size.upper(),
        Form::Axis { length, .. } => *length,
        Form::Ragged { max_length, .. } | Form::Windows { max_length, .. } => {
            max_length.map_or(strided, |max| max as usize)
        }
    }
}

impl Device {
    /// Returns the shared device, or the reason why there is none.
    pub(crate) fn get() -> Result<&'static Self, String> {
        static DEVICE: OnceLock<Result<Device, String>> = OnceLock::new();
        DEVICE.get_or_init(Self::find).as_ref().map_err(Clone::clone)
    }

    fn find() -> Result<Self, String> {
        match Gpu::new(0) {
            Ok(_) => {}
            // A driver that is there and fails is no reason to skip.
            Err(error @ Error::Driver { .. }) => panic!("{error}"),
            Err(reason) => return Err(reason.to_string()),
        }
        let stream = untracked(&CudaContext::new(0).expect("the engine had a context"));
        let gpu = Gpu::on(stream).expect("the engine was there before");
        println!("# device 0: compute capability {}", gpu.compute_capability());
        let runner = GpuRunner::on(gpu);
        let mut device = Self { forced: vec![runner.on_grid(), runner.as_of_sm_80()], runner };
        if device.has_clusters().is_ok() {
            // As it comes; and with every chunk on a block of its own as far as there are blocks, one stage
            // each, and dependent launches.
            let spread = ClusterCaps {
                single_block_max_seg_size: 0,
                max_resident_chunks: Some(1),
                ..ClusterCaps::NONE
            };
            let dependent = device.runner.with_dependent_launches();
            device
                .forced
                .extend([device.runner.on_clusters(ClusterCaps::NONE), dependent.on_clusters(spread)]);
        }
        Ok(device)
    }

    /// Runs a request, whose requirement must be [`WEAKEST_REQUIREMENT`], on the default runner, and returns the checked
    /// result.
    ///
    /// It first checks the request on each forced runner, and also on the baseline backend if the segments
    /// fit in a block. Those calls use other requirements, which are derived from the request.
    #[track_caller]
    pub(crate) fn run<K: TestKey>(&self, request: &Request, keys: &[K]) -> Answer<K> {
        assert_eq!(request.requirement, WEAKEST_REQUIREMENT);
        for runner in self.forced.iter().zip(0..) {
            run(runner.0, &self.forced_request(request, keys.len(), runner.1), keys);
        }
        if longest(request, keys.len()) <= MAX_LENGTH {
            let mut others =
                Requirement::meanings().filter(|requirement| *requirement != WEAKEST_REQUIREMENT);
            let nth = request.seed as usize + request.k.upper() + keys.len();
            let requirement = others.nth(nth % 14).expect("there are more");
            run(&self.runner.on_baseline(), &Request { requirement, ..request.clone() }, keys);
        }
        run(&self.runner, request, keys)
    }

    /// Returns every runner, each with its version of `request`. The forced runners get varying requirements.
    pub(crate) fn runners<'r>(
        &'r self,
        request: &'r Request,
        keys: usize,
    ) -> impl Iterator<Item = (&'r GpuRunner, Request)> {
        let forced = self.forced.iter().zip(0..);
        let forced = forced.map(move |(runner, nth)| (runner, self.forced_request(request, keys, nth)));
        forced.chain([(&self.runner, request.clone())])
    }

    fn forced_request(&self, request: &Request, keys: usize, nth: usize) -> Request {
        let which = request.seed as usize + request.k.upper() + keys + 2 * nth;
        let order = [Order::Unsorted, Order::Sorted, Order::StableSorted][which / PAIRS.len() % 3];
        let requirement = Requirement::of(PAIRS[which % PAIRS.len()], order);
        Request { requirement, ..request.clone() }
    }

    /// Returns the number of SMs.
    pub(crate) fn multiprocessors(&self) -> usize {
        let count = self.stream().context().attribute(CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT);
        count.expect("the driver knows it") as usize
    }

    /// Returns the maximum cluster width that caps can enable on this device, or 1 if it has no clusters.
    pub(crate) fn widest_cluster(&self) -> u32 {
        let keys = self.stream().alloc_zeros::<f32>(1 << 18).expect("the GPU has room");
        let mut best = self.stream().alloc_zeros::<f32>(1).expect("the GPU has room");
        let wide = ClusterCaps { max_cluster_width: Some(16), ..ClusterCaps::NONE };
        let runner =
            self.runner.with(self.runner.gpu().clone().with_cluster_caps(wide).expect("they are valid"));
        let variants = max_keys(&keys, 1, &mut best).all_variants(runner.env()).expect("it is served");
        variants.iter().map(|variant| variant.width).max().expect("one serves it")
    }

    /// Returns a [`Skip`] unless the device supports clusters.
    pub(crate) fn has_clusters(&self) -> Outcome {
        let capability = self.runner.gpu().compute_capability();
        if capability.cluster_capable() {
            Ok(())
        } else {
            Err(Skip(format!("compute capability {capability} has no clusters")))
        }
    }

    /// Returns a [`Skip`] unless the device can launch the clusters of [`ClusterCaps::PORTABLE`]. A slice of
    /// a GPU may be too small for them.
    pub(crate) fn has_portable_clusters(&self) -> Outcome {
        self.has_clusters()?;
        let widest = self.widest_cluster();
        if widest >= MAX_PORTABLE_CLUSTER_WIDTH {
            Ok(())
        } else {
            Err(Skip(format!("its clusters have at most {widest} blocks")))
        }
    }

    /// Returns the default runner's stream.
    pub(crate) fn stream(&self) -> &Arc<CudaStream> {
        self.runner.gpu().stream()
    }
}

/// Disables cudarc's event tracking for `context`, and returns a new stream in that context.
pub(crate) fn untracked(context: &Arc<CudaContext>) -> Arc<CudaStream> {
    // SAFETY: the tests that use such a stream keep every buffer on one stream, or synchronise.
    unsafe { context.disable_event_tracking() };
    context.new_stream().expect("a stream can be made")
}
