//! `Counters` for the calls with lengths, so that a divided launch need not clear its workspace first.
//!
//! A stream has its own for eager calls, and each capture gets others, since graphs may run side by side.
//! They are not the framework's memory: torch refuses a tensor that outlives a recorded function. None is
//! ever freed, since a graph may hold it.

use crate::array::Device;
use crate::engine::keeping_context;
use cluster_topk::cudarc::driver::sys::{self, CUresult, CUstream, CUstreamCaptureStatus as Status};
use cluster_topk::gpu::Counters;
use cluster_topk::{Error, Gpu};
use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, PoisonError};

/// Counters are made only outside a capture: each call there refills a stock of so many.
const SPARE: usize = 5;

#[derive(Default)]
struct OfDevice {
    /// By stream, and by the number of the capture if there is one.
    used: BTreeMap<(usize, Option<u64>), Counters>,
    spare: Vec<Counters>,
}

/// Locked only under the GIL, as the engines are.
static ALL: Mutex<BTreeMap<Device, OfDevice>> = Mutex::new(BTreeMap::new());

/// The engine of a call with its counters. Without any it fills the workspace, and gives the same results.
/// `stream` is the handle by which the engine was found.
pub(crate) fn counting(gpu: &Gpu, device: Device, stream: usize) -> Result<Gpu, Error> {
    keeping_context(|| {
        let Ok(capture) = capture_of(gpu) else { return Ok(gpu.clone()) };
        let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
        let OfDevice { used, spare } = all.entry(device).or_default();
        let place = (stream, capture);
        let is_new = !used.contains_key(&place);
        while capture.is_none() && spare.len() < SPARE + usize::from(is_new) {
            // The framework's cache may hold all memory. Any other failure of the driver recurs in the call,
            // which reports it.
            let Ok(counters) = Counters::new(gpu) else { break };
            spare.push(counters);
        }
        if is_new {
            used.extend(spare.pop().map(|counters| (place, counters)));
        }
        let Some(counters) = used.get(&place) else { return Ok(gpu.clone()) };
        // SAFETY: only the calls of one stream have them, or those of one graph, whose launches follow one
        // another.
        unsafe { gpu.clone().with_counters(counters) }
    })
}

/// The number of the capture that the engine's stream is in, if it is in one. An error if the driver does not
/// say.
fn capture_of(gpu: &Gpu) -> Result<Option<u64>, ()> {
    type Ask = unsafe extern "C" fn(CUstream, *mut Status, *mut u64) -> CUresult;
    static ASK: LazyLock<Option<Ask>> = LazyLock::new(|| {
        // SAFETY: an engine has loaded the driver.
        let driver = unsafe { sys::culib() };
        // SAFETY: `Ask` is the first form of the function, which every driver has and cudarc's newer bindings
        // lack.
        unsafe { driver.get(b"cuStreamGetCaptureInfo") }.ok().map(|ask| *ask)
    });
    gpu.stream().context().bind_to_thread().map_err(drop)?;
    let ask = ASK.ok_or(())?;
    let mut status = Status::CU_STREAM_CAPTURE_STATUS_NONE;
    let mut id = 0;
    // SAFETY: the framework has just named the stream, and the places are there to be written.
    unsafe { ask(gpu.stream().cu_stream(), &raw mut status, &raw mut id) }.result().map_err(drop)?;
    Ok((status != Status::CU_STREAM_CAPTURE_STATUS_NONE).then_some(id))
}
