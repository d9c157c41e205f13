//! Arithmetic on `f32` that Rust has no operator for, as far as code that is compiled for a CPU uses it.

/// `a × b + c`, rounded once: PTX `fma.rn.f32`. Any thread.
pub fn multiply_add(a: f32, b: f32, c: f32) -> f32 {
    a.mul_add(b, c)
}
