//! Provides [`Counters`] to GPU calls with per-row lengths or ragged rows.
//!
//! Such a call may use a *divided launch*, which gives longer rows more blocks, and needs zeroed counters in
//! device memory. By default the counters are in the workspace, and are cleared before every call.
//! [`Counters`] stay ready between calls, which saves that memset.
//!
//! Each stream has one set of counters for its eager calls. It gets another set for each graph capture,
//! because graphs may run concurrently. When a graph is destroyed, its counters are reused.
//!
//! The counters do not come from the framework's allocator, because torch rejects a tensor that is allocated
//! in a captured function and outlives it.

use crate::array::Device;
use crate::engine::with_context_restored;
use crate::graph_capture::GraphCapture;
use cluster_topk::cudarc::driver::DriverError;
use cluster_topk::gpu::Counters;
use cluster_topk::{Error, Gpu};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// The number of spare counters that eager calls keep ready, because counters cannot be allocated during a
/// capture.
const SPARES_PER_DEVICE: usize = 5;

/// A stream's handle, and the id of its current capture if it is being captured.
type StreamAndCapture = (usize, Option<u64>);

/// The counters of one device.
#[derive(Default)]
struct CounterPool {
    in_use: BTreeMap<StreamAndCapture, Counters>,
    spare: Vec<Counters>,
}

/// The pool of each device. It is locked only under the GIL, so that no thread holds the lock when another
/// thread forks.
static POOLS: Mutex<BTreeMap<Device, CounterPool>> = Mutex::new(BTreeMap::new());

/// The captures whose graphs have been destroyed. A driver thread adds to this list instead of updating
/// [`POOLS`]. It must not wait for that lock, which other threads hold while they call the driver.
static DESTROYED_CAPTURES: Mutex<Vec<(Device, StreamAndCapture)>> = Mutex::new(Vec::new());

/// Returns a copy of `gpu` that uses the counters of its stream or capture. `stream` is the framework's
/// handle for the engine's stream.
///
/// If no counters are available, the copy has none. Its calls then use counters in the workspace and clear
/// them first, with the same results.
pub(crate) fn engine_with_counters(gpu: &Gpu, device: Device, stream: usize) -> Result<Gpu, Error> {
    with_context_restored(|| {
        // If the driver fails here, the call itself will fail too, and report the error.
        let Ok(capture) = current_capture(gpu) else { return Ok(gpu.clone()) };
        let mut pools = POOLS.lock().unwrap_or_else(PoisonError::into_inner);
        // Reclaim the counters of destroyed graphs.
        for (device, key) in DESTROYED_CAPTURES.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            let CounterPool { in_use, spare } = pools.entry(device).or_default();
            spare.extend(in_use.remove(&key));
        }
        let CounterPool { in_use, spare } = pools.entry(device).or_default();
        let key = (stream, capture.map(|capture| capture.id));
        let is_new = !in_use.contains_key(&key);
        // Outside a capture, top up the spares. A new stream needs one more, which it takes below.
        while capture.is_none() && spare.len() < SPARES_PER_DEVICE + usize::from(is_new) {
            // Tolerate a failure, because the framework's caching allocator may hold all device memory.
            let Ok(counters) = Counters::new(gpu) else { break };
            spare.push(counters);
        }
        let on_destroyed =
            move || DESTROYED_CAPTURES.lock().unwrap_or_else(PoisonError::into_inner).push((device, key));
        // A new stream or capture takes a spare. A capture does so only after it has registered the callback
        // that reclaims the counters when its graph is destroyed.
        // SAFETY: the capture is still in progress, because this thread is making a call on the captured
        // stream.
        if is_new && capture.is_none_or(|capture| unsafe { capture.on_graph_destroyed(on_destroyed) }.is_ok())
        {
            in_use.extend(spare.pop().map(|counters| (key, counters)));
        }
        let Some(counters) = in_use.get(&key) else { return Ok(gpu.clone()) };
        // SAFETY: calls with these counters never run concurrently, because they all belong to one stream, or
        // to one graph, whose launches execute in order.
        unsafe { gpu.clone().with_counters(counters) }
    })
}

fn current_capture(gpu: &Gpu) -> Result<Option<GraphCapture>, DriverError> {
    gpu.stream().context().bind_to_thread()?;
    // SAFETY: creating the engine has loaded the driver. The stream is alive, because it is the default
    // stream or the framework's current one.
    unsafe { GraphCapture::for_stream(gpu.stream().cu_stream()) }
}
