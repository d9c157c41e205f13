//! Reads the work that the emulated driver has counted for a call.

use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{CudaContext, CudaSlice, CudaStream, DevicePtr};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fs};

/// The work of a call, as counted by the emulated driver.
#[derive(Debug, Default)]
pub(crate) struct Work {
    /// The name of each launched kernel in order, with `memset` for a memory fill.
    pub(crate) steps: Vec<String>,
    pub(super) workspace: usize,
    /// The total number of bytes read from the key buffer.
    pub(super) read: usize,
    /// The instruction count of each launch's busiest block, summed over the launches.
    pub(crate) busiest: f64,
    /// The maximum number of bytes that one block read from one buffer.
    pub(crate) most_read: usize,
    /// The numbers of block barriers, cluster barriers and dependent loads on the longest path of the last
    /// launch.
    pub(crate) path: [u32; 3],
    /// The maximum number of bytes that one block's asynchronous copies had in flight at a barrier, in the
    /// last launch.
    pub(super) in_flight: usize,
    /// The names of the stages that the kernels entered.
    pub(crate) stages: BTreeSet<String>,
}

/// Returns an engine with its own `Counters`, like the engine of the Python package. It allows clusters of 16
/// blocks, which some tests force.
pub(crate) fn counting(stream: &Arc<CudaStream>) -> Gpu {
    let wide = cluster_topk::gpu::ClusterCaps {
        max_cluster_width: Some(16),
        ..cluster_topk::gpu::ClusterCaps::NONE
    };
    let gpu = Gpu::on(stream.clone()).unwrap().with_cluster_caps(wide).unwrap();
    let counters = cluster_topk::gpu::Counters::new(&gpu).unwrap();
    // SAFETY: all calls are on that stream.
    unsafe { gpu.with_counters(&counters) }.unwrap()
}

/// Creates the folder for the emulated driver's profile, and returns a new stream.
pub(crate) fn stream() -> Arc<CudaStream> {
    fs::create_dir_all(env::var_os("EMULATED_PROFILE").unwrap()).unwrap();
    CudaContext::new(0).unwrap().new_stream().unwrap()
}

/// Returns the lines of a CSV file that the emulated driver has written.
pub(crate) fn records(file: impl AsRef<Path>) -> Vec<csv::StringRecord> {
    let reader = csv::ReaderBuilder::new().has_headers(false).flexible(true).from_path(file);
    reader.unwrap().into_records().map(Result::unwrap).collect()
}

/// Calls `run`, and returns the work that it enqueued on `stream`. [`Work::read`] counts only the reads of
/// `keys`.
pub(crate) fn counted<K>(stream: &Arc<CudaStream>, keys: &CudaSlice<K>, run: impl FnOnce()) -> Work {
    let folder = PathBuf::from(env::var_os("EMULATED_PROFILE").unwrap());
    stream.synchronize().unwrap();
    fs::write(folder.join("work.csv"), "").unwrap();
    run();
    stream.synchronize().unwrap();
    let (mut work, of_keys) = (Work::default(), format!("{}:", keys.device_ptr(stream).0));
    for launch in records(folder.join("work.csv")) {
        let fields = Vec::from_iter(&launch);
        work.steps.push(fields[0].into());
        if let [_, _, _, busiest, most_read, barriers, cluster_barriers, loads, in_flight, read @ ..] =
            &fields[..]
        {
            work.most_read = work.most_read.max(most_read.parse().unwrap());
            work.path = [barriers, cluster_barriers, loads].map(|count| count.parse().unwrap());
            work.in_flight = in_flight.parse().unwrap();
            work.stages
                .extend(read.iter().filter_map(|field| field.strip_prefix("stage ")).map(String::from));
            work.busiest += busiest.parse::<f64>().unwrap();
            work.read += read
                .iter()
                .filter_map(|read| read.strip_prefix(&of_keys)?.parse::<usize>().ok())
                .sum::<usize>();
        }
    }
    work
}
