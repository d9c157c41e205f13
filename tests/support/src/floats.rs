//! Floating-point results in which a NaN is an expected value.

use std::ops::{Deref, DerefMut};

/// A list of floats that compares like a `Vec`, except that all NaNs are equal to each other.
#[derive(Clone, Debug)]
pub struct Floats(pub Vec<f32>);

impl PartialEq for Floats {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |(one, other): (&f32, &f32)| one == other || (one.is_nan() && other.is_nan());
        self.len() == other.len() && self.iter().zip(other.iter()).all(is_same)
    }
}

impl Deref for Floats {
    type Target = Vec<f32>;

    fn deref(&self) -> &Vec<f32> {
        &self.0
    }
}

impl DerefMut for Floats {
    fn deref_mut(&mut self) -> &mut Vec<f32> {
        &mut self.0
    }
}
