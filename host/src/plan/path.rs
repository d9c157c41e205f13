//! The part of a plan that says whether a call takes the fast path, or which argument prevents that.

use core::fmt;

/// Whether a GPU call takes the fast path.
///
/// The *fast path* is the code that is specialised for the most common calls of inference servers. It
/// consists of the fast path of the serving kernel, and the prefill kernel for batches of thousands of rows.
/// If strided segments are first copied to contiguous rows, this value describes the selection from that
/// copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KernelPath {
    /// The call takes the fast path of the serving kernel. A row that contains a NaN may still fall back to
    /// the general path.
    #[non_exhaustive]
    Serving {
        /// The argument that prevents the use of the prefill kernel, if that kernel would suit the call's
        /// shape.
        no_prefill: Option<Obstacle>,
    },
    /// The call uses the prefill kernel.
    Prefill,
    /// An argument prevents the use of the fast path.
    RuledOut(Obstacle),
    /// The call qualifies for the fast path, but the planner expects another kernel to be faster for this
    /// shape, or a tuning table selects another kernel. A call whose kernel reads strided segments in place
    /// always reports this value, whether or not it qualifies.
    Other,
    /// The operation runs its own kernel instead of a selection kernel. Examples are routing, and sampling
    /// from a whole vocabulary.
    OfJob,
}

/// An argument or an engine setting that prevents a call from taking the fast path, or from using the prefill
/// kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Obstacle {
    /// The argument or setting, in words that suit both the Rust and the Python API.
    pub argument: &'static str,
    /// What the fast path or the prefill kernel requires instead.
    pub needed: &'static str,
}

impl KernelPath {
    /// Returns whether the call takes the fast path.
    #[must_use]
    pub const fn is_fast(self) -> bool {
        matches!(self, Self::Serving { .. } | Self::Prefill)
    }
}

#[cfg(feature = "gpu")]
impl Obstacle {
    /// Returns the obstacle for the first condition that is not met, or `None` if all are met. Each condition
    /// is a tuple `(is_met, argument, needed)`.
    pub(crate) fn first_unmet<const N: usize>(
        conditions: [(bool, &'static str, &'static str); N],
    ) -> Option<Self> {
        conditions
            .into_iter()
            .find(|&(is_met, ..)| !is_met)
            .map(|(_, argument, needed)| Self { argument, needed })
    }
}

impl fmt::Display for KernelPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Serving { no_prefill: None } => f.write_str("fast: the serving kernel"),
            Self::Serving { no_prefill: Some(Obstacle { argument, needed }) } => write!(
                f,
                "fast: the serving kernel, but not the prefill kernel, because of {argument}: that needs {needed}"
            ),
            Self::Prefill => f.write_str("fast: the prefill kernel"),
            Self::RuledOut(Obstacle { argument, needed }) => {
                write!(f, "not the fast path, because of {argument}: that needs {needed}")
            }
            Self::Other => f.write_str("another kernel is expected or tuned to be faster for this shape"),
            Self::OfJob => f.write_str("the job's own kernel"),
        }
    }
}
