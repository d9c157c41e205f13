//! The counterpart of the GPU's cycle counter and of its marks for the stage clock. There is no PTX to mark here.

/// A counter that wraps around: PTX `%clock`. Any thread.
pub(crate) fn cycles() -> u32 {
    cluster_topk_emulate::device::clock(1)
}

/// Does nothing. Any thread.
macro_rules! begin_stage {
    ($name:literal) => {};
}
pub(crate) use begin_stage;
