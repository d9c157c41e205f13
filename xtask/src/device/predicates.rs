//! Sets of statements about a thread's predicate registers, such as `P4` and `!UP0`.

/// One bit for each statement. The upper half has the negations of the lower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Predicates(u64);

impl Predicates {
    pub(super) const NONE: Self = Self(0);
    pub(super) const ALL: Self = Self(u64::MAX);

    /// The statement that an operand or a guard makes, if it is a predicate.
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

    pub(super) fn common(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    pub(super) fn contains(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }
}
