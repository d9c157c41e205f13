//! A kernel's parameter.

/// The parameter of this kernel.
#[derive(Clone, Copy, Debug)]
pub struct Parameter<T>(pub T);

impl<T: Copy> Parameter<T> {
    /// Reads it. Any thread.
    pub fn get(self) -> T {
        self.0
    }
}
