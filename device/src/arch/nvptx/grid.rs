//! Programmatic dependent launch (sm_90), which lets a kernel start while the previous kernel in its stream
//! is still running.

use core::arch::asm;

/// Waits until the grids that this grid depends on have completed and their writes are visible (PTX
/// `griddepcontrol.wait`; sm_90, PTX ISA 7.8).
///
/// A thread must call this function before it reads what those grids wrote. In an ordinary launch, it returns
/// immediately.
#[inline(always)]
pub fn wait_for_previous() {
    // SAFETY: the instruction only waits, and accesses no memory.
    unsafe { asm!("griddepcontrol.wait;", options(nostack, preserves_flags)) }
}

/// Signals that the grids which depend on this grid may start (PTX `griddepcontrol.launch_dependents`; sm_90,
/// PTX ISA 7.8).
///
/// The dependent grids can start once every block has signalled or exited. Only the first call in each block
/// has an effect.
#[inline(always)]
pub fn launch_dependents() {
    // SAFETY: the instruction is only a hint to the scheduler.
    unsafe { asm!("griddepcontrol.launch_dependents;", options(nostack, preserves_flags)) }
}
