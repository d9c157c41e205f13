//! An identity function that the optimiser cannot see through. What is computed from its result is computed
//! where it is used, and not ahead of a loop, where it would take up registers that the loop needs.

use core::arch::asm;

/// The same value: PTX `mov`, which the assembler then leaves out. Any thread.
#[inline(always)]
pub fn opaque(value: u32) -> u32 {
    let same: u32;
    // Not `pure`: the compiler might then move it out of a loop, with all that follows from the value.
    // SAFETY: a move between registers.
    unsafe {
        asm!("mov.b32 {}, {};", out(reg32) same, in(reg32) value, options(nomem, nostack, preserves_flags))
    }
    same
}
