//! The engine of a call on a GPU, on torch's current stream, and the calls for which torch is faster.

use super::selection::FallbackReason;
use super::stable_abi::{TorchApi, TorchError};
use crate::engine::get_or_create_gpu;
use crate::limits::LaunchLimits;
use cluster_topk::{Error, Gpu};
use std::ptr;
use std::sync::atomic::{AtomicU64, Ordering};

/// A bit for each GPU that the library has refused; torch counts at most 128. To ask again could compile a
/// kernel in every call.
static DISABLED_GPUS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

fn disabled_word_and_bit(index: i32) -> (&'static AtomicU64, u64) {
    (&DISABLED_GPUS[index as usize / 64], 1 << (index % 64))
}

/// Leaves all later calls on that GPU to torch, if the error is one of the GPU or its driver and not of the
/// call. Returns whether it is.
pub(super) fn disable_gpu_if_unusable(index: i32, error: &Error) -> bool {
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
        let (word, bit) = disabled_word_and_bit(index);
        word.fetch_or(bit, Ordering::Relaxed);
    }
    is_for_good
}

/// The engine on the current stream of GPU `index`.
pub(super) fn current_stream_engine(
    torch: &TorchApi,
    index: i32,
    work: AtenWorkload,
) -> Result<Gpu, FallbackReason> {
    let (word, bit) = disabled_word_and_bit(index);
    if word.load(Ordering::Relaxed) & bit != 0 {
        return Err(FallbackReason::GpuDisabled);
    }
    if work.needs_costly_extra_sort() {
        return Err(FallbackReason::TorchIsFaster);
    }
    let current_stream = torch.current_stream.ok_or(TorchError)?;
    let mut stream = ptr::null_mut();
    // SAFETY: the place is there to be written.
    unsafe { current_stream(index, &raw mut stream) }.into_result()?;
    let limits = LaunchLimits::current().map_err(Error::from)?;
    // SAFETY: torch has just named it.
    Ok(Gpu::clone(&*unsafe { get_or_create_gpu(index as usize, stream.expose_provenance(), limits) }?))
}

const MAX_FAST_PATH_K: usize = 4096;

/// The `k` best of so many `rows` of a `length`.
#[derive(Clone, Copy)]
pub(super) struct AtenWorkload {
    pub(super) rows: usize,
    pub(super) length: usize,
    pub(super) k: usize,
    /// Whether the caller has asked for an order.
    pub(super) is_sorted: bool,
}

impl AtenWorkload {
    /// Whether it has many rows of one key. On the CPU torch is faster for these, and has no tie to resolve.
    pub(super) const fn is_trivial_copy(self) -> bool {
        const MIN_ROWS_TO_FALL_BACK: usize = 128;
        self.length == 1 && self.rows >= MIN_ROWS_TO_FALL_BACK
    }

    /// Whether the sort that makes our order repeat would cost more than our selection saves. torch needs
    /// none: it places its items by prefix sums. The bounds are estimates.
    const fn needs_costly_extra_sort(self) -> bool {
        const MAX_KEYS_PER_ITEM: usize = 4;
        !self.is_sorted && self.k > MAX_FAST_PATH_K && self.length / MAX_KEYS_PER_ITEM <= self.k
    }
}
