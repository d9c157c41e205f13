//! Arithmetic on integers that Rust has no operator for, as far as code that is compiled for a CPU uses it.

/// The high 32 bits of `a × b`: PTX `mul.hi.u32`. Any thread.
pub fn multiply_high(a: u32, b: u32) -> u32 {
    ((u64::from(a) * u64::from(b)) >> 32) as u32
}
