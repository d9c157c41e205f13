//! The instructions that the kernels consist of. A register is a number among all registers of a kernel, and
//! holds up to 64 bits.

use crate::arithmetic::compare;
use cluster_topk_emulate::Scope;
use cluster_topk_emulate::device::Vote;

/// How the bits of an operand are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Unsigned,
    Signed,
    Float,
    Predicate,
}

/// A type of PTX, such as `u32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Type {
    pub(crate) kind: Kind,
    pub(crate) bits: u32,
}

impl Type {
    pub(crate) const PREDICATE: Self = Self { kind: Kind::Predicate, bits: 1 };

    /// The type of this name. `b32` is read like `u32`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        if name == "pred" {
            return Some(Self::PREDICATE);
        }
        let kind = match name.as_bytes().first()? {
            b'u' | b'b' => Kind::Unsigned,
            b's' => Kind::Signed,
            b'f' => Kind::Float,
            _ => return None,
        };
        let bits = name[1..].parse().ok()?;
        matches!(bits, 8 | 16 | 32 | 64).then_some(Self { kind, bits })
    }

    /// The bits of this type, all set.
    pub(crate) const fn mask(self) -> u64 {
        u64::MAX >> (64 - self.bits)
    }

    pub(crate) const fn bytes(self) -> u32 {
        self.bits.div_ceil(8)
    }
}

/// A register that an instruction writes, and its width.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) register: u16,
    pub(crate) bits: u8,
}

/// What an instruction reads, or an address: the sum of a register and a number. It is packed, since every
/// thread reads all instructions anew.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(2))]
pub(crate) struct Source {
    pub(crate) register: u16,
    pub(crate) number: u64,
}

/// Which memory an access is to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Memory {
    Global,
    Shared,
    /// Shared memory of a block of the cluster, by an address that `mapa` has given.
    Cluster,
}

/// Functions of one operand.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unary {
    Not,
    Negate,
    Absolute,
    CountOnes,
    LeadingZeros,
    HighestBit,
    ReverseBits,
    Reciprocal,
}

/// Functions of two operands.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Binary {
    Add,
    Subtract,
    Multiply,
    MultiplyHigh,
    /// The result has twice the width of the operands.
    MultiplyWide,
    Divide,
    Remainder,
    Min,
    Max,
    MaxOrNan,
    And,
    Or,
    Xor,
    ShiftLeft,
    ShiftRight,
}

/// Comparisons. Of floats only those whose name says so are true if an operand is NaN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    EqualOrNan,
    LessOrNan,
    LessOrEqualOrNan,
    GreaterOrNan,
    GreaterOrEqualOrNan,
    NotEqualOrNan,
    NoNan,
    Nan,
}

/// Registers that say who a thread is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Special {
    ThreadIndex,
    BlockIndex,
    Blocks,
    Lane,
    LanesBelow,
    ClusterIndex,
    ClusterRank,
    ClusterWidth,
}

/// Whose value a shuffle reads, by its second operand.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shuffle {
    Lane,
    Below,
    Xor,
}

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Branch(usize),
    /// To one of several places.
    BranchTable(Source, Box<[usize]>),
    Return,
    Move(Target, Source),
    /// Joins the parts, each of so many bits, the low one first.
    Pack(Target, Box<[Source]>, u32),
    /// The reverse. Parts without a target are dropped.
    Unpack(Box<[Option<Target>]>, Source, u32),
    Special(Target, Special),
    /// `%clock`, which here counts the instructions that the thread has executed.
    Clock(Target),
    Select(Target, [Source; 3]),
    Compare(Comparison, Type, Target, [Source; 2]),
    Unary(Unary, Type, Target, Source),
    Binary(Binary, Type, Target, [Source; 2]),
    /// The commonest of those, for integers. The thread then branches once to find what to do, and not three
    /// times.
    Add(Target, [Source; 2]),
    Subtract(Target, [Source; 2]),
    And(Target, [Source; 2]),
    Or(Target, [Source; 2]),
    Xor(Target, [Source; 2]),
    ShiftLeft32(Target, [Source; 2]),
    ShiftRight32(Target, [Source; 2]),
    Min32(Target, [Source; 2]),
    /// The answers if the first `u32` is less, equal and greater.
    Compare32([bool; 3], Target, [Source; 2]),
    MultiplyAdd(Target, [Source; 3]),
    /// The products of the four unsigned bytes of two words, added to the third.
    AddByteProducts(Target, [Source; 3]),
    /// Of floats, rounded once, and cut to the range from 0 to 1 if that is asked for.
    FusedMultiplyAdd(Target, [Source; 3], bool),
    /// The upper half of two 32-bit words, the second above the first, shifted left by the third modulo 32.
    FunnelShiftLeft(Target, [Source; 3]),
    /// Four of the eight bytes of two words, by the hexadecimal digits of the third.
    Permute(Target, [Source; 3]),
    ExtractBits(Type, Target, [Source; 3]),
    /// To the first type from the second.
    Convert(Type, Type, Target, Source),
    LoadParameter(Type, Target, usize),
    /// Neighbouring elements.
    Load(Memory, Type, Box<[Target]>, Source),
    LoadRelaxed(Type, Target, Source),
    Store(Memory, Type, Source, Box<[Source]>),
    /// Adds, and gives what was there if there is a target.
    AtomicAdd(Memory, Scope, Type, Option<Target>, Source, Source),
    /// `mapa`.
    MapShared(Target, [Source; 2]),
    Fence(Scope),
    FenceProxyAsync,
    /// `griddepcontrol.wait`. Launches follow one another here, so there is nothing to wait for.
    WaitForPrevious,
    BlockSync,
    BlockAny(Target, Source),
    BlockAll(Target, Source),
    ClusterArrive,
    ClusterArriveRelaxed,
    ClusterWait,
    WarpSync(Source),
    /// The value, then the mask.
    Vote(Vote, Target, [Source; 2]),
    /// The value, the lane and the mask.
    Shuffle(Shuffle, Target, [Source; 3]),
    BarrierInit(Source, Source),
    BarrierArrive(Source),
    BarrierArriveExpect(Source, Source),
    BarrierTryWait(Target, Source, Source),
    /// To, from, bytes, barrier.
    BulkCopy(Source, Source, Source, Source),
    BulkPrefetch(Source, Source),
    Prefetch(Source),
    /// `cp.async` of 16 bytes: to, from.
    Copy(Source, Source),
    CommitCopies,
    /// For all groups but so many.
    WaitForCopies(Source),
}

impl Operation {
    /// The same, in a form of its own if it has one.
    pub(crate) fn flattened(self) -> Self {
        const U32: Type = Type { kind: Kind::Unsigned, bits: 32 };
        match self {
            Self::Binary(function, of, to, sources) if of.kind != Kind::Float => match (function, of) {
                (Binary::Add, _) => Self::Add(to, sources),
                (Binary::Subtract, _) => Self::Subtract(to, sources),
                (Binary::And, _) => Self::And(to, sources),
                (Binary::Or, _) => Self::Or(to, sources),
                (Binary::Xor, _) => Self::Xor(to, sources),
                (Binary::ShiftLeft, U32) => Self::ShiftLeft32(to, sources),
                (Binary::ShiftRight, U32) => Self::ShiftRight32(to, sources),
                (Binary::Min, U32) => Self::Min32(to, sources),
                _ => self,
            },
            Self::Compare(comparison, U32, to, sources) => {
                Self::Compare32([0, 1, 2].map(|first| compare(comparison, U32, first, 1)), to, sources)
            }
            _ => self,
        }
    }
}

/// An instruction of a kernel.
#[derive(Clone, Debug)]
pub(crate) struct Instruction {
    /// A predicate, and the value for which the instruction is executed.
    pub(crate) guard: (u16, bool),
    pub(crate) operation: Operation,
    /// Its line in the text, from 1 on.
    pub(crate) line: u32,
    /// If a thread can come here from elsewhere than the instruction before, or that can branch: the number
    /// of this basic block, from 1 on. Else 0.
    pub(crate) begins: u32,
}
