//! What the serving kernel is told.

use super::{Flags, KernelParams, Options, UsualRows};
use crate::key_order::{Direction, KeyKind, KeyType, Magnitude, Ranking};
use crate::policy::ServingMemory;

/// Parameters of the serving kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ServingParams {
    /// What its usual path is told.
    pub usual: UsualRows,
    /// The call.
    pub call: KernelParams,
    /// The order of its keys.
    pub order: WordOrder,
    /// What the planner has decided.
    pub plan: ServingPlan,
    /// Device address of the counters of split rows, which are zero.
    pub counters: u64,
    /// Device address of their slabs.
    pub slabs: u64,
}

impl ServingParams {
    /// Those of a call. Unless the kernel `has_options`, other launches serve them.
    #[must_use]
    pub fn of(
        mut call: KernelParams,
        plan: ServingPlan,
        has_options: bool,
        [counters, slabs]: [u64; 2],
    ) -> Self {
        if !has_options {
            (call.options, call.flags) = (Options::NONE, call.flags.difference(Flags::BY_INDEX));
        }
        Self { call, order: WordOrder::of(&call), plan, usual: UsualRows::of(&call, &plan), counters, slabs }
    }
}

/// Which rows a block or a cluster selects from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Assignment {
    /// The row of its own number.
    Own = 0,
    /// Those of a block's adjacent rows that are long enough.
    ByLength = 1,
    /// The blocks divide all rows that are long enough among them, and split the longest.
    Divided = 2,
}

/// How a launch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Start {
    /// On the general path.
    General = 0,
    /// On the usual path if the call has [`UsualRows`]. It loads a row's length, and then its keys.
    AfterLength = 1,
    /// The same, but it loads both at once.
    Early = 2,
}

/// What the planner has decided for a launch of the serving kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ServingPlan {
    /// Which rows it serves.
    pub assignment: Assignment,
    /// Its first steps.
    pub start: Start,
    /// The adjacent rows that a block looks at, or in a divided launch each thread.
    pub rows_at_once: u32,
    /// Shorter rows are left to another launch, if rows are assigned by length.
    pub least_len: u32,
    /// A row of up to this many keys gets one block.
    pub alone_len: u32,
    /// A block holds up to this many adjacent keys, and streams more.
    pub held: u32,
    /// The words of each half of the slots, a multiple of 4: one for keys, one for their preferences. Held keys take both.
    pub capacity: u32,
    /// The warps that stream. Each takes a turn from the end of both halves.
    pub readers: u32,
    /// The candidates of a split row that the workspace has room for: at most the capacity.
    pub slab: u32,
    /// The buckets of the histogram: a power of two from 128 to 4,096.
    pub buckets: u32,
    /// For a row that one block streams.
    pub sample: Sample,
    /// For one that several do.
    pub shared_sample: Sample,
    /// The shared memory of a block.
    pub memory: ServingMemory,
}

/// How a streamed row is sampled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Sample {
    /// One of so many keys is taken.
    pub step: u32,
    /// The rank of the sampled key that bounds the `k` best.
    pub rank: u32,
}

impl ServingPlan {
    /// The longest row of a warp.
    pub const WARP_LEN: u32 = 1024;
    /// What a warp reads at a time.
    pub const TURN_BYTES: u32 = 2048;
    /// The most blocks of a divided launch.
    pub const MAX_BLOCKS: u32 = 1024;
    /// The most blocks of a split row.
    pub const MAX_PARTS: u32 = 255;
    /// The fewest keys for each of their threads.
    pub const LEAST_KEYS_OF_THREAD: u32 = 8;
    /// The bytes of the counters of one slab.
    pub const COUNTER_BYTES: u64 = 16;

    /// The candidates that a block has room for while it streams.
    #[must_use]
    #[inline(always)]
    pub const fn candidates(&self) -> u32 {
        self.capacity - self.readers * (Self::TURN_BYTES / 4)
    }
}

/// The order of keys of 16 or 32 bits that lie in the highest bits of a word, with the direction and the place of NaNs. The best key is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct WordOrder {
    /// The bits that are flipped in a negative key: a float's magnitude, or those that make it positive.
    magnitude: u32,
    /// 1 or −1, for the direction.
    factor: u32,
    /// Minus `factor` where the flip is to be a negation. Otherwise 0.
    carry: u32,
    /// The ordered key of zero.
    pub zero: u32,
    /// Added to an ordered key, it makes the worst infinity and all that is worse wrap around.
    pub bias: u32,
    /// How many ordered keys make the eight highest powers of two of a float's magnitude; all for an integer.
    pub kept_around_zero: u32,
    /// The bits of the key that is absent, −∞; 0 if none is.
    pub skipped: u32,
    /// Not 0 if the best keys are no interval of bit patterns: the NaNs of one sign have moved to the other end, or magnitudes count.
    shift: u32,
}

impl WordOrder {
    /// That of a call.
    #[must_use]
    pub fn of(call: &KernelParams) -> Self {
        let unused = 32u32.saturating_sub(call.key_type.width().bits());
        if !call.flags.contains(Flags::BY_MAGNITUDE) {
            return Self::by_value(call, call.key_type, unused);
        }
        let (Magnitude { flipped, carry }, order) =
            (Magnitude::of(call.key_type), Self::by_value(call, call.key_type.of_magnitudes(), unused));
        // The unused bits of an integer are flipped too, so that the carry passes them.
        let magnitude = if carry == 0 { (flipped as u32) << unused } else { u32::MAX };
        Self { magnitude, carry: order.factor.wrapping_neg() * carry as u32, shift: 1, ..order }
    }

    fn by_value(call: &KernelParams, key_type: KeyType, unused: u32) -> Self {
        let is_largest = call.flags.direction() == Direction::Largest;
        let (is_float, factor) = (key_type.kind() == KeyKind::Float, if is_largest { u32::MAX } else { 1 });
        let middle = if key_type.kind() == KeyKind::Unsigned { 0 } else { 1u32 << 31 };
        let zero = Ranking { key_type, direction: call.flags.direction(), shift: call.key_shift }.zero();
        let zero = (zero as u32) << unused;
        let power_of_two = (key_type.nans_of_a_sign() as u32).wrapping_add(1) << unused;
        let worst = zero.wrapping_add(middle.wrapping_sub(power_of_two));
        Self {
            magnitude: if is_float { u32::MAX >> 1 } else { 0 },
            factor,
            carry: if is_float { factor.wrapping_neg() } else { 0 },
            zero,
            bias: if is_float { worst.wrapping_neg() } else { 1 },
            kept_around_zero: if is_float { power_of_two.saturating_mul(8) - 1 } else { u32::MAX },
            skipped: (call.options.rewrite.skipped as u32) << unused,
            shift: call.key_shift as u32,
        }
    }

    /// The ordered key. Both zeros of a float have the same. Two of its four instructions are multiplications, which leave the integer unit free.
    #[must_use]
    #[inline(always)]
    pub const fn ordered(&self, key: u32) -> u32 {
        let sign = (key as i32 >> 31) as u32;
        let flipped = key ^ sign & self.magnitude;
        flipped.wrapping_mul(self.factor).wrapping_add(sign.wrapping_mul(self.carry).wrapping_add(self.zero))
    }

    /// A test for the keys up to the ordered key `greatest`: `key × [0] + [1]` is at most `[2]`, whatever its `unused` bits are. None if
    /// there is no such key, if they are no interval, or if an absent key would pass.
    #[must_use]
    #[inline(always)]
    pub fn within(&self, greatest: u32, unused: u32) -> Option<[u32; 3]> {
        // The bits of the better half of the floats, from zero on, are followed by those of the worse half.
        let (better, distance) = (!self.factor & 1 << 31, (greatest & !unused).abs_diff(self.zero));
        let is_before_all = self.magnitude != 0 && greatest < self.zero && distance > self.magnitude;
        let distance = distance.min(self.magnitude & !unused);
        let (first, span) = if greatest < self.zero {
            (better.wrapping_add(distance), self.magnitude - distance)
        } else {
            (better, distance.wrapping_add(1 << 31))
        };
        let of_integers = [self.factor, self.zero | self.factor >> 1 & unused, greatest | unused];
        let is_simple = self.shift == 0 && (self.skipped == 0 || self.ordered(self.skipped) > greatest);
        (is_simple && !is_before_all).then_some(if self.magnitude == 0 {
            of_integers
        } else {
            [1, first.wrapping_neg(), span | unused]
        })
    }

    /// Whether the key is absent.
    #[must_use]
    #[inline(always)]
    pub const fn skips(&self, key: u32) -> bool {
        self.skipped != 0 && key == self.skipped
    }
}
