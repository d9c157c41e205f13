//! `f32` instructions for which Rust has no operator. Only those that the emulated kernels use are provided.

/// Returns `a × b + c`, rounded once (PTX `fma.rn.f32`).
pub fn multiply_add(a: f32, b: f32, c: f32) -> f32 {
    a.mul_add(b, c)
}
