//! Group-limited expert routing: the best groups of experts, then the best experts of these, for each token.
//!
//! Each step is taken for a [`Tile`] of tokens, which stays in the cache. The engine's own selection finds
//! the groups and the experts.

mod groups;
mod scores;
mod selector;
mod tile;
mod weights;

use crate::call::RouteCall;
use crate::cpu::engine::Cpu;
use crate::cpu::runtime::scratch::expect_free;
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::cpu::runtime::workers::MIN_KEYS_PER_TASK;
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use crate::key::{Direction, KeyType};
use crate::logit::widen;
use crate::memory::HostMemory;
use crate::requirement::Contract;
use crate::segments::Segments;
use cluster_topk_abi::params::{RouteParams, RouterConfig, RouterShape, Scoring};
use core::iter::repeat_with;
use groups::Groups;
use scores::Scores;
use selector::Selector;
use std::sync::OnceLock;
use tile::{LANES, Rows, Tile};
use weights::Weights;

/// About the scores of a tile. Smaller tiles would fit a faster cache, but the calls of the selection take
/// longer.
const SCORES_OF_A_TILE: usize = 16_384;

/// It is inlined, so that only a program that routes compiles the selection for `f32`.
#[inline]
pub(crate) fn route(cpu: &Cpu, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
    in_default_float_mode(|| route_by(Selector(super::run::<f32>), cpu, call))
}

/// The bytes of a worker's tiles.
pub(crate) const fn scratch_bytes(shape: RouterShape) -> u64 {
    scratch_bytes_for(shape, tokens_of_a_tile(shape))
}

/// The same for tiles of so many `tokens`.
const fn scratch_bytes_for(shape: RouterShape, tokens: usize) -> u64 {
    let floats = 3 * shape.experts + 5 * shape.k + 4 * shape.groups;
    (size_of::<f32>() * tokens) as u64 * floats as u64
}

const fn tokens_of_a_tile(shape: RouterShape) -> usize {
    (SCORES_OF_A_TILE / shape.experts as usize).next_multiple_of(LANES)
}

fn route_by(selector: Selector, cpu: &Cpu, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
    let RouteCall { shape, tokens, scores: given, score_type, rule, unpadded, padding, .. } = call;
    let (tokens, row, k) = (tokens as usize, shape.experts as usize, shape.k as usize);
    if tokens == 0 || k == 0 {
        call.softmax.unwrap_or_default().fill(0.0);
        return Ok(());
    }
    let count = unpadded.and_then(|count| count.get(0));
    let routed = count.map_or(tokens, |count| count.clamp(0, tokens as i128) as usize);
    // A single token may have any pitch.
    let pitch = if tokens == 1 { k } else { call.pitch };
    let tiles = routed.div_ceil(tokens_of_a_tile(shape));
    let of_thread = scratch_bytes_for(shape, routed.min(tokens_of_a_tile(shape)));
    let of_bias = size_of::<f32>() * row * (1 + 2 * LANES.min(tokens));
    let threads = cpu.threads().min(tiles);
    expect_free(of_thread * threads as u64 + of_bias as u64, threads)?;
    let bias = call.bias.map_or_else(|| vec![0.0; row], |bias| bias[..row].to_vec());
    let has_bias = bias.iter().any(|&bias| bias != 0.0);
    let mut bias = bias.repeat(LANES.min(tokens));
    bias.resize(bias.len().next_multiple_of(LANES), 0.0);
    let router = Router { selector, shape, rule, given, score_type, bias: &bias, has_bias, pitch };

    let tokens_of_a_part = match cpu.threads() {
        1 => tokens,
        // Each part allocates its tiles, so there are only enough to keep the threads busy.
        threads => (MIN_KEYS_PER_TASK as usize / row)
            .max(routed / (4 * threads))
            .next_multiple_of(tokens_of_a_tile(shape)),
    };
    let written = routed.checked_sub(1).map_or(0, |others| others * pitch + k);
    let (experts, weights, of_part) = (call.experts, call.weights, pitch.saturating_mul(tokens_of_a_part));
    let parts = experts[..written].chunks_mut(of_part).zip(weights[..written].chunks_mut(of_part));
    let (softmax, of_routed) = (call.softmax.unwrap_or_default(), routed * row);
    let (softmax, behind) = softmax.split_at_mut(of_routed.min(softmax.len()));
    behind.fill(0.0);
    let parts = parts.zip(softmax.chunks_mut(tokens_of_a_part * row).chain(repeat_with(Default::default)));
    let failure = OnceLock::new();
    cpu.share(&mut Vec::from_iter(parts), routed as u64 * row as u64, 1, |first, parts| {
        for (part, ((experts, weights), softmax)) in (first..).zip(parts) {
            if let Err(error) = router.route_part(part * tokens_of_a_part, experts, weights, softmax) {
                failure.get_or_init(|| error);
            }
        }
    });
    let flagged = padding.into_iter().flat_map(|flags| (0..routed).filter(move |&token| flags[token] != 0));
    for token in flagged.chain(routed..tokens) {
        experts[token * pitch..][..k].fill(RouteParams::NO_EXPERT);
        weights[token * pitch..][..k].fill(0.0);
    }
    failure.into_inner().map_or(Ok(()), Err)
}

/// What all tokens of a call share.
struct Router<'a> {
    selector: Selector,
    shape: RouterShape,
    rule: RouterConfig,
    /// The bytes of the scores or logits.
    given: &'a [u8],
    score_type: KeyType,
    /// The bias, or zeros, for so many tokens that it ends with a vector, or for all.
    bias: &'a [f32],
    has_bias: bool,
    pitch: usize,
}

impl Router<'_> {
    /// Routes the tokens from `first` on that the outputs have rows for. `softmax` may be empty.
    fn route_part(
        &self,
        first: usize,
        experts: &mut [u32],
        weights: &mut [f32],
        softmax: &mut [f32],
    ) -> Result<(), Error> {
        let &Self { selector, shape, rule, pitch, .. } = self;
        let (k, step) = (shape.k as usize, tokens_of_a_tile(shape));
        let is_activated = !rule.selects_by_logits && rule.scoring != Scoring::Precomputed;
        let (mut copy, mut scores, mut selected) = (Tile::default(), Scores::default(), Vec::new());
        let (mut groups, mut weighing) = (Groups::default(), Weights::default());
        let of_tile = pitch.saturating_mul(step);
        let outputs = experts.chunks_mut(of_tile).zip(weights.chunks_mut(of_tile));
        let mut softmax = softmax.chunks_mut(step * shape.experts as usize);
        for (first, (experts, weights)) in (first..).step_by(step).zip(outputs) {
            let given = self.given(first, experts.len().div_ceil(pitch), &mut copy);
            if is_activated {
                scores.activate(rule.scoring, !self.has_bias, given);
                softmax.next().into_iter().for_each(|out| scores.copy_softmax(out));
            }
            let Scores { tile, spare, .. } = &mut scores;
            let unbiased = if is_activated { tile.rows() } else { given };
            // The sum also turns a NaN into −∞. No activation gives one.
            let keys = if self.has_bias || !is_activated || shape.groups > 1 {
                dispatch(AddBias { scores: unbiased, bias: self.bias, keys: spare });
                groups.keep_best(selector, shape, rule, spare)?;
                spare.rows()
            } else {
                unbiased
            };
            selected.resize(keys.count * k, 0);
            let rows = Segments::rows(keys.all(), keys.count, keys.length);
            selector.indices(Direction::Largest, rows, k, Contract::DEFAULT, &mut selected)?;
            copy_rows(&selected, k, experts, pitch);
            copy_rows(weighing.of(rule, given, unbiased, &selected).all(), k, weights, pitch);
        }
        Ok(())
    }

    /// What is given for so many `tokens` from `first` on: where it lies, or else in `copy`.
    fn given<'t>(&'t self, first: usize, tokens: usize, copy: &'t mut Tile) -> Rows<'t> {
        let row = self.shape.experts as usize;
        let row_bytes = row * self.score_type.width().bytes() as usize;
        let bytes = &self.given[first * row_bytes..];
        if self.score_type == KeyType::F32
            && let Some(rows) = Rows::of(bytemuck::cast_slice(bytes), tokens, row)
        {
            return rows;
        }
        widen(&bytes[..tokens * row_bytes], self.score_type, copy.reshape(tokens, row));
        copy.rows()
    }
}

/// Copies rows of `k` elements to rows that lie `pitch` apart.
fn copy_rows<T: Copy>(from: &[T], k: usize, to: &mut [T], pitch: usize) {
    if pitch == k {
        return to.copy_from_slice(from);
    }
    from.chunks_exact(k).zip(to.chunks_mut(pitch)).for_each(|(from, to)| to[..k].copy_from_slice(from));
}

struct AddBias<'a> {
    scores: Rows<'a>,
    bias: &'a [f32],
    keys: &'a mut Tile,
}

impl Vectorized for AddBias<'_> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        self.keys.map_beside(self.scores, self.bias, RouterShape::add_scores);
    }
}
