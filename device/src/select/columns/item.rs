//! The items of the column kernel. An item is an ordered key and its *position*, packed into as few registers
//! as the key's width allows. The position is the key's rank in tie-break order, so the smaller position wins
//! a tie.

use crate::arch::shared::Shared;
use crate::primitives::ordered_key::{Key, OrderedKey};
use cluster_topk_abi::params::{AffineMap, ColumnOrder, ColumnParams};
use core::hint::select_unpredictable;

/// The distance between the words of one item in shared memory. The threads' words are interleaved, so
/// adjacent lanes access adjacent words, without bank conflicts.
const WORD_STRIDE: u32 = ColumnParams::THREADS;

/// An item that is ordered by its ordered key, and then by its position. The best item is the smallest.
pub trait ColumnItem: Copy {
    /// Marks an empty slot. It is worse than every real item, because it has the worst ordered key and a
    /// larger position than any key.
    const NONE: Self;
    /// The best possible item.
    const BEST: Self;
    /// The size of an item in 32-bit words.
    const WORDS: u32;

    /// Returns the key's rank in tie-break order, among the keys that the block reads from the segment.
    fn position(self) -> u32;
    /// Returns the same key with another position.
    fn with_position(self, position: u32) -> Self;
    /// Returns the item if it `is_present`, and otherwise [`NONE`](Self::NONE), without a branch.
    fn or_none(self, is_present: bool) -> Self;
    /// Returns the better item and then the worse one.
    fn sorted_pair(self, other: Self) -> (Self, Self);
    /// Stores the item, with its first word at `index`. Its words are [`ColumnParams::THREADS`] apart.
    fn store(self, words: Shared<u32>, index: u32);
    /// Loads an item whose first word is at `index`.
    fn load(words: Shared<u32>, index: u32) -> Self;
}

/// A key type together with the representation of its items.
pub trait ColumnKey: Key {
    /// The representation of an item.
    type Item: ColumnItem;

    /// Converts this key to an ordered key, and packs that with `position`.
    fn to_item(self, order: &ColumnOrder, position: u32) -> Self::Item;
    /// Converts an item back to its key, which saves reloading the key with an uncoalesced load.
    ///
    /// Returns `None` if two keys map to the item's ordered key. That is the case for +0 and −0, and for `x`
    /// and `-x` if the call selects by magnitude.
    fn from_item(item: Self::Item, order: &ColumnOrder) -> Option<Self>;
}

macro_rules! impl_column_key {
    ($($key:ty, $signed:ty, $ordered:ty => $item:ty;)*) => {$(
        impl ColumnKey for $key {
            type Item = $item;

            #[inline(always)]
            fn to_item(self, order: &ColumnOrder, position: u32) -> $item {
                // The ordered key is `key * factor + addend`, with one such map for each sign. The factor
                // also moves a narrow key to the highest bits, which shifts out the bits that the sign
                // extension has set. That extension is free, because the load does it.
                let key = self as $signed as $ordered;
                let apply = |map: AffineMap| key.wrapping_mul(map.factor as $ordered).wrapping_add(map.addend as $ordered);
                let ordered = select_unpredictable((self as $signed) < 0, apply(order.negative), apply(order.non_negative));
                <$item>::new(ordered, position)
            }

            #[inline(always)]
            fn from_item(item: $item, order: &ColumnOrder) -> Option<Self> {
                // The factor is plus or minus a power of two, so a shift and a negation undo it.
                let invert = |map: AffineMap| {
                    let aligned = item.ordered().wrapping_sub(map.addend as $ordered);
                    let key = (aligned >> (<$ordered>::BITS - <$key>::BITS)) as $signed;
                    if map.factor.cast_signed() < 0 { key.wrapping_neg() } else { key }
                };
                // Invert both maps. A result is a real key if it has the sign that its map is for. So if both
                // results have the same sign, exactly one of them is real.
                let (non_negative, negative) = (invert(order.non_negative), invert(order.negative));
                ((non_negative < 0) == (negative < 0)).then_some(if negative < 0 { negative } else { non_negative } as $key)
            }
        }
    )*};
}
impl_column_key! {
    u8, i8, u32 => NarrowItem;
    u16, i16, u32 => NarrowItem;
    u32, i32, u32 => WideItem<u32>;
    u64, i64, u64 => WideItem<u64>;
}

/// The item of an 8-bit or 16-bit key: the ordered key in the high half of a word, and the position in the
/// low half. Sorting a pair takes two instructions, instead of six with the position in a separate register.
#[derive(Clone, Copy, Debug)]
pub struct NarrowItem(u32);

impl NarrowItem {
    const POSITION_MASK: u32 = 0xffff;

    /// Packs an item. The low half of `ordered` must be zero, and `position` must fit in that half.
    #[inline(always)]
    fn new(ordered: u32, position: u32) -> Self {
        Self(ordered.wrapping_add(position))
    }

    #[inline(always)]
    fn ordered(self) -> u32 {
        self.0 & !Self::POSITION_MASK
    }
}

impl ColumnItem for NarrowItem {
    const NONE: Self = Self(u32::MAX);
    const BEST: Self = Self(0);
    const WORDS: u32 = 1;

    #[inline(always)]
    fn position(self) -> u32 {
        self.0 & Self::POSITION_MASK
    }

    #[inline(always)]
    fn with_position(self, position: u32) -> Self {
        Self::new(self.ordered(), position)
    }

    #[inline(always)]
    fn or_none(self, is_present: bool) -> Self {
        Self(select_unpredictable(is_present, self.0, Self::NONE.0))
    }

    #[inline(always)]
    fn sorted_pair(self, other: Self) -> (Self, Self) {
        (Self(self.0.min(other.0)), Self(self.0.max(other.0)))
    }

    #[inline(always)]
    fn store(self, words: Shared<u32>, index: u32) {
        words.store(index, self.0);
    }

    #[inline(always)]
    fn load(words: Shared<u32>, index: u32) -> Self {
        Self(words.load(index))
    }
}

/// An ordered key of 32 or 64 bits, with its position in a register of its own.
#[derive(Clone, Copy, Debug)]
pub struct WideItem<W> {
    ordered: W,
    position: u32,
}

impl<W: OrderedKey> WideItem<W> {
    #[inline(always)]
    fn new(ordered: W, position: u32) -> Self {
        Self { ordered, position }
    }

    #[inline(always)]
    fn ordered(self) -> W {
        self.ordered
    }

    /// Returns `if_true` or `if_false`, without a branch. It chooses field by field, because the compiler
    /// could choose between whole structs by copying them through memory.
    #[inline(always)]
    fn select(condition: bool, if_true: Self, if_false: Self) -> Self {
        Self {
            ordered: select_unpredictable(condition, if_true.ordered, if_false.ordered),
            position: select_unpredictable(condition, if_true.position, if_false.position),
        }
    }
}

impl<W: OrderedKey> ColumnItem for WideItem<W> {
    const NONE: Self = Self { ordered: W::WORST, position: u32::MAX };
    const BEST: Self = Self { ordered: W::BEST, position: 0 };
    const WORDS: u32 = W::BYTES / 4 + 1;

    #[inline(always)]
    fn position(self) -> u32 {
        self.position
    }

    #[inline(always)]
    fn with_position(self, position: u32) -> Self {
        Self { position, ..self }
    }

    #[inline(always)]
    fn or_none(self, is_present: bool) -> Self {
        Self::select(is_present, self, Self::NONE)
    }

    #[inline(always)]
    fn sorted_pair(self, other: Self) -> (Self, Self) {
        // Compare the items as numbers of up to 96 bits, with the position in the lowest 32. That compiles to
        // a chain of comparisons with a carry.
        let low_bits = |item: Self| item.ordered.widen() << 32 | u64::from(item.position);
        let high_bits = |item: Self| (item.ordered.widen() >> 32) as u32;
        let is_better = (high_bits(self) < high_bits(other))
            | ((high_bits(self) == high_bits(other)) & (low_bits(self) < low_bits(other)));
        (Self::select(is_better, self, other), Self::select(is_better, other, self))
    }

    #[inline(always)]
    fn store(self, words: Shared<u32>, index: u32) {
        words.store(index, self.position);
        words.store(index + WORD_STRIDE, self.ordered.low_u32());
        if W::BYTES == 8 {
            words.store(index + 2 * WORD_STRIDE, (self.ordered.widen() >> 32) as u32);
        }
    }

    #[inline(always)]
    fn load(words: Shared<u32>, index: u32) -> Self {
        let high = if W::BYTES == 8 { words.load(index + 2 * WORD_STRIDE) } else { 0 };
        let ordered = W::truncate(u64::from(high) << 32 | u64::from(words.load(index + WORD_STRIDE)));
        Self { ordered, position: words.load(index) }
    }
}
