//! [`Variant`]: the launches that the planner and the tuner choose between.

mod family;

pub use family::{CLUSTER_WIDTHS, Family, FamilyDescription, PrefillBlockSize, ServingBlockSize};

use crate::selector::Backend;
use core::fmt::{self, Write};

/// One way to launch a [`Family`]. `Display` prints its name, such as `serving-cluster-t512-w4`. Saved tuning
/// tables contain these names, so the names must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Variant {
    /// The kernel family.
    pub family: Family,
    /// The number of blocks per cluster, or 1 without clusters.
    pub width: u32,
    /// How the launch differs from the family's default launch at this width.
    pub style: LaunchStyle,
    /// Whether [auxiliary launches](super::AuxiliaryLaunches) apply the call's options, rather than the
    /// selection kernel. The name of such a variant ends in `-around`.
    pub uses_auxiliary_launches: bool,
}

/// Distinguishes the launches of a family that have the same cluster width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LaunchStyle {
    /// The family's ordinary launch. Every family has this style.
    Default,
    /// Each cluster radix block uses at most half of an SM's shared memory, so that two blocks fit on an SM.
    HalfSharedMemory,
    /// The serving kernel loads no key before it knows the length of the row. The cost model cannot tell this
    /// style from the default, so only the tuner, which times both, chooses it.
    LateLoads,
    /// The serving kernel runs one wave of blocks, which divide the rows among themselves by length. It needs
    /// a workspace.
    Divided,
    /// The grid kernel partitions each segment immediately, without first trying to filter it by a bound.
    Partition,
}

/// The number of variants without auxiliary launches.
const PLAIN_VARIANT_COUNT: usize = 44;

/// All variants without auxiliary launches, followed by the same variants with auxiliary launches.
const ALL: [Variant; 2 * PLAIN_VARIANT_COUNT] = {
    let placeholder = Variant {
        family: Family::Network,
        width: 0,
        style: LaunchStyle::Default,
        uses_auxiliary_launches: false,
    };
    let (mut all, mut count, mut families) = ([placeholder; 2 * PLAIN_VARIANT_COUNT], 0, Family::ALL);
    while let &[family, ref remaining @ ..] = families {
        let (widths, styles) = (family.widths(), family.styles());
        let mut i = 0;
        while i < widths.len() * styles.len() {
            all[count] = Variant {
                family,
                width: widths[i / styles.len()],
                style: styles[i % styles.len()],
                ..placeholder
            };
            all[PLAIN_VARIANT_COUNT + count] = Variant { uses_auxiliary_launches: true, ..all[count] };
            (count, i) = (count + 1, i + 1);
        }
        families = remaining;
    }
    assert!(
        count == PLAIN_VARIANT_COUNT,
        "`PLAIN_VARIANT_COUNT` must match the widths and styles of the families"
    );
    all
};

impl Variant {
    /// All variants. The default style of each width comes before its other styles, and the variants with
    /// auxiliary launches come last.
    pub(super) const ALL: &[Self] = &ALL;

    /// Returns an iterator over all variants.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied()
    }

    /// Returns the variant that is printed as `name`.
    pub fn from_name(name: &str) -> Option<Self> {
        /// Compares formatted text with a name without allocating. It holds the part of the name that has not
        /// been matched yet, and a write fails at the first mismatch.
        struct PrefixMatcher<'a>(&'a str);
        impl Write for PrefixMatcher<'_> {
            fn write_str(&mut self, part: &str) -> fmt::Result {
                self.0 = self.0.strip_prefix(part).ok_or(fmt::Error)?;
                Ok(())
            }
        }
        Self::all().find(|variant| {
            let mut unmatched = PrefixMatcher(name);
            write!(unmatched, "{variant}").is_ok() && unmatched.0.is_empty()
        })
    }

    /// Returns the variants of `family` that have no auxiliary launches.
    pub fn for_family(family: Family) -> impl Iterator<Item = Self> {
        Self::all().take(PLAIN_VARIANT_COUNT).filter(move |variant| variant.family == family)
    }

    /// Returns whether this variant may be chosen when a test forces `family`. Two styles are excluded.
    /// [`LaunchStyle::Divided`] is excluded because the test expects a block or a cluster per row.
    /// [`LaunchStyle::LateLoads`] would override the [`ServingMode`](super::ServingMode) that the test has
    /// set.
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
    fn from_name_accepts_only_exact_names() {
        assert!(Variant::all().all(|variant| Variant::from_name(&variant.to_string()) == Some(variant)));
        for name in
            ["", "cluster-radix", "cluster-radix-w", "warp-", "warp-around-around", "serving-t256-divided"]
        {
            assert_eq!(Variant::from_name(name), None, "{name}");
        }
    }
}
