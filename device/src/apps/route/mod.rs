//! Group-limited expert routing for mixture-of-experts models, as in DeepSeek-V3. One warp selects the
//! experts of one token.
//!
//! 1. *Load.* Each lane holds neighbouring experts of one group in registers, and turns their logits into
//!    scores. So lanes ascend as experts do.
//! 2. *Groups.* The lanes of a group join their two best biased scores by shuffles. The lanes of all but the
//!    best groups drop out.
//! 3. *Candidates.* The k-th best of the lanes' best scores is a bound, as in [`warp`](crate::select::warp).
//!    At most 32 experts within it are listed.
//! 4. *Write.* Each candidate counts the better ones. The first k get their scores without the bias as
//!    weights, scaled if the call asks for it.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, Vec16, opaque};
use crate::primitives::segment::read;
use crate::primitives::set::Set;
use crate::primitives::warp_bound::{bisect_within, kth_distinct, repeat};
use crate::primitives::{warp_exclusive_sum, warp_reduce};
use cluster_topk_abi::logits::{TAIL, descending, number_of, sigmoid, softmax_term, sqrt_softplus, widened};
use cluster_topk_abi::params::{RouteParams, RouterRule, RouterShape, Scaling, Scoring};
use core::array::from_fn;

/// The key of no expert. Any other is [`descending`] of a biased score.
const NONE: u32 = u32::MAX;

/// The shared memory of a warp.
#[derive(Clone, Copy)]
struct Memory {
    /// The keys of all lanes' items, then their scores.
    slots: Shared<u32>,
    /// The key of each above its slot.
    candidates: Shared<u64>,
    /// The slot of each rank, then the number of candidates.
    ranked: Shared<u32>,
}

impl Memory {
    /// Lists the candidates: of each lane, its `own` among its `items`.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together, with at most 32 candidates, once the slots are filled.
    #[inline(always)]
    unsafe fn list(self, lane: u32, items: u32, own: Set) {
        let mut at = self.ranked.fetch_add(WARP, own.count());
        own.each(|item| {
            let slot = lane * items + item;
            let halves = self.candidates.cast::<u32>();
            halves.store(2 * at, slot);
            halves.store(2 * at + 1, self.slots.load(slot));
            at += 1;
        });
        warp::sync(ALL);
    }
}

/// Routes a token by each warp.
///
/// Its other steps have no function of their own, since each would change the module's PTX.
///
/// # Safety
///
/// Launched with blocks of [`RouteParams::THREADS`] threads, a warp and its [`RouteParams::warp_bytes`] of
/// dynamic shared memory for each token; `params` describes live device memory. The lanes of a group hold it
/// with `ITEMS` experts each, a multiple of 4.
#[inline(always)]
pub unsafe fn run<const ITEMS: usize>(params: &RouteParams) {
    let (shape, rule, lane, items) = (params.shape, params.rule, thread::lane(), ITEMS as u32);
    let token = thread::block_index() * (RouteParams::THREADS / WARP) + thread::warp_index();
    if token >= params.tokens {
        return;
    }
    let write = |expert: u32, weight: f32| {
        let to = 4 * (u64::from(token) * params.pitch + u64::from(lane));
        if lane < shape.k {
            Global::new(params.experts + to, 1).store(0, expert);
            Global::new(params.weights + to, 1).store(0, weight.to_bits());
        }
    };
    if is_padding(params, token) {
        return write(RouteParams::NO_EXPERT, 0.0);
    }

    // Load: this lane has `count` experts of one group, from `first` on.
    let group = lane.wrapping_shr(params.lanes_log2);
    let within = (lane - group.wrapping_shl(params.lanes_log2)) * items;
    let count = if group < shape.groups { params.group_size.saturating_sub(within).min(items) } else { 0 };
    // A lane without experts loads the first, so that no load needs a branch.
    let first = if count > 0 { group * params.group_size + within } else { 0 };

    let is_aligned = params.is_aligned != 0;
    let bias = match params.bias {
        // Plain zeros would be written ahead of the branch.
        0 => [opaque(0); ITEMS],
        bias => load::<u32, ITEMS>(bias + 4 * u64::from(first), count, is_aligned),
    };
    let at = u64::from(token) * u64::from(shape.experts) + u64::from(first);
    let mut scores = if params.bytes == 4 {
        load::<u32, ITEMS>(params.scores + 4 * at, count, is_aligned).map(f32::from_bits)
    } else {
        let bits = load::<u16, ITEMS>(params.scores + 2 * at, count, is_aligned);
        if params.is_bf16 != 0 {
            bits.map(|bits| widened(bits, 2, true))
        } else {
            bits.map(|bits| widened(bits, 2, false))
        }
    };

    let front = thread::warp_index() * RouteParams::warp_bytes(items);
    let slots = Shared::<u32>::carve(front, 2 * WARP * items);
    let candidates = Shared::<u64>::carve(front + 8 * WARP * items, WARP);
    let ranked = Shared::<u32>::carve(front + 8 * WARP * (items + 1), WARP + 1);
    candidates.store(lane, u64::MAX);
    if lane == 0 {
        ranked.store(WARP, 0);
    }
    let memory = Memory { slots, candidates, ranked };

    // Logits become scores, and biased scores become keys.
    let mut takes_all = false;
    if !rule.is_by_logits {
        let has_no_bias = || warp::all(ALL, bias.iter().fold(0, |all, bits| all | bits) << 1 == 0);
        (scores, takes_all) =
            activated(rule.scoring, scores, [first, count, shape.experts], memory.slots, has_no_bias);
    }
    let mut keys: [u32; ITEMS] =
        from_fn(|item| descending(RouterShape::sum(scores[item], f32::from_bits(bias[item]))));
    if count < items {
        // The routers of most models fill all lanes, and skip this.
        let count = opaque(count);
        keys = from_fn(|item| if (item as u32) < count { keys[item] } else { NONE });
    }
    for item in (0..ITEMS).step_by(4) {
        let slot = lane * items + item as u32;
        memory.slots.store16(slot, Vec16(from_fn(|nth| keys[item + nth])));
        memory.slots.store16(WARP * items + slot, Vec16(from_fn(|nth| scores[item + nth].to_bits())));
    }
    warp::sync(ALL);

    // Groups and candidates.
    let is_eligible = shape.groups == 1 || is_of_best_groups(params, group, &keys);
    memory.list(lane, items, select(&keys, is_eligible, shape.k));

    // Each lane takes a candidate, and counts the better ones.
    let listed = memory.ranked.load(WARP);
    let (own, mut others, mut rank) = (memory.candidates.load(lane), 0, 0);
    loop {
        for nth in 0..4 {
            rank += u32::from(memory.candidates.load(others + nth) < own);
        }
        others += 4;
        if others >= listed {
            break;
        }
    }
    if lane < listed {
        memory.ranked.store(rank, own as u32);
    }
    warp::sync(ALL);

    // Write: each of the first k lanes takes the expert of its rank.
    let slot = memory.ranked.load(lane.min(shape.k - 1));
    let expert = warp::shuffle(ALL, first, slot / items) + slot % items;
    let mut score = f32::from_bits(memory.slots.load(WARP * items + slot));
    // One vote lets the usual token skip all of this.
    if warp::all(ALL, rule.is_by_logits || score < RouterRule::FAINT) {
        let is_faint = !rule.is_by_logits && rule.remakes_faint(takes_all);
        if is_faint {
            score = load_logit(params, u64::from(token) * u64::from(shape.experts) + u64::from(expert));
        }
        if rule.is_by_logits || is_faint {
            let place = [lane, u32::from(lane < shape.k), shape.k];
            ([score], _) =
                activated(rule.scoring, [score], place, memory.slots, || rule.scaling == Scaling::Sum);
        }
    }
    let mut sum = 0.0;
    if rule.scaling == Scaling::Sum {
        // One after the other, as on the CPU: the order changes the last bits.
        let term = if lane < shape.k { score.to_bits() } else { 0 };
        for eight in 0..WARP / 8 {
            for nth in 0..8 {
                sum += f32::from_bits(warp::shuffle(ALL, term, 8 * eight + nth));
            }
            if 8 * (eight + 1) >= shape.k {
                break;
            }
        }
    }
    write(expert, rule.weight(score, sum));
}

/// Whether a token only pads the batch.
///
/// By a vote the warp stays together even if the numbers change while its lanes read them. All later branches
/// around collectives are uniform.
///
/// # Safety
///
/// All 32 lanes call it together, with one of the call's tokens.
#[inline(always)]
unsafe fn is_padding(params: &RouteParams, token: u32) -> bool {
    let is_flagged =
        params.padding != 0 && Global::<u8>::new(params.padding + u64::from(token), 1).load(0) != 0;
    warp::all(ALL, is_flagged || i64::from(token) >= read(&params.unpadded, 0))
}

/// The call's logit at element `at`.
///
/// # Safety
///
/// There is such an element.
#[inline(always)]
unsafe fn load_logit(params: &RouteParams, at: u64) -> f32 {
    let [bits] = match params.bytes {
        4 => load::<u32, 1>(params.scores + 4 * at, 1, false),
        _ => load::<u16, 1>(params.scores + 2 * at, 1, false),
    };
    widened(bits, params.bytes, params.is_bf16 != 0)
}

/// The bits of `count` elements, then some of these again; for none, those of the first. Aligned elements are
/// read by fours.
///
/// # Safety
///
/// The elements lie at `address`: at least one, or if they are aligned a multiple of four and at least four.
#[inline(always)]
unsafe fn load<T: Scalar, const ITEMS: usize>(address: u64, count: u32, is_aligned: bool) -> [u32; ITEMS] {
    let place = |item: usize| if (item as u32) < count { item as u64 } else { 0 };
    let elements = Global::<T>::new(address, count.max(if is_aligned { 4 } else { 1 }).into());
    if !is_aligned {
        return from_fn(|item| elements.load(place(item)).widen() as u32);
    }
    let mut bits = [0; ITEMS];
    for item in (0..ITEMS).step_by(4) {
        let four = if T::BYTES == 4 {
            elements.load16(place(item)).0
        } else {
            let word = Global::<u64>::new(address + 2 * place(item), 1).load(0);
            from_fn(|nth| u32::from((word >> (16 * nth)) as u16))
        };
        (0..4).for_each(|nth| bits[item + nth] = four[nth]);
    }
    bits
}

/// The scores for a lane's `count` logits, which are those from `first` on of `all`. Its other logits repeat
/// some of `all`.
///
/// If it `may_lift`, they may be a multiple of the scores. Also returns whether a logit of +∞ takes all of a
/// softmax.
///
/// # Safety
///
/// All 32 lanes call it together. `may_lift` gives all the same answer. Nobody uses the first 33 × `ITEMS`
/// words of `scratch`, which are free again afterwards.
#[inline(always)]
unsafe fn activated<const ITEMS: usize>(
    scoring: Scoring,
    logits: [f32; ITEMS],
    [first, count, all]: [u32; 3],
    scratch: Shared<u32>,
    may_lift: impl Fn() -> bool,
) -> ([f32; ITEMS], bool) {
    // A NaN is never the larger.
    let larger = |best, &logit| if logit > best { logit } else { best };
    let largest =
        || number_of(warp::reduce_min(ALL, descending(logits.iter().fold(f32::NEG_INFINITY, larger))));
    let lifted = || {
        // One logit of each lane rules it out for the usual token.
        let is_above = logits[0] >= TAIL;
        if warp::all(ALL, !is_above) {
            let best = largest();
            if RouterRule::can_lift(best) && may_lift() {
                return logits.map(|logit| RouterRule::lifted(logit, best));
            }
        }
        logits
    };
    match scoring {
        Scoring::Given => return (logits, false),
        Scoring::Sigmoid => return (mapped(lifted(), scratch, sigmoid), false),
        Scoring::SqrtSoftplus => return (mapped(lifted(), scratch, sqrt_softplus), false),
        Scoring::Softmax => {}
    }
    let best = largest();
    let terms = mapped(logits, scratch, |logit| softmax_term(logit, best));
    // Whatever the groups are, each lane adds every 32nd term, as the CPU engine does. A gap after 32 terms
    // spreads the stores over the banks.
    for (item, term) in (0..).zip(&terms) {
        if item < count {
            scratch.store(first + item + (first + item) / WARP, term.to_bits());
        }
    }
    warp::sync(ALL);
    let term =
        |nth: u32| scratch.load_below(thread::lane() + (WARP + 1) * nth, thread::lane() + WARP * nth, all, 0);
    let own = (0..ITEMS as u32).fold(0.0, |sum, nth| sum + f32::from_bits(term(nth)));
    let sum = f32::from_bits(warp_reduce(own.to_bits(), |one, other| {
        (f32::from_bits(one) + f32::from_bits(other)).to_bits()
    }));
    warp::sync(ALL);
    (mapped(terms, scratch, |term| term / if sum == 0.0 { 1.0 } else { sum }), best == f32::INFINITY)
}

/// A function of each number. The largest kernel, which few routers need, has a loop for this: unrolled, it
/// takes twice as long to compile.
///
/// # Safety
///
/// As for [`activated`].
#[inline(always)]
unsafe fn mapped<const ITEMS: usize>(
    numbers: [f32; ITEMS],
    scratch: Shared<u32>,
    function: impl Fn(f32) -> f32,
) -> [f32; ITEMS] {
    if ITEMS <= 32 {
        return numbers.map(function);
    }
    let at = |item: u32| item * WARP + thread::lane();
    (0..).zip(&numbers).for_each(|(item, number)| scratch.store(at(item), number.to_bits()));
    for item in 0..opaque(ITEMS as u32) {
        scratch.store(at(item), function(f32::from_bits(scratch.load(at(item)))).to_bits());
    }
    let results = from_fn(|item| f32::from_bits(scratch.load(at(item as u32))));
    warp::sync(ALL);
    results
}

#[inline(always)]
fn best_two<const ITEMS: usize>(keys: &[u32; ITEMS]) -> (u32, u32) {
    keys.iter().fold((NONE, NONE), |(best, second), &key| (best.min(key), second.min(best.max(key))))
}

/// Whether this lane's group is one of the best.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
unsafe fn is_of_best_groups<const ITEMS: usize>(
    params: &RouteParams,
    group: u32,
    keys: &[u32; ITEMS],
) -> bool {
    let (mut best, mut second) = best_two(keys);
    let mut distance = 1u32.wrapping_shl(params.lanes_log2);
    while distance > 1 {
        distance /= 2;
        let [other, its_second] = [best, second].map(|key| warp::shuffle_xor(ALL, key, distance));
        (best, second) = (best.min(other), second.min(its_second).min(best.max(other)));
    }
    let sum = descending(RouterShape::sum(number_of(best), number_of(second)));
    let mut left = if second == NONE || params.rule.is_by_best { best } else { sum };
    repeat(params.shape.best_groups, || {
        let is_tied = left == warp::reduce_min(ALL, left);
        if group == warp::reduce_min(ALL, if is_tied { group } else { NONE }) {
            left = NONE;
        }
    });
    // Also in lanes without a group, which have no experts.
    left == NONE
}

/// This lane's part of `k` to 32 candidates, among which are the `k` best.
///
/// # Safety
///
/// All 32 lanes call it together, and the eligible ones have at least `k` experts.
#[inline(always)]
unsafe fn select<const ITEMS: usize>(keys: &[u32; ITEMS], is_eligible: bool, k: u32) -> Set {
    let best = if is_eligible { best_two(keys).0 } else { NONE };
    let bound = kth_distinct(best, k).0.min(NONE - 1);
    let within = if is_eligible { Set::matching(keys, |key| key <= bound) } else { Set::EMPTY };
    if warp::reduce_add(ALL, within.count()) <= WARP {
        return within;
    }
    let keys = &keys.map(|key| if is_eligible { key } else { NONE });
    // Either few enough reach this bound, or it is the k-th key. Then the first of its ties are enough.
    let bound = bisect_within(keys, warp::reduce_min(ALL, best), bound, k, WARP - k);
    let (within, tied) = (Set::matching(keys, |key| key <= bound), Set::matching(keys, |key| key == bound));
    let room = WARP - warp::reduce_add(ALL, within.without(tied).count());
    within.without(tied.without(tied.take(room.saturating_sub(warp_exclusive_sum(tied.count())))))
}
