//! The cycle counter, and marks for the stage clock (`gpu-bench --stage-clock`), which replaces them by
//! instructions that read it.

/// The cycle counter of this SM, which wraps around: PTX `%clock`. Any thread.
#[inline(always)]
pub(crate) fn cycles() -> u32 {
    let now;
    // SAFETY: reads a special register that every thread has.
    unsafe {
        core::arch::asm!("mov.u32 {}, %clock;", out(reg32) now, options(nomem, nostack, preserves_flags))
    }
    now
}

/// Marks where a stage begins, by a comment in the PTX. The stage lasts until the thread comes to another
/// mark, or exits. Any thread.
macro_rules! begin_stage {
    ($name:literal) => {
        // SAFETY: a comment.
        unsafe { core::arch::asm!(concat!("// stage: ", $name), options(nomem, nostack, preserves_flags)) }
    };
}
pub(crate) use begin_stage;
