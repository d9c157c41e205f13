//! Graphs. An instance is the graph itself: nothing changes either.

use super::{answer, give};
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
    answer(|driver| {
        let ops = driver.graphs.get(&(graph as usize)).cloned().ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        let new = driver.handle();
        driver.graphs.insert(new, ops);
        // SAFETY: the driver's own rule.
        unsafe { give(instance, new as CUgraphExec) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphUpload(_instance: CUgraphExec, _stream: CUstream) -> CUresult {
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphLaunch(instance: CUgraphExec, stream: CUstream) -> CUresult {
    answer(|driver| {
        let ops =
            driver.graphs.get(&(instance as usize)).cloned().ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        let stream = driver.stream(stream)?;
        let replays = driver.replays.entry(instance as usize).or_default();
        *replays += 1;
        let Some(time) = times::of_graph(&ops, *replays - 1) else {
            return driver.enqueue(stream, Op::Graph(ops));
        };
        driver.clock += f64::from(time);
        Ok(())
    })
}

/// A launch that is under way keeps what it needs.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphExecDestroy(instance: CUgraphExec) -> CUresult {
    // SAFETY: the caller's promise.
    unsafe { cuGraphDestroy(instance.cast()) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGraphDestroy(graph: CUgraph) -> CUresult {
    answer(|driver| {
        driver.graphs.remove(&(graph as usize)).map(|_| ()).ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)
    })
}
