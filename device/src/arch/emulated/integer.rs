//! Integer instructions for which Rust has no operator. Only those that the emulated kernels use are
//! provided.

/// Returns the high 32 bits of `a × b` (PTX `mul.hi.u32`). On a GPU, the equivalent Rust expression compiles
/// to more instructions.
pub fn multiply_high(a: u32, b: u32) -> u32 {
    ((u64::from(a) * u64::from(b)) >> 32) as u32
}
