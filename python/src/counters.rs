//! `Counters` for the calls with lengths, so that a divided launch need not clear its workspace first.
//!
//! A stream has its own for eager calls, and each capture gets others, since graphs may run side by side.
//! They are not the framework's memory: torch refuses a tensor that outlives a recorded function. Those of a
//! graph serve other calls once it is destroyed.

use crate::array::Device;
use crate::engine::with_context_restored;
use crate::graph_capture::GraphCapture;
use cluster_topk::cudarc::driver::DriverError;
use cluster_topk::gpu::Counters;
use cluster_topk::{Error, Gpu};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Counters are made only outside a capture: each call there refills a stock of so many.
const SPARES_PER_DEVICE: usize = 5;

/// A stream, and the number of its capture if there is one.
type StreamAndCapture = (usize, Option<u64>);

#[derive(Default)]
struct CounterPool {
    in_use: BTreeMap<StreamAndCapture, Counters>,
    spare: Vec<Counters>,
}

/// Locked only under the GIL, as the engines are.
static POOLS: Mutex<BTreeMap<Device, CounterPool>> = Mutex::new(BTreeMap::new());

/// The captures whose graphs are destroyed. The driver's thread writes it, and so must not wait for `POOLS`,
/// which is locked during calls of the driver.
static DESTROYED_CAPTURES: Mutex<Vec<(Device, StreamAndCapture)>> = Mutex::new(Vec::new());

/// The engine of a call with its counters. Without any it fills the workspace, and gives the same results.
/// `stream` is the handle by which the engine was found.
pub(crate) fn engine_with_counters(gpu: &Gpu, device: Device, stream: usize) -> Result<Gpu, Error> {
    with_context_restored(|| {
        // Any failure of the driver recurs in the call, which reports it.
        let Ok(capture) = current_capture(gpu) else { return Ok(gpu.clone()) };
        let mut all = POOLS.lock().unwrap_or_else(PoisonError::into_inner);
        for (device, place) in DESTROYED_CAPTURES.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            let CounterPool { in_use, spare } = all.entry(device).or_default();
            spare.extend(in_use.remove(&place));
        }
        let CounterPool { in_use, spare } = all.entry(device).or_default();
        let place = (stream, capture.map(|capture| capture.id));
        let is_new = !in_use.contains_key(&place);
        while capture.is_none() && spare.len() < SPARES_PER_DEVICE + usize::from(is_new) {
            // The framework's cache may hold all memory.
            let Ok(counters) = Counters::new(gpu) else { break };
            spare.push(counters);
        }
        let ends =
            move || DESTROYED_CAPTURES.lock().unwrap_or_else(PoisonError::into_inner).push((device, place));
        // SAFETY: this thread is within a call of that capture.
        if is_new && capture.is_none_or(|capture| unsafe { capture.on_graph_destroyed(ends) }.is_ok()) {
            in_use.extend(spare.pop().map(|counters| (place, counters)));
        }
        let Some(counters) = in_use.get(&place) else { return Ok(gpu.clone()) };
        // SAFETY: only the calls of one stream have them, or those of one graph, whose launches follow one
        // another.
        unsafe { gpu.clone().with_counters(counters) }
    })
}

fn current_capture(gpu: &Gpu) -> Result<Option<GraphCapture>, DriverError> {
    gpu.stream().context().bind_to_thread()?;
    // SAFETY: an engine has loaded the driver, and the framework has just named the stream.
    unsafe { GraphCapture::for_stream(gpu.stream().cu_stream()) }
}
