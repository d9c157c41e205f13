//! The launches that the planner and the tuner choose between.

mod family;

pub use family::{CLUSTER_WIDTHS, Family, FamilyDescription, PrefillBlockSize, ServingBlockSize};

use crate::selector::Backend;
use core::fmt::{self, Write};

/// A way to launch a family. It is printed as its name, such as `serving-cluster-t512-w4`. Saved tables hold
/// these names, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Variant {
    /// The family.
    pub family: Family,
    /// The blocks of a cluster; 1 without clusters.
    pub width: u32,
    /// How it differs from the usual launch of that width.
    pub style: LaunchStyle,
    /// Whether the call has options, and [launches around](super::AuxiliaryLaunches) a plain kernel serve them. Its
    /// name then ends in `-around`.
    pub uses_auxiliary_launches: bool,
}

/// Which of a family's launches of one width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LaunchStyle {
    /// The one that every family has.
    Default,
    /// Cluster radix with half of a multiprocessor's shared memory, so that two blocks share one.
    HalfSharedMemory,
    /// The serving kernel loads no key before it knows the length of the row. Its estimate is that of the
    /// usual style, so only a tuner chooses it.
    LateLoads,
    /// One wave of the serving kernel's blocks divides the rows by their lengths. It needs a workspace.
    Divided,
    /// The grid's blocks partition each segment at once, without trying a filter.
    Partition,
}

/// How many variants there are for a call without options.
const PLAIN_VARIANT_COUNT: usize = 44;

/// Those, and then the same with their options in other launches.
const ALL: [Variant; 2 * PLAIN_VARIANT_COUNT] = {
    let unset = Variant {
        family: Family::Network,
        width: 0,
        style: LaunchStyle::Default,
        uses_auxiliary_launches: false,
    };
    let (mut all, mut count, mut families) = ([unset; 2 * PLAIN_VARIANT_COUNT], 0, Family::ALL);
    while let &[family, ref further @ ..] = families {
        let (widths, styles) = (family.widths(), family.styles());
        let mut nth = 0;
        while nth < widths.len() * styles.len() {
            all[count] = Variant {
                family,
                width: widths[nth / styles.len()],
                style: styles[nth % styles.len()],
                ..unset
            };
            all[PLAIN_VARIANT_COUNT + count] = Variant { uses_auxiliary_launches: true, ..all[count] };
            (count, nth) = (count + 1, nth + 1);
        }
        families = further;
    }
    assert!(count == PLAIN_VARIANT_COUNT, "`PLAIN` must be the number of variants");
    all
};

impl Variant {
    /// All that have a name. The usual style of a width comes before its others, and those with their options
    /// in other launches come last.
    pub(super) const ALL: &[Self] = &ALL;

    /// All that have a name.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied()
    }

    /// The one that is printed as `name`.
    pub fn from_name(name: &str) -> Option<Self> {
        /// What is left of a name, if it begins with all that has been written.
        struct PrefixMatcher<'a>(&'a str);
        impl Write for PrefixMatcher<'_> {
            fn write_str(&mut self, part: &str) -> fmt::Result {
                self.0 = self.0.strip_prefix(part).ok_or(fmt::Error)?;
                Ok(())
            }
        }
        Self::all().find(|variant| {
            let mut rest = PrefixMatcher(name);
            write!(rest, "{variant}").is_ok() && rest.0.is_empty()
        })
    }

    /// Those of a family whose kernel serves all options.
    pub fn for_family(family: Family) -> impl Iterator<Item = Self> {
        Self::all().take(PLAIN_VARIANT_COUNT).filter(move |variant| variant.family == family)
    }

    /// Whether this family chooses among it if it is forced. A test that forces one gets an undivided launch
    /// in the mode that it has set, whatever the rows.
    pub(super) fn is_eligible_when_forcing(self, family: Family) -> bool {
        self.family == family && !matches!(self.style, LaunchStyle::Divided | LaunchStyle::LateLoads)
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.family.description().name)?;
        if self.family.backend() == Backend::Cluster {
            write!(f, "-w{}", self.width)?;
        }
        let style = match self.style {
            LaunchStyle::Default => "",
            LaunchStyle::HalfSharedMemory => "-half",
            LaunchStyle::LateLoads => "-late",
            LaunchStyle::Divided => "-divided",
            LaunchStyle::Partition => "-partition",
        };
        f.write_str(style)?;
        if self.uses_auxiliary_launches {
            f.write_str("-around")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    extern crate std;
    use super::*;
    use std::string::ToString;

    #[test]
    fn only_a_whole_name_finds_a_variant() {
        assert!(Variant::all().all(|variant| Variant::from_name(&variant.to_string()) == Some(variant)));
        for name in
            ["", "cluster-radix", "cluster-radix-w", "warp-", "warp-around-around", "serving-t256-divided"]
        {
            assert_eq!(Variant::from_name(name), None, "{name}");
        }
    }
}
