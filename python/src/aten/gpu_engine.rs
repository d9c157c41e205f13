//! Finds the GPU engine for torch's current stream, and identifies the calls for which torch's kernel is
//! faster.

use super::selection::FallbackReason;
use super::stable_abi::{TorchApi, TorchError};
use crate::engine::get_or_create_gpu;
use crate::limits::LaunchLimits;
use cluster_topk::{Error, Gpu};
use std::ptr;
use std::sync::atomic::{AtomicU64, Ordering};

/// A bitmap of the GPUs that the library cannot use; torch supports at most 128. The failures are remembered
/// because trying again could compile a kernel in every call.
static DISABLED_GPUS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Returns the word of [`DISABLED_GPUS`] for the GPU `index`, and the mask of its bit in that word.
fn disabled_word_and_bit(index: i32) -> (&'static AtomicU64, u64) {
    (&DISABLED_GPUS[index as usize / 64], 1 << (index % 64))
}

/// If `error` shows that the GPU or its driver is unusable, makes all later calls on that GPU fall back to
/// torch, and returns true.
pub(super) fn disable_gpu_if_unusable(index: i32, error: &Error) -> bool {
    let is_unusable = matches!(
        error,
        Error::DeviceCodeMissing { .. }
            | Error::NoDriver
            | Error::NoDevice { .. }
            | Error::UnsupportedArchitecture { .. }
            | Error::DriverTooOld { .. }
            | Error::Jit { .. }
            | Error::FaultyCompiler { .. }
    );
    if is_unusable {
        let (word, bit) = disabled_word_and_bit(index);
        word.fetch_or(bit, Ordering::Relaxed);
    }
    is_unusable
}

/// Returns the engine for torch's current stream on the GPU `index`, unless the call should fall back to
/// torch.
pub(super) fn current_stream_engine(
    torch: &TorchApi,
    index: i32,
    workload: AtenWorkload,
) -> Result<Gpu, FallbackReason> {
    let (word, bit) = disabled_word_and_bit(index);
    if word.load(Ordering::Relaxed) & bit != 0 {
        return Err(FallbackReason::GpuDisabled);
    }
    if workload.needs_costly_extra_sort() {
        return Err(FallbackReason::TorchIsFaster);
    }
    let current_stream = torch.current_stream.ok_or(TorchError)?;
    let mut stream = ptr::null_mut();
    // SAFETY: `stream` is a valid output location.
    unsafe { current_stream(index, &raw mut stream) }.into_result()?;
    let limits = LaunchLimits::current().map_err(Error::from)?;
    // SAFETY: `stream` is torch's current stream on this device.
    Ok(Gpu::clone(&*unsafe { get_or_create_gpu(index as usize, stream.expose_provenance(), limits) }?))
}

/// The largest `k` that the serving kernel's fast path supports.
const MAX_FAST_PATH_K: usize = 4096;

/// The size of a call, which determines whether torch's kernel would be faster.
#[derive(Clone, Copy)]
pub(super) struct AtenWorkload {
    pub(super) rows: usize,
    pub(super) length: usize,
    pub(super) k: usize,
    /// Whether the caller has passed `sorted=True`.
    pub(super) is_sorted: bool,
}

impl AtenWorkload {
    /// Returns whether the call has many rows of a single key. torch is faster for those on the CPU, and its
    /// result is the same as the library's, because such a row has no ties.
    pub(super) const fn is_trivial_copy(self) -> bool {
        const MIN_ROWS_TO_FALL_BACK: usize = 128;
        self.length == 1 && self.rows >= MIN_ROWS_TO_FALL_BACK
    }

    /// Returns whether an unsorted call on a GPU would lose more time by sorting than the library's selection
    /// saves. The library must sort to make the order reproducible, whereas torch gets a fixed order from
    /// prefix sums. The thresholds are estimates.
    const fn needs_costly_extra_sort(self) -> bool {
        // The sort counts as costly if the call selects at least about a quarter of each row.
        const MAX_KEYS_PER_ITEM: usize = 4;
        !self.is_sorted && self.k > MAX_FAST_PATH_K && self.length / MAX_KEYS_PER_ITEM <= self.k
    }
}
