//! The engine of a call on a GPU, on torch's current stream, and the calls for which torch is faster.

use super::interface::{Failed, Interface};
use super::selection::Declined;
use crate::engine::gpu_on;
use crate::limits::Limits;
use cluster_topk::{Error, Gpu};
use std::ptr;
use std::sync::atomic::{AtomicU64, Ordering};

/// A bit for each GPU that the library has refused; torch counts at most 128. To ask again could compile a
/// kernel in every call.
static MIN_P_REJECTED_BUCKET: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

fn refusal_of(index: i32) -> (&'static AtomicU64, u64) {
    (&MIN_P_REJECTED_BUCKET[index as usize / 64], 1 << (index % 64))
}

/// Leaves all later calls on that GPU to torch, if the error is one of the GPU or its driver and not of the
/// call. Returns whether it is.
pub(super) fn refuse_for(index: i32, error: &Error) -> bool {
    let is_for_good = matches!(
        error,
        Error::DeviceCodeMissing { .. }
            | Error::NoDriver
            | Error::NoDevice { .. }
            | Error::UnsupportedArchitecture { .. }
            | Error::DriverTooOld { .. }
            | Error::Jit { .. }
            | Error::FaultyCompiler { .. }
    );
    if is_for_good {
        let (word, bit) = refusal_of(index);
        word.fetch_or(bit, Ordering::Relaxed);
    }
    is_for_good
}

/// The engine on the current stream of GPU `index`.
pub(super) fn gpu(torch: &Interface, index: i32, work: Work) -> Result<Gpu, Declined> {
    let (word, bit) = refusal_of(index);
    if word.load(Ordering::Relaxed) & bit != 0 {
        return Err(Declined::Gpu);
    }
    if work.sorts_much_unasked() {
        return Err(Declined::Slower);
    }
    let current_stream = torch.current_stream.ok_or(Failed)?;
    let mut stream = ptr::null_mut();
    // SAFETY: the place is there to be written.
    unsafe { current_stream(index, &raw mut stream) }.checked()?;
    let limits = Limits::current().map_err(Error::from)?;
    // SAFETY: torch has just named it.
    Ok(Gpu::clone(&*unsafe { gpu_on(index as usize, stream.expose_provenance(), limits) }?))
}

const MOST_ITEMS_ON_THE_FAST_PATH: usize = 4096;

/// The `k` best of so many `rows` of a `length`.
#[derive(Clone, Copy)]
pub(super) struct Work {
    pub(super) rows: usize,
    pub(super) length: usize,
    pub(super) k: usize,
    /// Whether the caller has asked for an order.
    pub(super) is_sorted: bool,
}

impl Work {
    /// Whether it has many rows of one key. On the CPU torch is faster for these, and has no tie to resolve.
    pub(super) const fn is_only_a_copy(self) -> bool {
        const FEWEST_ROWS_TO_HAND_BACK: usize = 128;
        self.length == 1 && self.rows >= FEWEST_ROWS_TO_HAND_BACK
    }

    /// Whether the sort that makes our order repeat would cost more than our selection saves. torch needs
    /// none: it places its items by prefix sums. The bounds are estimates.
    const fn sorts_much_unasked(self) -> bool {
        const MOST_KEYS_FOR_AN_ITEM: usize = 4;
        !self.is_sorted
            && self.k > MOST_ITEMS_ON_THE_FAST_PATH
            && self.length / MOST_KEYS_FOR_AN_ITEM <= self.k
    }
}
