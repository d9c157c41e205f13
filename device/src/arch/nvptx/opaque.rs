//! An optimisation barrier for a single value.

use core::arch::asm;

/// Returns `value` unchanged, but hides that fact from the optimiser.
///
/// This stops the compiler from hoisting computations that depend on the result out of a loop. Hoisted values
/// would stay in registers that the loop needs. The function emits a PTX `mov`, which the assembler removes.
#[inline(always)]
pub fn opaque(value: u32) -> u32 {
    let result: u32;
    // The `asm!` must not be `pure`, or the compiler could hoist it out of a loop, together with everything
    // that is derived from the value.
    // SAFETY: the instruction only copies one register to another.
    unsafe {
        asm!("mov.b32 {}, {};", out(reg32) result, in(reg32) value, options(nomem, nostack, preserves_flags))
    }
    result
}
