//! Reading a long row through the [rings](crate::select::serving::ring), and keeping its candidates.
//!
//! Each block of a cluster reads adjacent keys, so that it can put its own items in order. The blocks of a
//! split row take turns instead, so that a run of good keys fills the slots of none.

use super::LongRow;
use super::filter::{Candidate, Filter};
use super::memory::{Counts, Slots};
use crate::arch::compare::{highest_bit, push_sign};
use crate::arch::float::{max_or_nan, multiply_add};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, copy, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use crate::primitives::vectors::{bits_of, key_of_vector, number_of};
use crate::select::serving::keys::{BATCH, each_bit};
use crate::select::serving::memory::{Note, Pieces};
use crate::select::serving::ring::{TURN, WORDS_OF_LANE, copy_turn, each_vector, vector};
use crate::select::serving::split::place_in_round;
use crate::select::serving::{lane, thread_index};
use cluster_topk_abi::params::{FastFlags, LongRows, ServingPlan};
use core::array::from_fn;

/// The turns of a warp, in vectors of the row, and this lane's place in its buffers.
struct Turns {
    first: u32,
    stride: u32,
    end: u32,
    buffers: [Shared<u32>; 2],
}

/// A lane's keys of a turn, with a bit for each one that passes the filter.
struct Marked {
    marks: u32,
    buffer: Shared<u32>,
    /// That of its first key.
    first_index: u32,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    const PER_VECTOR: u32 = K::PER_VEC16 as u32;
    /// The turns that a warp asks for before the bound is known. With two, a block of 32 warps stands in the
    /// memory's queue until half of them have come. Keys of 16 bits take longer to filter than to come, so
    /// their filter must begin sooner.
    const EARLY_TURNS: u32 = if K::BYTES == 2 && THREADS == 1024 { 1 } else { 2 };

    #[inline(always)]
    fn vectors(&self) -> u32 {
        self.row.end().div_ceil(Self::PER_VECTOR)
    }

    /// The vectors that fall to each block of the group: whole turns.
    #[inline(always)]
    fn share(&self) -> u32 {
        self.group().share(self.vectors().div_ceil(TURN)) * TURN
    }

    /// The index of this block's first key, which wraps around if that belongs to the row's head, and how
    /// many keys fall to the block.
    #[inline(always)]
    pub(super) fn own_keys(&self) -> (u32, u32) {
        let keys = self.share() * Self::PER_VECTOR;
        ((self.group().rank * keys).wrapping_sub(self.row.head), keys)
    }

    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn turns(&self, rings: &mut Region<u32>) -> Turns {
        // The shuffle gives all lanes one number. The assembler still branches on whether they have parted,
        // before the votes in the loop over the turns.
        let warp = warp::shuffle(warp::ALL, thread_index() / WARP, 0);
        let readers = self.row.rows.long.readers;
        let (rank, size) = (self.reader.rank, self.reader.size);
        let (first, stride, end) = if IN_CLUSTER {
            let first = rank * self.share();
            (first + warp * TURN, readers * TURN, self.vectors().min(first + self.share()))
        } else {
            let (team, in_team) = (warp / LongRows::TEAM, warp % LongRows::TEAM);
            let place = place_in_round(self.reader, team);
            (((team * size + place) * LongRows::TEAM + in_team) * TURN, readers * size * TURN, self.vectors())
        };
        let ring = rings
            .get_mut()
            .slice(warp * (ServingPlan::RING_BYTES / 4) + 4 * lane(), 4 * TURN + WORDS_OF_LANE);
        let buffers = [0, 4 * TURN].map(|first| ring.slice(first, WORDS_OF_LANE));
        Turns { first: if warp < readers { first } else { end }, stride, end, buffers }
    }

    /// The pieces that the [turns](Self::turns) of a split row make: one for each team.
    #[inline(always)]
    pub(super) fn pieces(&self) -> Pieces {
        Pieces {
            first: self.row.head.wrapping_neg(),
            end: self.row.len,
            shift: (LongRows::TEAM * TURN * Self::PER_VECTOR).ilog2(),
            period: self.row.rows.long.readers / LongRows::TEAM,
        }
    }

    /// Asks for the [early turns](Self::EARLY_TURNS).
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and nobody uses the rings.
    #[inline(always)]
    pub(super) unsafe fn start_stream(&self, rings: &mut Region<u32>) {
        let Turns { first, stride, end, buffers } = self.turns(rings);
        let inner_turns = self.inner_turns(end);
        // The first turn is like any other if the row's first vector may be read whole.
        let is_first_whole = (first == 0) & (inner_turns > 0) & !self.row.has(FastFlags::CUT_VECTORS);
        let (mut turn, mut buffer, mut is_whole) = (first, buffers[0], is_first_whole);
        // A cluster runs almost as much code as the cache holds, so there the loop stays rolled.
        let turns =
            if IN_CLUSTER && Self::EARLY_TURNS > 1 { opaque(Self::EARLY_TURNS) } else { Self::EARLY_TURNS };
        for _ in strided(0, turns, 1) {
            self.request(turn, is_whole | Self::is_inner(turn, inner_turns), end, buffer);
            (turn, buffer, is_whole) = (turn + stride, buffers[1], false);
        }
    }

    /// The last vector with which a turn may begin that ends before vector `end`, and within the row.
    #[inline(always)]
    fn inner_turns(&self, end: u32) -> u32 {
        // Opaque, so that it takes no register from the sample.
        end.min(opaque(self.row.end()) / Self::PER_VECTOR).saturating_sub(TURN)
    }

    /// Whether a turn is such a one, and not the row's first. That takes one comparison.
    #[inline(always)]
    fn is_inner(turn: u32, inner_turns: u32) -> bool {
        turn.wrapping_sub(1) < inner_turns
    }

    /// Asks for a turn, unless it begins at vector `end` or behind it.
    #[inline(always)]
    fn request(&self, turn: u32, is_whole: bool, end: u32, buffer: Shared<u32>) {
        if is_whole {
            copy_turn(self.row.keys(), turn, buffer);
        } else if turn < end {
            let [first, end] = self.read_whole().map(|position| position / Self::PER_VECTOR);
            each_vector(turn, end, buffer, |to, number| {
                copy::start(to, vector(self.row.keys(), number.max(first)))
            });
        }
        copy::commit();
    }

    /// The positions at which the vectors begin and end that may be read whole. The row's other keys are its
    /// *edges*.
    #[inline(always)]
    fn read_whole(&self) -> [u32; 2] {
        // Opaque, so that nothing is computed ahead for the few turns that need it.
        let inwards = opaque(if self.row.has(FastFlags::CUT_VECTORS) { Self::PER_VECTOR - 1 } else { 0 });
        [self.row.head + inwards, self.row.end() + (Self::PER_VECTOR - 1) - inwards]
            .map(|position| position & !(Self::PER_VECTOR - 1))
    }

    /// Asks for the edges to be brought to the cache.
    #[inline(always)]
    pub(super) fn prefetch_edges(&self) {
        if self.row.has(FastFlags::CUT_VECTORS) && thread_index() < 2 {
            let position = if thread_index() == 0 { self.row.head } else { self.row.end() - 1 };
            self.row.keys().prefetch(position.into());
        }
    }

    /// Corrects the `marks` of a lane whose first key has this `position`, in the first or the last turn. It
    /// loads the edges into its `buffer`.
    #[inline(always)]
    fn marks_in_row(&self, marks: u32, position: u32, buffer: Shared<u32>, filter: Filter) -> u32 {
        let between = |[first, end]: [u32; 2]| Self::before(end, position) & !Self::before(first, position);
        let in_row = between([self.row.head, self.row.end()]);
        if !self.row.has(FastFlags::CUT_VECTORS) {
            return marks & in_row;
        }
        let whole = between(self.read_whole());
        let mut marks = marks & whole;
        each_bit(in_row & !whole, |bit| {
            let ahead = Self::ahead_of(bit);
            let key = self.row.keys().load((position + ahead).into());
            buffer.cast::<K>().store(ahead, key);
            let fails = self.row.signed(bits_of(key)) < -filter.minus_bound;
            marks |= u32::from(!fails) << bit;
        });
        marks
    }

    /// How far the key that has this `bit` of the marks lies behind the lane's first.
    #[inline(always)]
    fn ahead_of(bit: u32) -> u32 {
        bit.wrapping_add(opaque(bit / Self::PER_VECTOR).wrapping_mul((WARP - 1) * Self::PER_VECTOR))
    }

    /// Asks for the page table's entries that the block may need. Those of a split row are left to its
    /// first block, since only the last one writes.
    #[inline(always)]
    pub(super) fn prefetch_entries(&self) {
        if IN_CLUSTER || self.reader.rank == 0 {
            let keys = self.own_keys().1;
            let first = self.group().rank * keys;
            let rows = &self.row.parameter.get().fast;
            self.row.with(rows).map().prefetch(first, self.row.len.min(first + keys), THREADS);
        }
    }

    /// Puts the candidates of this block's turns into the slots, and counts them, also those that find no
    /// slot. A NaN is an obstacle.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once the stream has started and the filter is stored.
    #[inline(always)]
    pub(super) unsafe fn keep_candidates(
        &self,
        filter: &Note<Filter>,
        slots: &mut Slots,
        counts: &mut Counts,
    ) {
        begin_stage!("filter");
        let filter = filter.load();
        let Turns { first, stride, end, buffers: [mut buffer, mut next_buffer] } =
            self.turns(&mut slots.rings);
        let inner_turns = self.inner_turns(end);
        let request = |turn: u32, buffer| self.request(turn, turn <= inner_turns, end, buffer);
        let mut greatest = 0.0;
        let mut turn = if filter.is_open { first } else { end };
        while turn < end {
            if Self::EARLY_TURNS == 1 {
                request(turn + stride, next_buffer);
            }
            copy::wait::<1>();
            let mut marks = self.marks(from_fn(|nth| buffer.load16(4 * WARP * nth as u32)), filter);
            let position = (turn + lane()) * Self::PER_VECTOR;
            if !Self::is_inner(turn, inner_turns) {
                marks = self.marks_in_row(marks, opaque(position), buffer, filter);
            }
            let marked = Marked { marks, buffer, first_index: position.wrapping_sub(self.row.head) };
            self.keep_marked(marked, filter, &mut greatest, &mut slots.candidates, counts);
            if Self::EARLY_TURNS == 2 {
                request(turn + 2 * stride, buffer);
            }
            turn += stride;
            (buffer, next_buffer) = (next_buffer, buffer);
        }
        copy::wait::<0>();
        if greatest.is_nan() {
            counts.obstacles.get_mut().add(0, 1);
        }
    }

    /// A bit for each key of a lane's vectors that passes the filter. That is the sign of a difference, and
    /// takes two instructions.
    ///
    /// A NaN passes only if `fma` clears its sign. PTX promises a NaN, but leaves its bits unspecified; an
    /// H200 gives 0x7fffffff. On a GPU that keeps the sign, the test `a_nan_with_its_sign_behind_the_sample`
    /// fails, and so does `python -m cluster_topk`.
    #[inline(always)]
    fn marks(&self, batch: [Vec16; BATCH], filter: Filter) -> u32 {
        let marks_of = |number_of: &dyn Fn(u32) -> f32| {
            let key =
                |nth: usize| number_of(key_of_vector::<K>(batch[nth / K::PER_VEC16], nth % K::PER_VEC16));
            let difference = |nth| multiply_add(key(nth), self.row.sign(), filter.minus_bound);
            !(0..BATCH * K::PER_VEC16).rev().map(difference).fold(u32::MAX, push_sign)
        };
        if self.row.has_halves() {
            marks_of(&|bits| number_of(bits, true))
        } else {
            marks_of(&f32::from_bits)
        }
    }

    /// The marks of the keys before position `end`, in a lane whose first key has position `first`.
    #[inline(always)]
    fn before(end: u32, first: u32) -> u32 {
        let left = end.saturating_sub(first);
        let of_vectors = WARP * Self::PER_VECTOR;
        !u32::MAX
            .unbounded_shl(left / of_vectors * Self::PER_VECTOR + (left % of_vectors).min(Self::PER_VECTOR))
    }

    /// Keeps and counts the marked keys of a lane.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn keep_marked(
        &self,
        Marked { mut marks, buffer, first_index }: Marked,
        filter: Filter,
        greatest: &mut f32,
        candidates: &mut Region<u64>,
        counts: &mut Counts,
    ) {
        if warp::ballot(warp::ALL, marks != 0) == 0 {
            return;
        }
        let room = self.row.rows.long.room;
        let mut slot = counts.reserve(marks.count_ones());
        loop {
            // A lane without a mark takes the same steps. Whether it branches is up to the assembler.
            let is_there = marks != 0;
            let bit = highest_bit(marks);
            marks &= !1u32.wrapping_shl(bit);
            let ahead = Self::ahead_of(bit);
            let key = self.row.signed(bits_of(buffer.cast::<K>().load_below(ahead, bit, 32, K::ZERO)));
            *greatest = max_or_nan(*greatest, key);
            counts.count(filter.buckets.bucket(key), is_there);
            if is_there & (slot < room) {
                candidates
                    .get_mut()
                    .store(slot, Candidate { key, index: first_index.wrapping_add(ahead) }.word());
            }
            slot += 1;
            if warp::ballot(warp::ALL, marks != 0) == 0 {
                return;
            }
        }
    }
}
