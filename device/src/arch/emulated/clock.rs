//! The counterpart of the GPU's marks for the stage clock. There is no PTX to mark here.

/// Does nothing. Any thread.
macro_rules! begin_stage {
    ($name:literal) => {};
}
pub(crate) use begin_stage;
