//! Reading a long row through the [rings](crate::select::serving::ring), and keeping its candidates.
//!
//! Each block of a cluster reads adjacent keys, so that it can put its own items in order. The blocks of a
//! split row take turns instead, so that a run of good keys fills the slots of none.

use super::LongRow;
use super::memory::{Candidate, Filter, candidates, count, counters, reserve, rings};
use crate::arch::compare::{highest_bit, push_sign};
use crate::arch::float::{max_or_nan, multiply_add};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, copy, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::{bits_of, key_of_vector, number_of};
use crate::select::serving::keys::BATCH;
use crate::select::serving::ring::{TURN, request};
use crate::select::serving::runs::drawn;
use crate::select::serving::{Memory, lane, thread_index};
use cluster_topk_abi::params::{LongRows, ServingPlan, UsualFlags};
use core::array::from_fn;

/// The turns of a warp, in vectors of the row, and this lane's place in its buffers.
struct Turns {
    first: u32,
    stride: u32,
    end: u32,
    buffers: [Shared<u32>; 2],
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    const PER_VECTOR: u32 = K::PER_VEC16 as u32;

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

    /// 1 or −1: the factor that makes the best key the largest.
    #[inline(always)]
    fn sign(&self) -> f32 {
        if self.row.has(UsualFlags::SMALLEST) { -1.0 } else { 1.0 }
    }

    /// The key with these highest bits as the path has it. Both zeros become +0.
    #[inline(always)]
    pub(super) fn signed(&self, bits: u32) -> f32 {
        multiply_add(self.row.number_of(bits), self.sign(), 0.0)
    }

    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn turns(&self) -> Turns {
        // The shuffle gives all lanes one number. The assembler still branches on whether they have parted,
        // before the votes in the loop over the turns.
        let warp = warp::shuffle(warp::ALL, thread_index() / WARP, 0);
        let readers = self.row.rows.long.readers;
        let (rank, size) = (self.reader.rank, self.reader.size);
        let (first, stride, end) = if IN_CLUSTER {
            let first = rank * self.share();
            (first + warp * TURN, readers * TURN, self.vectors().min(first + self.share()))
        } else {
            // Each team has another order of the blocks, so that no period puts the best keys into one.
            let (team, in_team) = (warp / LongRows::TEAM, warp % LongRows::TEAM);
            let place = rank + drawn(team.wrapping_mul(0x9E37_79B1), size);
            let place = place.min(place.wrapping_sub(size));
            (((team * size + place) * LongRows::TEAM + in_team) * TURN, readers * size * TURN, self.vectors())
        };
        let ring = rings(self.row.rows).slice(warp * (ServingPlan::RING_BYTES / 4) + 4 * lane(), u32::MAX);
        let buffers = [ring, ring.slice(4 * TURN, u32::MAX)];
        Turns { first: if warp < readers { first } else { end }, stride, end, buffers }
    }

    /// Fills the rings.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and nobody uses the rings.
    #[inline(always)]
    pub(super) unsafe fn start_stream(&self) {
        let Turns { first, stride, end, buffers } = self.turns();
        request(self.row.keys(), first, end, buffers[0]);
        request(self.row.keys(), first + stride, end, buffers[1]);
    }

    /// Asks for the page table's entries that the block may need. Those of a split row are left to its
    /// first block, since only the last one writes.
    #[inline(always)]
    pub(super) fn prefetch_entries(&self) {
        if IN_CLUSTER || self.reader.rank == 0 {
            let keys = self.own_keys().1;
            let first = self.group().rank * keys;
            self.row.map().prefetch(first, self.row.len.min(first + keys), THREADS);
        }
    }

    /// Puts the candidates of this block's turns into the slots, and counts them, also those that find no
    /// slot. A NaN is an obstacle.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once the stream has started and the filter is stored.
    #[inline(always)]
    pub(super) unsafe fn keep_candidates(&self) {
        begin_stage!("filter");
        let filter = Filter::load();
        let Turns { first, stride, end, buffers: [mut buffer, mut next_buffer] } = self.turns();
        let whole_turns = (self.row.end() / Self::PER_VECTOR).saturating_sub(TURN);
        let mut greatest = 0.0;
        let mut turn = if filter.is_open { first } else { end };
        while turn < end {
            copy::wait::<1>();
            let mut marks = self.marks(from_fn(|nth| buffer.load16(4 * WARP * nth as u32)), filter);
            let position = (turn + lane()) * Self::PER_VECTOR;
            // One comparison finds the first turn and the last.
            if turn.wrapping_sub(1) >= whole_turns {
                let position = opaque(position);
                marks &= Self::before(self.row.end(), position) & !Self::before(self.row.head, position);
            }
            self.keep_marked(marks, buffer, position.wrapping_sub(self.row.head), filter, &mut greatest);
            request(self.row.keys(), turn + 2 * stride, end, buffer);
            turn += stride;
            (buffer, next_buffer) = (next_buffer, buffer);
        }
        copy::wait::<0>();
        if greatest.is_nan() {
            counters().add(Memory::OBSTACLES, 1);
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
            let difference = |nth| multiply_add(key(nth), self.sign(), filter.minus_bound);
            !(0..BATCH * K::PER_VEC16).rev().map(difference).fold(u32::MAX, push_sign)
        };
        if K::BYTES == 2 && self.row.has(UsualFlags::HALVES) {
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

    /// Keeps and counts the marked keys of a lane's `buffer`, whose first key has `first_index`.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn keep_marked(
        &self,
        mut marks: u32,
        buffer: Shared<u32>,
        first_index: u32,
        filter: Filter,
        greatest: &mut f32,
    ) {
        if warp::ballot(warp::ALL, marks != 0) == 0 {
            return;
        }
        let room = self.row.rows.long.room;
        let mut slot = reserve(Memory::KEPT, marks.count_ones());
        loop {
            // A lane without a mark takes the same steps. Whether it branches is up to the assembler.
            let is_there = marks != 0;
            let bit = highest_bit(marks);
            marks &= !1u32.wrapping_shl(bit);
            let ahead =
                bit.wrapping_add(opaque(bit / Self::PER_VECTOR).wrapping_mul((WARP - 1) * Self::PER_VECTOR));
            let key = self.signed(bits_of(buffer.cast::<K>().load_below(ahead, bit, 32, K::ZERO)));
            *greatest = max_or_nan(*greatest, key);
            count(filter.buckets.bucket(key), is_there);
            if is_there & (slot < room) {
                candidates(self.row.rows)
                    .store(slot, Candidate { key, index: first_index.wrapping_add(ahead) }.word());
            }
            slot += 1;
            if warp::ballot(warp::ALL, marks != 0) == 0 {
                return;
            }
        }
    }
}
