//! The decoded form of PTX instructions, which the interpreter executes.
//!
//! A register is identified by its [slot](crate::registers) in the thread's array of 64-bit values.

use crate::arithmetic::compare;
use cluster_topk_emulate::Scope;
use cluster_topk_emulate::device::Vote;

/// How the bits of an operand are interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Unsigned,
    Signed,
    Float,
    Predicate,
}

/// A PTX type, such as `u32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Type {
    pub(crate) kind: Kind,
    pub(crate) bits: u32,
}

impl Type {
    pub(crate) const PREDICATE: Self = Self { kind: Kind::Predicate, bits: 1 };

    /// Parses a type's name. Untyped bits, such as `b32`, are treated as unsigned.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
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

    /// Returns a mask with the low `self.bits` bits set.
    pub(crate) const fn mask(self) -> u64 {
        u64::MAX >> (64 - self.bits)
    }

    pub(crate) const fn bytes(self) -> u32 {
        self.bits.div_ceil(8)
    }
}

/// A destination operand: a register and its width in bits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) register: u16,
    pub(crate) bits: u8,
}

/// A source operand or an address, whose value is the sum of a register and an immediate.
///
/// It is packed to keep the code small, because each emulated thread reads all of the code again.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(2))]
pub(crate) struct Source {
    pub(crate) register: u16,
    pub(crate) number: u64,
}

/// The state space that an instruction accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Memory {
    Global,
    Shared,
    /// The shared memory of any block in the cluster, through an address from `mapa`.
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

/// The comparisons of `setp`. If a float operand is NaN, only `Nan` and the `…OrNan` comparisons are true.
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

/// The special registers that describe a thread's position and the launch, such as `%tid.x`.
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

/// How a shuffle's second operand selects the source lane: `shfl.idx`, `shfl.up` or `shfl.bfly`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shuffle {
    Lane,
    Below,
    Xor,
}

/// An opcode with its operands. A branch target is an index into the kernel's instructions.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Branch(usize),
    /// `brx.idx`: branches to the table entry that the operand selects.
    BranchTable(Source, Box<[usize]>),
    Return,
    Move(Target, Source),
    /// Concatenates the sources, lowest part first. The last field is the width of each part in bits.
    Pack(Target, Box<[Source]>, u32),
    /// Splits the source into parts, lowest first. The last field is the width of each part in bits. Parts
    /// without a target are dropped.
    Unpack(Box<[Option<Target>]>, Source, u32),
    Special(Target, Special),
    /// `%clock`, which here counts the instructions that the thread has executed.
    Clock(Target),
    Select(Target, [Source; 3]),
    Compare(Comparison, Type, Target, [Source; 2]),
    Unary(Unary, Type, Target, Source),
    Binary(Binary, Type, Target, [Source; 2]),
    /// This and the next seven variants are special cases of `Binary`, for the most common integer
    /// operations. They let the interpreter dispatch with one branch instead of three.
    Add(Target, [Source; 2]),
    Subtract(Target, [Source; 2]),
    And(Target, [Source; 2]),
    Or(Target, [Source; 2]),
    Xor(Target, [Source; 2]),
    ShiftLeft32(Target, [Source; 2]),
    ShiftRight32(Target, [Source; 2]),
    Min32(Target, [Source; 2]),
    /// Compares two `u32`s. The array holds the results for less, equal and greater.
    Compare32([bool; 3], Target, [Source; 2]),
    MultiplyAdd(Target, [Source; 3]),
    /// `dp4a`: the dot product of the unsigned bytes of two words, plus the third operand.
    AddByteProducts(Target, [Source; 3]),
    /// `fma` of floats. The flag is `.sat`, which clamps the result to [0, 1].
    FusedMultiplyAdd(Target, [Source; 3], bool),
    /// `shf.l.wrap`: shifts the 64-bit value `second:first` left by the third operand modulo 32, and returns
    /// the upper half.
    FunnelShiftLeft(Target, [Source; 3]),
    /// `prmt`: picks four of the eight bytes of two words, as the third operand's hexadecimal digits specify.
    Permute(Target, [Source; 3]),
    ExtractBits(Type, Target, [Source; 3]),
    /// Converts from the second type to the first.
    Convert(Type, Type, Target, Source),
    LoadParameter(Type, Target, usize),
    /// Loads one element into each target, from consecutive addresses.
    Load(Memory, Type, Box<[Target]>, Source),
    LoadRelaxed(Type, Target, Source),
    Store(Memory, Type, Source, Box<[Source]>),
    /// `atom.add`, which returns the old value, or `red.add` if there is no target.
    AtomicAdd(Memory, Scope, Type, Option<Target>, Source, Source),
    /// `mapa`.
    MapShared(Target, [Source; 2]),
    Fence(Scope),
    FenceProxyAsync,
    /// `griddepcontrol.wait`. Emulated launches never overlap, so it does nothing.
    WaitForPrevious,
    BlockSync,
    BlockAny(Target, Source),
    BlockAll(Target, Source),
    ClusterArrive,
    ClusterArriveRelaxed,
    ClusterWait,
    WarpSync(Source),
    /// The sources are the value and the lane mask.
    Vote(Vote, Target, [Source; 2]),
    /// The sources are the value, the lane selector and the lane mask.
    Shuffle(Shuffle, Target, [Source; 3]),
    BarrierInit(Source, Source),
    BarrierArrive(Source),
    BarrierArriveExpect(Source, Source),
    BarrierTryWait(Target, Source, Source),
    /// `cp.async.bulk`. The operands are the destination, the source, the byte count and the mbarrier.
    BulkCopy(Source, Source, Source, Source),
    BulkPrefetch(Source, Source),
    Prefetch(Source),
    /// `cp.async` of 16 bytes. The operands are the destination and the source.
    Copy(Source, Source),
    CommitCopies,
    /// `cp.async.wait_group`. The operand is the number of groups that may remain pending.
    WaitForCopies(Source),
}

impl Operation {
    /// Replaces a generic `Binary` or `Compare` by its faster special case, if it has one.
    pub(crate) fn specialized(self) -> Self {
        const U32: Type = Type { kind: Kind::Unsigned, bits: 32 };
        match self {
            Self::Binary(function, ty, to, sources) if ty.kind != Kind::Float => match (function, ty) {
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
    /// A predicate register, and the value that it must have for the instruction to execute.
    pub(crate) guard: (u16, bool),
    pub(crate) operation: Operation,
    /// The line number in the module's text, starting at 1.
    pub(crate) line: u32,
    /// If this is the first instruction of a basic block, the block's number, starting at 1. Otherwise 0.
    pub(crate) starts_block: u32,
}
