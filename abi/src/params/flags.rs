//! The bit flags in [`KernelParams`](super::KernelParams).

use bitflags::bitflags;

use crate::key_order::Direction;
use crate::requirement::{Contract, TieBreak};

bitflags! {
    /// The boolean settings of a call.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    #[repr(transparent)]
    pub struct Flags: u32 {
        /// Selects the largest keys. Without this flag, the smallest keys are selected.
        const LARGEST = 1 << 0;
        /// The set of selected items must be reproducible, so ties are broken by index.
        const DETERMINISTIC = 1 << 1;
        /// Ties go to the larger index instead of the smaller one. Only set together with `DETERMINISTIC`.
        const PREFER_LARGER_INDEX = 1 << 2;
        /// The output is written in key order, best first.
        const SORTED = 1 << 3;
        /// Equal keys are written in ascending index order. Only set together with `SORTED`.
        const STABLE = 1 << 4;
        /// The selected keys are written. Without this flag, `keys_out` is unused.
        const WRITE_KEYS = 1 << 5;
        /// If a segment yields fewer than `k` items, its output row is padded to `k` with the fill key and
        /// the fill value or index. [`fill_len`](super::Options::fill_len) can extend the padding beyond `k`.
        const FILL = 1 << 6;
        /// The host has checked all sizes and `k`, so the kernel need not [sanitise](crate::sanitize) them.
        /// The segments are strided rows within the key buffer, the size and `k` are immediates, and `k` is
        /// at most the output pitch.
        const HOST_CHECKED = 1 << 7;
        /// Like `HOST_CHECKED`, except that the sizes are an array of 32-bit integers in device memory. The
        /// host has checked that every row would be within the key buffer even if it had the maximum size.
        const PADDED_ROWS = 1 << 8;
        /// The items are written in ascending index order. Never set together with `SORTED`. The network and
        /// column kernels always support this flag. Other selection kernels support it only if they apply the
        /// [options](super::Options) themselves.
        const BY_INDEX = 1 << 9;
        /// The selection kernel applies the [options](super::Options) itself. Only emulated kernels read this
        /// flag, because on a GPU the choice is made at compile time. The host does not set it for the
        /// serving, prefill and column kernels.
        const FUSED_OPTIONS = 1 << 10;
        /// The size of a strided segment is its end position: it is measured from the beginning of the row,
        /// not from the segment's start offset. [Plain](super) kernels ignore this flag.
        const LENGTHS_ARE_ENDS = 1 << 11;
        /// Keys are compared by their [absolute values](crate::key_order::Magnitude). The only selection
        /// kernels that support this flag are the network, grid, serving and column kernels. For the last
        /// two, the host encodes the flag in a [`WordKeyOrder`](super::WordKeyOrder) or a
        /// [`ColumnOrder`](super::ColumnOrder).
        const BY_MAGNITUDE = 1 << 12;
    }
}

impl Flags {
    /// Returns the flags that follow from a contract and a direction. All other flags, such as `WRITE_KEYS`
    /// and `FILL`, are clear.
    #[must_use]
    pub const fn from_contract(contract: Contract, direction: Direction) -> Self {
        let mut flags = Self::empty();
        if matches!(direction, Direction::Largest) {
            flags = flags.union(Self::LARGEST);
        }
        if contract.needs_deterministic_set() {
            flags = flags.union(Self::DETERMINISTIC);
            if matches!(contract.tie_break, TieBreak::PreferLargerIndex) {
                flags = flags.union(Self::PREFER_LARGER_INDEX);
            }
        }
        if contract.is_sorted() {
            flags = flags.union(Self::SORTED);
        }
        if contract.is_by_index() {
            flags = flags.union(Self::BY_INDEX);
        }
        if contract.is_stable() {
            flags = flags.union(Self::STABLE);
        }
        flags
    }

    /// Returns the direction that the [`LARGEST`](Self::LARGEST) flag encodes.
    #[must_use]
    pub const fn direction(self) -> Direction {
        if self.contains(Self::LARGEST) { Direction::Largest } else { Direction::Smallest }
    }
}
