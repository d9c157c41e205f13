//! Sets of facts about a thread's predicate registers, such as `P4` (P4 is true) and `!UP0` (UP0 is false).

/// A set of facts, with one bit for each. The upper 32 bits are the negations of the lower 32.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Predicates(u64);

impl Predicates {
    pub(super) const NONE: Self = Self(0);
    pub(super) const ALL: Self = Self(u64::MAX);

    /// Returns the fact that an operand or a guard states, or `None` if it is not a predicate.
    pub(super) fn parse(operand: &[u8]) -> Option<Self> {
        match operand {
            [b'!', rest @ ..] => Self::parse(rest).map(Self::negated),
            [b'P', digit @ b'0'..=b'9'] => Some(Self(1 << (digit - b'0'))),
            [b'U', b'P', digit @ b'0'..=b'9'] => Some(Self(1 << (16 + digit - b'0'))),
            _ => None,
        }
    }

    pub(super) fn negated(self) -> Self {
        Self(self.0.rotate_left(32))
    }

    pub(super) fn with(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    pub(super) fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub(super) fn intersection(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    pub(super) fn contains(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }
}
