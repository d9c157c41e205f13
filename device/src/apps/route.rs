//! Group-limited expert routing for mixture-of-experts models, as in DeepSeek-V3. One warp selects the experts of one token.
//!
//! 1. *Load.* Each lane holds neighbouring experts of one group in registers, and turns their logits into scores. So lanes ascend as experts do.
//! 2. *Groups.* The lanes of a group join their two best biased scores by shuffles. The lanes of all but the best groups drop out.
//! 3. *Candidates.* The k-th best of the lanes' best scores is a bound, as in [`warp`](crate::select::warp). At most 32 experts within it are listed.
//! 4. *Write.* Each candidate counts the better ones. The first k get their scores without the bias as weights, scaled if the call asks for it.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, Vec16, opaque};
use crate::primitives::segment::read;
use crate::primitives::set::Set;
use crate::primitives::{warp_exclusive_sum, warp_reduce};
use crate::select::warp::bound::{bisect_within, kth_distinct, repeat};
use cluster_topk_abi::logits::{descending, number_of, sigmoid, softmax_term, sqrt_softplus, widened};
use cluster_topk_abi::params::{RouteParams, RouterShape, Scaling, Scoring};
use core::array::from_fn;

/// The key of no expert. Any other is [`descending`] of a biased score.
const NONE: u32 = u32::MAX;

/// Routes a token by each warp.
///
/// # Safety
///
/// Launched with blocks of [`RouteParams::THREADS`] threads, a warp and its [`RouteParams::warp_bytes`] of dynamic shared memory for each token; `params`
/// describes live device memory. The lanes of a group hold it with `ITEMS` experts each, a multiple of 4.
#[inline(always)]
pub unsafe fn run<const ITEMS: usize>(params: &RouteParams) {
    let (shape, rule, lane, items) = (params.shape, params.rule, thread::lane(), ITEMS as u32);
    let token = thread::block_index() * (RouteParams::THREADS / WARP) + thread::warp_index();
    if token >= params.tokens {
        return;
    }
    let write = |expert: u32, weight: f32| {
        let to = 4 * (u64::from(token) * u64::from(shape.k) + u64::from(lane));
        if lane < shape.k {
            Global::new(params.experts + to, 1).store(0, expert);
            Global::new(params.weights + to, 1).store(0, weight.to_bits());
        }
    };
    // By a vote the warp stays together even if the number changes while its lanes read it. All later branches around collectives are uniform.
    if warp::all(ALL, i64::from(token) >= read(&params.unpadded, 0)) {
        return write(RouteParams::NO_EXPERT, 0.0);
    }
    let group = lane.wrapping_shr(params.lanes_log2);
    let within = (lane - group.wrapping_shl(params.lanes_log2)) * items;
    let first = group * params.group_size + within;
    let count = if group < shape.groups { params.group_size.saturating_sub(within).min(items) } else { 0 };

    let is_aligned = params.is_aligned != 0;
    let bias = match params.bias {
        0 => [0; ITEMS],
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
    // The keys of all lanes' items, then their scores.
    let slots = Shared::<u32>::carve(front, 2 * WARP * items);
    let candidates = Shared::<u64>::carve(front + 8 * WARP * items, WARP);
    // The slot of each rank, then the number of candidates.
    let ranked = Shared::<u32>::carve(front + 8 * WARP * (items + 1), WARP + 1);
    if lane == 0 {
        ranked.store(WARP, 0);
    }
    if !rule.is_by_logits {
        scores = activated(rule.scoring, scores, [first, count, shape.experts], slots);
    }
    let keys: [u32; ITEMS] = from_fn(|item| {
        let biased = RouterShape::sum(scores[item], f32::from_bits(bias[item]));
        if (item as u32) < count { descending(biased) } else { NONE }
    });
    for item in (0..ITEMS).step_by(4) {
        let slot = lane * items + item as u32;
        slots.store16(slot, Vec16(from_fn(|nth| keys[item + nth])));
        slots.store16(WARP * items + slot, Vec16(from_fn(|nth| scores[item + nth].to_bits())));
    }
    warp::sync(ALL);

    let is_eligible = shape.groups == 1 || is_of_best_groups(params, group, &keys);
    let own = select(&keys.map(|key| if is_eligible { key } else { NONE }), shape.k);
    let mut at = ranked.fetch_add(WARP, own.count());
    own.each(|item| {
        let slot = lane * items + item;
        candidates.store(at, u64::from(slots.load(slot)) << 32 | u64::from(slot));
        at += 1;
    });
    warp::sync(ALL);
    let listed = ranked.load(WARP);
    let (own, mut other, mut rank) = (candidates.load(lane.min(listed - 1)), 0, 0);
    repeat(listed, || {
        rank += u32::from(candidates.load(other) < own);
        other += 1;
    });
    if lane < listed {
        ranked.store(rank, own as u32);
    }
    warp::sync(ALL);

    let slot = ranked.load(lane.min(shape.k - 1));
    let expert = warp::shuffle(ALL, first, slot / items) + slot % items;
    let mut score = f32::from_bits(slots.load(WARP * items + slot));
    if rule.is_by_logits {
        [score] = activated(rule.scoring, [score], [lane, u32::from(lane < shape.k), shape.k], slots);
    }
    let (mut sum, mut rank) = (0.0, 0);
    if rule.scaling == Scaling::Sum {
        // One after the other, as on the CPU: the order changes the last bits.
        repeat(shape.k, || {
            sum += f32::from_bits(warp::shuffle(ALL, score.to_bits(), rank));
            rank += 1;
        });
    }
    write(expert, rule.weight(score, sum));
}

/// The bits of `count` elements, then zeros. If they are aligned, they fill whole words of 8 bytes.
///
/// # Safety
///
/// The elements lie at `address`.
#[inline(always)]
unsafe fn load<T: Scalar, const ITEMS: usize>(address: u64, count: u32, is_aligned: bool) -> [u32; ITEMS] {
    if !is_aligned {
        let elements = Global::<T>::new(address, count.into());
        return from_fn(
            |item| if (item as u32) < count { elements.load(item as u64).widen() as u32 } else { 0 },
        );
    }
    let per_word = 8 / T::BYTES;
    let words = Global::<u64>::new(address, (count / per_word).into());
    let words: [u64; ITEMS] = from_fn(|word| {
        if word < ITEMS / per_word as usize && word as u32 * per_word < count {
            words.load(word as u64)
        } else {
            0
        }
    });
    let per_word = per_word as usize;
    from_fn(|item| T::truncate(words[item / per_word] >> (64 / per_word * (item % per_word))).widen() as u32)
}

/// The scores for a lane's `count` logits, which are those from `first` on of `all`.
///
/// # Safety
///
/// All 32 lanes call it together. Nobody uses the first 33 × `ITEMS` words of `scratch`, which are free again afterwards.
#[inline(always)]
unsafe fn activated<const ITEMS: usize>(
    scoring: Scoring,
    logits: [f32; ITEMS],
    [first, count, all]: [u32; 3],
    scratch: Shared<u32>,
) -> [f32; ITEMS] {
    match scoring {
        Scoring::Given => return logits,
        Scoring::Sigmoid => return mapped(logits, scratch, sigmoid),
        Scoring::SqrtSoftplus => return mapped(logits, scratch, sqrt_softplus),
        Scoring::Softmax => {}
    }
    // A NaN is never the larger.
    let larger = |best, (item, &logit)| if item < count && logit > best { logit } else { best };
    let best =
        number_of(warp::reduce_min(ALL, descending((0..).zip(&logits).fold(f32::NEG_INFINITY, larger))));
    let terms = mapped(logits, scratch, |logit| softmax_term(logit, best));
    // Whatever the groups are, each lane adds every 32nd term, as the CPU engine does. A gap after 32 terms spreads the stores over the banks.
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
    mapped(terms, scratch, |term| term / if sum == 0.0 { 1.0 } else { sum })
}

/// A function of each number. The largest kernel, which few routers need, has a loop for this: unrolled, it takes twice as long to compile.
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
    let (mut best, mut second) = (NONE, NONE);
    for &key in keys {
        (best, second) = (best.min(key), second.min(best.max(key)));
    }
    for step in 0..params.lanes_log2 {
        let [other, its_second] =
            [best, second].map(|key| warp::shuffle_xor(ALL, key, 1u32.wrapping_shl(step)));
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
/// All 32 lanes call it together, and have at least `k` experts.
#[inline(always)]
unsafe fn select<const ITEMS: usize>(keys: &[u32; ITEMS], k: u32) -> Set {
    let best = keys.iter().fold(NONE, |best, &key| best.min(key));
    let bound = kth_distinct(best, k).0.min(NONE - 1);
    let within = Set::matching(keys, |key| key <= bound);
    if warp::reduce_add(ALL, within.count()) <= WARP {
        return within;
    }
    // Either few enough reach this bound, or it is the k-th key. Then the first of its ties are enough.
    let bound = bisect_within(keys, warp::reduce_min(ALL, best), bound, k, WARP - k);
    let (within, tied) = (Set::matching(keys, |key| key <= bound), Set::matching(keys, |key| key == bound));
    let room = WARP - warp::reduce_add(ALL, within.without(tied).count());
    within.without(tied.without(tied.take(room.saturating_sub(warp_exclusive_sum(tied.count())))))
}
