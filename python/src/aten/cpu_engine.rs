//! The engine of a call on the CPU, which works on torch's own threads. So it follows their number and their
//! binding to cores, and starts none.

use super::stable_abi::{TorchApi, TorchError};
use cluster_topk::env::Cpu;
use std::any::Any;
use std::ffi::c_void;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Mutex, PoisonError};

/// torch shares no work on so many keys or fewer between threads.
pub(super) const MAX_SINGLE_THREAD_KEYS: usize = 1 << 15;

/// Whether torch's kernel would share so many `rows` of a `length` between its threads. Only then may we.
///
/// Once OpenMP has started its threads, the child of a fork waits for them for ever in any shared loop. So a
/// program may rely on the other calls to share nothing, before a fork and after it.
pub(super) const fn is_parallel_in_torch(rows: usize, length: usize) -> bool {
    rows > 1 && rows.saturating_mul(length) > MAX_SINGLE_THREAD_KEYS
}

/// The engine for so many `rows` of a `length`.
pub(super) fn engine_on_torch_threads(
    torch: &TorchApi,
    rows: usize,
    length: usize,
) -> Result<Cpu, TorchError> {
    let mut threads = 1;
    if is_parallel_in_torch(rows, length) {
        // SAFETY: the place is there to be written.
        unsafe { (torch.functions.get_num_threads)(&raw mut threads) }.into_result()?;
    }
    Ok(Cpu::with_lent_threads(threads as usize, |count, work| {
        let torch = TorchApi::get().expect("a call has made this engine");
        parallel_for(torch, count, 1, &|part| part.for_each(|_| work()));
    }))
}

struct ParallelForContext<'w> {
    work: &'w (dyn Fn(Range<usize>) + Sync),
    /// It must not unwind through OpenMP.
    panic: Mutex<Option<Box<dyn Any + Send>>>,
}

/// Calls `work` with parts of `0..count`, on several threads if there are more than a `grain`. A panic of
/// `work` reaches the caller, who hands the call back; so does a failure of torch.
pub(super) fn parallel_for(
    torch: &TorchApi,
    count: usize,
    grain: usize,
    work: &(dyn Fn(Range<usize>) + Sync),
) {
    /// # Safety
    ///
    /// `context` is the address of a live [`ParallelForContext`].
    unsafe extern "C" fn run_range(begin: i64, end: i64, context: *mut c_void) {
        // SAFETY: the caller's promise. Threads may share a loop.
        let ParallelForContext { work, panic } = unsafe { &*context.cast::<ParallelForContext<'_>>() };
        if let Err(payload) = catch_unwind(AssertUnwindSafe(|| work(begin as usize..end as usize))) {
            *panic.lock().unwrap_or_else(PoisonError::into_inner) = Some(payload);
        }
    }
    let shared = ParallelForContext { work, panic: Mutex::new(None) };
    let context = (&raw const shared).cast_mut().cast();
    // SAFETY: the loop outlives the call, which returns when all parts are done.
    let status = unsafe { (torch.functions.parallel_for)(0, count as i64, grain as i64, run_range, context) };
    if let Some(payload) = shared.panic.into_inner().unwrap_or_else(PoisonError::into_inner) {
        resume_unwind(payload);
    }
    if status.into_result().is_err() {
        resume_unwind(Box::new("torch could not share the work between its threads"));
    }
}
