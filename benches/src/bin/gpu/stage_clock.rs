//! The stage clock, which measures how many cycles a thread block spends in each stage of a kernel.
//!
//! `begin_stage!` in the device crate leaves a comment in the PTX where a stage begins. Before a module is
//! loaded, the clock adds instructions at each such comment, with which a block's first thread adds the
//! previous stage's cycles to a counter. The kernels that users run therefore contain no code for the clock.
//!
//! When you read the figures, keep in mind:
//!
//! * A thread waits for a load where it first uses the value, which may be in a later stage.
//! * The clock needs registers, so a kernel may spill more. Compare its time with a run without the clock.
//! * On the emulated driver, a cycle is one instruction of the thread.

use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{CudaGraph, CudaSlice, CudaStream, DevicePtr, DriverError};
use cluster_topk_benches::stage_marks::{COUNTERS, Stages};
use std::sync::{Arc, Mutex, PoisonError};

/// The counters on the GPU, and the stages that they belong to.
pub(crate) struct StageClock {
    stream: Arc<CudaStream>,
    counters: CudaSlice<u32>,
    stages: Arc<Mutex<Stages>>,
}

impl StageClock {
    pub(crate) fn new(gpu: &Gpu) -> Result<Self, DriverError> {
        let stream = gpu.stream().clone();
        Ok(Self { counters: stream.alloc_zeros(COUNTERS)?, stream, stages: Arc::default() })
    }

    /// Returns `gpu` with its kernels instrumented to add to this clock's counters.
    ///
    /// # Safety
    ///
    /// The clock must not be dropped until the returned engine's last kernel has finished.
    pub(crate) unsafe fn engine(&self, gpu: Gpu) -> Gpu {
        let ((address, _), stages) = (self.counters.device_ptr(&self.stream), self.stages.clone());
        let edit =
            move |ptx: &str| stages.lock().unwrap_or_else(PoisonError::into_inner).instrument(ptx, address);
        // SAFETY: the added instructions write only their own registers and the counters, which the caller
        // keeps alive.
        unsafe { gpu.with_edited_ptx(edit) }
    }

    /// Launches a graph of `calls` calls, and prints a line for each stage that any block has entered.
    pub(crate) fn print(&mut self, graph: &CudaGraph, calls: usize) -> Result<(), DriverError> {
        self.stream.memset_zeros(&mut self.counters)?;
        graph.launch()?;
        let counters = self.stream.clone_dtoh(&self.counters)?;
        self.stream.synchronize()?;
        for stage in self.stages.lock().unwrap_or_else(PoisonError::into_inner).times(&counters) {
            let (cycles, times) = (stage.cycles / stage.visits, stage.visits as f64 / calls as f64);
            println!(
                "# stage {:<20} {:<16} {cycles:>8} cycles, {times:>8.1} times a call",
                stage.kernel, stage.name
            );
        }
        Ok(())
    }
}
