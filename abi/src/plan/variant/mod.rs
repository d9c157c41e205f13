//! The launches that the planner and the tuner choose between.

mod family;

pub use family::{BlockSize, CLUSTER_WIDTHS, Family, FamilyWords, PrefillSize};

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
    /// Whether the call has options, and [launches around](super::Around) a plain kernel serve them. Its
    /// name then ends in `-around`.
    pub options_in_other_launches: bool,
}

/// Which of a family's launches of one width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Form {
    /// The one that every family has.
    Usual,
    /// Cluster radix with half of a multiprocessor's shared memory, so that two blocks share one.
    Half,
    /// The serving kernel loads no key before it knows the length of the row. Its estimate is that of the
    /// usual form, so only a tuner chooses it.
    Late,
    /// One wave of the serving kernel's blocks divides the rows by their lengths. It needs a workspace.
    Divided,
    /// The grid's blocks partition each segment at once, without trying a filter.
    Partition,
}

impl Variant {
    /// Those of a family whose kernel serves all options. The usual form of a width comes before its others.
    pub fn of(family: Family) -> impl Iterator<Item = Self> {
        family.widths().iter().flat_map(move |&width| Self::of_width(family, width))
    }

    /// Those that a forced family chooses among. A test that forces one gets an undivided launch in the mode
    /// that it has set, whatever the rows.
    pub(super) fn of_forced(family: Family) -> impl Iterator<Item = Self> {
        Self::of(family).filter(|variant| !matches!(variant.form, Form::Divided | Form::Late))
    }

    fn of_width(family: Family, width: u32) -> impl Iterator<Item = Self> {
        let forms: &[Form] = match family {
            Family::ClusterRadix => &[Form::Usual, Form::Half],
            Family::SampledCooperative => &[Form::Usual, Form::Partition],
            Family::Serving(BlockSize::T512) => &[Form::Usual, Form::Late, Form::Divided],
            Family::Serving(BlockSize::T1024) => &[Form::Usual, Form::Divided],
            _ => &[Form::Usual],
        };
        forms.iter().map(move |&form| Self { family, width, form, options_in_other_launches: false })
    }

    /// All that have a name.
    pub fn all() -> impl Iterator<Item = Self> {
        let with_options_in_kernel = Family::ALL.iter().copied().flat_map(Self::of);
        let with_other_launches =
            Family::ALL.iter().copied().flat_map(Self::of).map(Self::with_other_launches);
        with_options_in_kernel.chain(with_other_launches)
    }

    const fn with_other_launches(self) -> Self {
        Self { options_in_other_launches: true, ..self }
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.family.words().name)?;
        if self.family.backend() == Backend::Cluster {
            write!(f, "-w{}", self.width)?;
        }
        let form = match self.form {
            Form::Usual => "",
            Form::Half => "-half",
            Form::Late => "-late",
            Form::Divided => "-divided",
            Form::Partition => "-partition",
        };
        f.write_str(form)?;
        if self.options_in_other_launches {
            f.write_str("-around")?;
        }
        Ok(())
    }
}
