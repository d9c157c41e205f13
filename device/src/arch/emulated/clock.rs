//! The emulated cycle counter, and the stage markers for profiling.

/// Returns the emulated cycle counter, which wraps around (PTX `%clock`).
pub(crate) fn cycles() -> u32 {
    // The argument is the number of cycles that pass between two readings.
    cluster_topk_emulate::device::clock(1)
}

/// Marks the beginning of a profiling stage on a GPU. In the emulator, it does nothing.
macro_rules! begin_stage {
    ($name:literal) => {};
}
pub(crate) use begin_stage;
