//! The cycle counter, and the stage markers for profiling. `gpu-bench --stage-clock` replaces each marker
//! with instructions that read the counter.

/// Returns this SM's cycle counter, which wraps around (PTX `%clock`).
#[inline(always)]
pub(crate) fn cycles() -> u32 {
    let now;
    // SAFETY: reads a special register that every thread has.
    unsafe {
        core::arch::asm!("mov.u32 {}, %clock;", out(reg32) now, options(nomem, nostack, preserves_flags))
    }
    now
}

/// Marks the beginning of a profiling stage with a comment in the PTX. The stage lasts until the thread
/// reaches another marker or exits.
macro_rules! begin_stage {
    ($name:literal) => {
        // SAFETY: the `asm!` contains only a comment.
        unsafe { core::arch::asm!(concat!("// stage: ", $name), options(nomem, nostack, preserves_flags)) }
    };
}
pub(crate) use begin_stage;
