//! Marks for the stage clock (`gpu-bench --stage-clock`), which replaces them by instructions that read the
//! cycle counter.

/// Marks where a stage begins, by a comment in the PTX. The stage lasts until the thread comes to another
/// mark, or exits. Any thread.
macro_rules! begin_stage {
    ($name:literal) => {
        // SAFETY: a comment.
        unsafe { core::arch::asm!(concat!("// stage: ", $name), options(nomem, nostack, preserves_flags)) }
    };
}
pub(crate) use begin_stage;
