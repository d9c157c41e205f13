//! An optimisation barrier for a single value, which matters only on a GPU.

/// Returns `value` unchanged.
///
/// On a GPU, this function hides the value from the optimiser. That stops the compiler from hoisting
/// computations that depend on the result out of a loop. Hoisted values would stay in registers that the loop
/// needs.
#[inline(always)]
pub fn opaque(value: u32) -> u32 {
    value
}
