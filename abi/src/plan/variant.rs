//! The launches that the planner and the tuner choose between.

use super::Family;
use crate::selector::Backend;
use core::fmt;

/// A way to launch a family. It is printed as its name, such as `serving-cluster-t512-w4`. Saved tables hold
/// these names, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Variant {
    /// The family.
    pub family: Family,
    /// The blocks of a cluster; 1 without clusters.
    pub width: u32,
    /// How it differs from the usual launch of that width.
    pub form: Form,
    /// Whether the call has options that the kernel leaves to [further launches](super::Around).
    pub is_around: bool,
}

/// Which of a family's launches of one width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Form {
    /// The one that every family has.
    Usual,
    /// Cluster radix with half of a multiprocessor's shared memory, so that two blocks share one.
    Half,
    /// The serving kernel loads no key before it knows the length of the row.
    Late,
    /// The serving kernel streams rows that it could hold.
    Streamed,
    /// One wave of the serving kernel's blocks divides the rows by their lengths. It needs a workspace.
    Divided,
}

impl Variant {
    /// Those of a family whose kernel serves all options. The usual form of a width comes before its others.
    pub fn of(family: Family) -> impl Iterator<Item = Self> {
        let (widths, forms, _) = family.row();
        widths.iter().flat_map(move |&width| {
            [Form::Usual].iter().chain(forms).map(move |&form| Self { family, width, form, is_around: false })
        })
    }

    /// All that have a name.
    pub fn all() -> impl Iterator<Item = Self> {
        let served = || Family::ALL.iter().copied().flat_map(Self::of);
        served().chain(served().map(|variant| Self { is_around: true, ..variant }))
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.family.words().name)?;
        if self.family.words().backend == Backend::Cluster {
            write!(f, "-w{}", self.width)?;
        }
        let form = match self.form {
            Form::Usual => "",
            Form::Half => "-half",
            Form::Late => "-late",
            Form::Streamed => "-streamed",
            Form::Divided => "-divided",
        };
        write!(f, "{form}{}", if self.is_around { "-around" } else { "" })
    }
}
