//! A place for another kernel, which the loader [puts in](cluster_topk_abi::by_row).

/// Runs the kernel of this name with the same parameters; as block `$block` of its launch, if that is given. The threads that it needs come here
/// together, and all others have exited.
macro_rules! kernel {
    ($name:literal $(, $block:expr)?) => {
        // SAFETY: a comment, or a kernel whose promises the launch keeps.
        unsafe { core::arch::asm!(concat!("// kernel ", $name, $(kernel!(@operand $block))?), $(in(reg32) $block,)? options(nostack, preserves_flags)) }
    };
    (@operand $block:expr) => { " {}" };
}
pub(crate) use kernel;
