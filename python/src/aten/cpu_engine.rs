//! The CPU engine for `aten::topk`. It runs on torch's own threads, so it follows torch's thread count and
//! core affinity, and starts no threads itself.

use super::stable_abi::{TorchApi, TorchError};
use cluster_topk::env::Cpu;
use std::any::Any;
use std::ffi::c_void;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Mutex, PoisonError};

/// torch's kernel uses only one thread for inputs of up to this many keys.
pub(super) const MAX_SINGLE_THREAD_KEYS: usize = 1 << 15;

/// Returns whether torch's kernel would use several threads for this shape. The library may use them only if
/// torch would.
///
/// The reason is that once OpenMP has started its threads, any parallel loop in the child of a fork hangs. If
/// torch runs a call on one thread, a program that forks may rely on that, both before and after the fork.
pub(super) const fn is_parallel_in_torch(rows: usize, length: usize) -> bool {
    rows > 1 && rows.saturating_mul(length) > MAX_SINGLE_THREAD_KEYS
}

/// Returns an engine that uses torch's threads if [`is_parallel_in_torch`], and otherwise only the calling
/// thread.
pub(super) fn engine_on_torch_threads(
    torch: &TorchApi,
    rows: usize,
    length: usize,
) -> Result<Cpu, TorchError> {
    let mut threads = 1;
    if is_parallel_in_torch(rows, length) {
        // SAFETY: `threads` is a valid output location.
        unsafe { (torch.functions.get_num_threads)(&raw mut threads) }.into_result()?;
    }
    // The engine asks for `count` parallel calls of `work`. A grain of 1 lets torch give each its own thread.
    Ok(Cpu::with_lent_threads(threads as usize, |count, work| {
        let torch = TorchApi::get().expect("torch's functions were loaded before this engine was created");
        parallel_for(torch, count, 1, &|range| range.for_each(|_| work()));
    }))
}

/// The state that [`parallel_for`] shares with torch's threads.
struct ParallelForContext<'w> {
    work: &'w (dyn Fn(Range<usize>) + Sync),
    /// The payload of a panic in `work`. It is caught and stored, because a panic must not unwind through
    /// OpenMP.
    panic: Mutex<Option<Box<dyn Any + Send>>>,
}

/// Calls `work` on subranges of `0..count`, using torch's threads if `count` exceeds `grain`.
///
/// A panic in `work` resumes on the calling thread, and a failure of torch panics too. Our `aten::topk`
/// kernel catches either panic, and falls back to torch.
pub(super) fn parallel_for(
    torch: &TorchApi,
    count: usize,
    grain: usize,
    work: &(dyn Fn(Range<usize>) + Sync),
) {
    /// # Safety
    ///
    /// `context` must point to a live [`ParallelForContext`].
    unsafe extern "C" fn run_range(begin: i64, end: i64, context: *mut c_void) {
        // SAFETY: the caller guarantees that the context is alive. Its fields are `Sync`, so threads may
        // share it.
        let ParallelForContext { work, panic } = unsafe { &*context.cast::<ParallelForContext<'_>>() };
        if let Err(payload) = catch_unwind(AssertUnwindSafe(|| work(begin as usize..end as usize))) {
            *panic.lock().unwrap_or_else(PoisonError::into_inner) = Some(payload);
        }
    }
    let shared = ParallelForContext { work, panic: Mutex::new(None) };
    let context = (&raw const shared).cast_mut().cast();
    // SAFETY: `shared` outlives the call, which returns only after all subranges have finished.
    let status = unsafe { (torch.functions.parallel_for)(0, count as i64, grain as i64, run_range, context) };
    if let Some(payload) = shared.panic.into_inner().unwrap_or_else(PoisonError::into_inner) {
        resume_unwind(payload);
    }
    if status.into_result().is_err() {
        resume_unwind(Box::new("torch could not share the work between its threads"));
    }
}
