//! The exported functions that instantiate, launch and destroy graphs.
//!
//! The driver has no function that edits a graph's work, so an executable graph is just a second handle to
//! the same list of operations.

use super::{with_driver, write_output};
use crate::stream::Op;
use crate::times;
use core::ffi::c_ulonglong;
use cudarc::driver::sys::{CUgraph, CUgraphExec, CUresult, CUstream};

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphInstantiateWithFlags(
    instance: *mut CUgraphExec,
    graph: CUgraph,
    _flags: c_ulonglong,
) -> CUresult {
    with_driver(|driver| {
        let ops = driver.graphs.get(&(graph as usize)).cloned().ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        let new = driver.new_handle();
        driver.graphs.insert(new, ops);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(instance, new as CUgraphExec) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphUpload(_instance: CUgraphExec, _stream: CUstream) -> CUresult {
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphLaunch(instance: CUgraphExec, stream: CUstream) -> CUresult {
    with_driver(|driver| {
        let ops =
            driver.graphs.get(&(instance as usize)).cloned().ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        let stream = driver.stream(stream)?;
        let replays = driver.replays.entry(instance as usize).or_default();
        *replays += 1;
        let Some(time) = times::graph_duration(&ops, *replays - 1) else {
            return driver.enqueue(stream, Op::Graph(ops));
        };
        driver.clock += f64::from(time);
        Ok(())
    })
}

/// Pending launches of the graph still run, because each holds a reference to the graph's operations.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphExecDestroy(instance: CUgraphExec) -> CUresult {
    // SAFETY: `cuGraphDestroy` only looks up the handle, and both kinds of graph are in the same table.
    unsafe { cuGraphDestroy(instance.cast()) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphDestroy(graph: CUgraph) -> CUresult {
    with_driver(|driver| {
        driver.graphs.remove(&(graph as usize)).map(|_| ()).ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)
    })
}
