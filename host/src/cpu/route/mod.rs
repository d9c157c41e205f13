//! Group-limited expert routing: the best groups of experts, then the best experts of these, for each token.
//!
//! Each step is taken for a [`RouterTile`] of tokens, which stays in the cache. The engine's own selection finds
//! the groups and the experts.

mod groups;
mod scores;
mod selector;
mod tile;
mod weights;

use crate::call::RouteCall;
use crate::cpu::engine::Cpu;
use crate::cpu::runtime::scratch::check_allocatable;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::cpu::runtime::workers::MIN_KEYS_PER_TASK;
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use crate::key::{Direction, KeyType};
use crate::logit::convert_logits_to_f32;
use crate::memory::HostMemory;
use crate::requirement::Contract;
use crate::segments::Segments;
use cluster_topk_abi::params::{RouteParams, RouterConfig, RouterShape, Scoring};
use core::iter::repeat_with;
use groups::RouterGroupScratch;
use scores::RouterScores;
use selector::RouterSelector;
use std::sync::OnceLock;
use tile::{LANES, RouterTile, TileView};
use weights::RouterWeightScratch;

/// About the scores of a tile. Smaller tiles would fit a faster cache, but the calls of the selection take
/// longer.
const SCORES_PER_TILE: usize = 16_384;

/// It is inlined, so that only a program that routes compiles the selection for `f32`.
#[inline]
pub(crate) fn route(cpu: &Cpu, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
    in_default_float_mode(|| route_with_selector(RouterSelector(super::run::<f32>), cpu, call))
}

/// The bytes of a worker's tiles.
pub(crate) const fn scratch_bytes(shape: RouterShape) -> u64 {
    tile_scratch_bytes(shape, tokens_per_tile(shape))
}

/// The same for tiles of so many `tokens`.
const fn tile_scratch_bytes(shape: RouterShape, tokens: usize) -> u64 {
    let floats = 3 * shape.experts + 5 * shape.k + 4 * shape.groups;
    (size_of::<f32>() * tokens) as u64 * floats as u64
}

const fn tokens_per_tile(shape: RouterShape) -> usize {
    (SCORES_PER_TILE / shape.experts as usize).next_multiple_of(LANES)
}

fn route_with_selector(
    selector: RouterSelector,
    cpu: &Cpu,
    call: RouteCall<'_, '_, HostMemory>,
) -> Result<(), Error> {
    let RouteCall {
        shape,
        tokens,
        scores: input_bytes,
        score_type,
        config,
        unpadded_token_count,
        padding_flags,
        ..
    } = call;
    let (tokens, row, k) = (tokens as usize, shape.experts as usize, shape.k as usize);
    if tokens == 0 || k == 0 {
        call.softmax_out.unwrap_or_default().fill(0.0);
        return Ok(());
    }
    let count = unpadded_token_count.and_then(|count| count.get(0));
    let routed = count.map_or(tokens, |count| count.clamp(0, tokens as i128) as usize);
    // A single token may have any pitch.
    let output_pitch = if tokens == 1 { k } else { call.output_pitch };
    let tiles = routed.div_ceil(tokens_per_tile(shape));
    let of_thread = tile_scratch_bytes(shape, routed.min(tokens_per_tile(shape)));
    let of_bias = size_of::<f32>() * row * (1 + 2 * LANES.min(tokens));
    let threads = cpu.threads().min(tiles);
    check_allocatable(of_thread * threads as u64 + of_bias as u64, threads)?;
    let bias = call.bias.map_or_else(|| vec![0.0; row], |bias| bias[..row].to_vec());
    let has_bias = bias.iter().any(|&bias| bias != 0.0);
    let mut bias = bias.repeat(LANES.min(tokens));
    bias.resize(bias.len().next_multiple_of(LANES), 0.0);
    let router = RouterContext {
        selector,
        shape,
        config,
        input_bytes,
        score_type,
        bias: &bias,
        has_bias,
        output_pitch,
    };

    let tokens_of_a_part = match cpu.threads() {
        1 => tokens,
        // Each part allocates its tiles, so there are only enough to keep the threads busy.
        threads => (MIN_KEYS_PER_TASK as usize / row)
            .max(routed / (4 * threads))
            .next_multiple_of(tokens_per_tile(shape)),
    };
    let written = routed.checked_sub(1).map_or(0, |others| others * output_pitch + k);
    let (experts, weights, of_part) =
        (call.experts, call.weights, output_pitch.saturating_mul(tokens_of_a_part));
    let parts = experts[..written].chunks_mut(of_part).zip(weights[..written].chunks_mut(of_part));
    let (softmax, of_routed) = (call.softmax_out.unwrap_or_default(), routed * row);
    let (softmax, behind) = softmax.split_at_mut(of_routed.min(softmax.len()));
    behind.fill(0.0);
    let parts = parts.zip(softmax.chunks_mut(tokens_of_a_part * row).chain(repeat_with(Default::default)));
    let failure = OnceLock::new();
    cpu.for_each_part(&mut Vec::from_iter(parts), routed as u64 * row as u64, 1, |first, parts| {
        for (part, ((experts, weights), softmax)) in (first..).zip(parts) {
            if let Err(error) = router.route_part(part * tokens_of_a_part, experts, weights, softmax) {
                failure.get_or_init(|| error);
            }
        }
    });
    let flagged =
        padding_flags.into_iter().flat_map(|flags| (0..routed).filter(move |&token| flags[token] != 0));
    for token in flagged.chain(routed..tokens) {
        experts[token * output_pitch..][..k].fill(RouteParams::NO_EXPERT);
        weights[token * output_pitch..][..k].fill(0.0);
    }
    failure.into_inner().map_or(Ok(()), Err)
}

/// What all tokens of a call share.
struct RouterContext<'a> {
    selector: RouterSelector,
    shape: RouterShape,
    config: RouterConfig,
    /// The bytes of the scores or logits.
    input_bytes: &'a [u8],
    score_type: KeyType,
    /// The bias, or zeros, for so many tokens that it ends with a vector, or for all.
    bias: &'a [f32],
    has_bias: bool,
    output_pitch: usize,
}

impl RouterContext<'_> {
    /// Routes the tokens from `first` on that the outputs have rows for. `softmax` may be empty.
    fn route_part(
        &self,
        first: usize,
        experts: &mut [u32],
        weights: &mut [f32],
        softmax: &mut [f32],
    ) -> Result<(), Error> {
        let &Self { selector, shape, config, output_pitch, .. } = self;
        let (k, step) = (shape.k as usize, tokens_per_tile(shape));
        let is_activated = !config.selects_by_logits && config.scoring != Scoring::Precomputed;
        let (mut copy, mut scores, mut selected) =
            (RouterTile::default(), RouterScores::default(), Vec::new());
        let (mut groups, mut weighing) = (RouterGroupScratch::default(), RouterWeightScratch::default());
        let of_tile = output_pitch.saturating_mul(step);
        let outputs = experts.chunks_mut(of_tile).zip(weights.chunks_mut(of_tile));
        let mut softmax = softmax.chunks_mut(step * shape.experts as usize);
        for (first, (experts, weights)) in (first..).step_by(step).zip(outputs) {
            let given = self.load_input_rows(first, experts.len().div_ceil(output_pitch), &mut copy);
            if is_activated {
                scores.compute(config.scoring, !self.has_bias, given);
                softmax.next().into_iter().for_each(|out| scores.copy_softmax(out));
            }
            let RouterScores { tile, spare_tile, .. } = &mut scores;
            let unbiased = if is_activated { tile.view() } else { given };
            // The sum also turns a NaN into −∞. No activation gives one.
            let keys = if self.has_bias || !is_activated || shape.groups > 1 {
                dispatch(AddBiasOp { scores: unbiased, bias: self.bias, keys: spare_tile });
                groups.keep_best_groups(selector, shape, config, spare_tile)?;
                spare_tile.view()
            } else {
                unbiased
            };
            selected.resize(keys.row_count * k, 0);
            let rows = Segments::rows(keys.as_slice(), keys.row_count, keys.row_len);
            selector.select_indices(Direction::Largest, rows, k, Contract::DEFAULT, &mut selected)?;
            copy_rows(&selected, k, experts, output_pitch);
            copy_rows(
                weighing.compute(config, given, unbiased, &selected).as_slice(),
                k,
                weights,
                output_pitch,
            );
        }
        Ok(())
    }

    /// What is given for so many `tokens` from `first` on: where it lies, or else in `copy`.
    fn load_input_rows<'t>(&'t self, first: usize, tokens: usize, copy: &'t mut RouterTile) -> TileView<'t> {
        let row = self.shape.experts as usize;
        let row_bytes = row * self.score_type.width().bytes() as usize;
        let bytes = &self.input_bytes[first * row_bytes..];
        if self.score_type == KeyType::F32
            && let Some(rows) = TileView::try_new(bytemuck::cast_slice(bytes), tokens, row)
        {
            return rows;
        }
        convert_logits_to_f32(&bytes[..tokens * row_bytes], self.score_type, copy.reshape(tokens, row));
        copy.view()
    }
}

/// Copies rows of `k` elements to rows that lie `pitch` apart.
fn copy_rows<T: Copy>(from: &[T], k: usize, to: &mut [T], pitch: usize) {
    if pitch == k {
        return to.copy_from_slice(from);
    }
    from.chunks_exact(k).zip(to.chunks_mut(pitch)).for_each(|(from, to)| to[..k].copy_from_slice(from));
}

struct AddBiasOp<'a> {
    scores: TileView<'a>,
    bias: &'a [f32],
    keys: &'a mut RouterTile,
}

impl SimdOp for AddBiasOp<'_> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        self.keys.map_with_pattern(self.scores, self.bias, RouterShape::add_scores);
    }
}
