//! Group-limited expert routing. For each token, it finds the best groups of experts, and then the best
//! experts within those groups.
//!
//! Each step processes a whole [tile](RouterTile) of tokens, which is small enough to stay in the cache. The
//! groups and the experts are found by the engine's ordinary selection.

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

/// The approximate number of scores in a tile. Smaller tiles would fit in a faster cache, but would need more
/// calls of the selection, which takes longer overall.
const SCORES_PER_TILE: usize = 16_384;

/// Runs a routing call. This function is inlined so that the selection for `f32` is compiled only in programs
/// that use routing. The rest of the router is not inlined, and receives that selection as a function
/// pointer.
#[inline]
pub(crate) fn route(cpu: &Cpu, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
    route_with_selector(RouterSelector(super::run::<f32>), cpu, call)
}

/// Returns the scratch memory of one thread, for full tiles.
pub(crate) const fn scratch_bytes(shape: RouterShape) -> u64 {
    tile_scratch_bytes(shape, tokens_per_tile(shape))
}

/// Returns the scratch memory of one thread, for tiles of this many `tokens`.
const fn tile_scratch_bytes(shape: RouterShape, tokens: usize) -> u64 {
    // The tiles and lists of `route_part`, grouped by whether they have an element for each expert, each
    // selected expert or each group.
    let floats_per_token = 3 * shape.experts + 5 * shape.k + 4 * shape.groups;
    (size_of::<f32>() * tokens) as u64 * floats_per_token as u64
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
    let tokens = tokens as usize;
    let expert_count = shape.experts as usize;
    let k = shape.k as usize;
    if tokens == 0 || k == 0 {
        call.softmax_out.unwrap_or_default().fill(0.0);
        return Ok(());
    }
    let unpadded_count = unpadded_token_count.and_then(|counts| counts.get(0));
    // The tokens from `routed_tokens` on are padding, and get no experts.
    let routed_tokens = unpadded_count.map_or(tokens, |count| count.clamp(0, tokens as i128) as usize);
    // With a single token the pitch has no effect, so the caller may have passed any value.
    let output_pitch = if tokens == 1 { k } else { call.output_pitch };
    let tile_count = routed_tokens.div_ceil(tokens_per_tile(shape));
    let bytes_per_thread = tile_scratch_bytes(shape, routed_tokens.min(tokens_per_tile(shape)));
    // The copy of the bias, and its repetition for `LANES` tokens, which may double when it is padded.
    let bias_bytes = size_of::<f32>() * expert_count * (1 + 2 * LANES.min(tokens));
    let threads = cpu.threads().min(tile_count);
    check_allocatable(bytes_per_thread * threads as u64 + bias_bytes as u64, threads)?;
    let bias = call.bias.map_or_else(|| vec![0.0; expert_count], |bias| bias[..expert_count].to_vec());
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

    let tokens_per_part = match cpu.threads() {
        1 => tokens,
        // Each part allocates its own tiles, so use only as many parts as it takes to keep the threads busy.
        _ => (MIN_KEYS_PER_TASK as usize / expert_count)
            .max(routed_tokens / cpu.task_count())
            .next_multiple_of(tokens_per_tile(shape)),
    };
    let output_len = routed_tokens.checked_sub(1).map_or(0, |last_token| last_token * output_pitch + k);
    let experts = call.experts;
    let weights = call.weights;
    let outputs_per_part = output_pitch.saturating_mul(tokens_per_part);
    let parts = experts[..output_len]
        .chunks_mut(outputs_per_part)
        .zip(weights[..output_len].chunks_mut(outputs_per_part));
    let softmax = call.softmax_out.unwrap_or_default();
    let routed_scores = routed_tokens * expert_count;
    let (softmax, padding_softmax) = softmax.split_at_mut(routed_scores.min(softmax.len()));
    padding_softmax.fill(0.0);
    let parts =
        parts.zip(softmax.chunks_mut(tokens_per_part * expert_count).chain(repeat_with(Default::default)));
    let failure = OnceLock::new();
    cpu.for_each_part(
        &mut Vec::from_iter(parts),
        routed_tokens as u64 * expert_count as u64,
        1,
        |first, parts| {
            for (part, ((experts, weights), softmax)) in (first..).zip(parts) {
                if let Err(error) = router.route_part(part * tokens_per_part, experts, weights, softmax) {
                    failure.get_or_init(|| error);
                }
            }
        },
    );
    let padding_tokens = padding_flags
        .into_iter()
        .flat_map(|flags| (0..routed_tokens).filter(move |&token| flags[token] != 0));
    for token in padding_tokens.chain(routed_tokens..tokens) {
        experts[token * output_pitch..][..k].fill(RouteParams::NO_EXPERT);
        weights[token * output_pitch..][..k].fill(0.0);
    }
    failure.into_inner().map_or(Ok(()), Err)
}

/// The inputs and settings that are common to all tokens of a call.
struct RouterContext<'a> {
    selector: RouterSelector,
    shape: RouterShape,
    config: RouterConfig,
    /// The scores or logits, which have the type `score_type`.
    input_bytes: &'a [u8],
    score_type: KeyType,
    /// The bias of each expert, or zeros. It is repeated for [`LANES`] tokens, so that its length is a whole
    /// number of vectors. If the call has fewer tokens, it is repeated for all of them and then padded.
    bias: &'a [f32],
    /// Whether any bias is nonzero.
    has_bias: bool,
    output_pitch: usize,
}

impl RouterContext<'_> {
    /// Routes consecutive tokens, one for each row of `experts` and `weights`, starting at `first_token`.
    /// `softmax` is empty unless the call outputs it.
    fn route_part(
        &self,
        first_token: usize,
        experts: &mut [u32],
        weights: &mut [f32],
        softmax: &mut [f32],
    ) -> Result<(), Error> {
        let &Self { selector, shape, config, output_pitch, .. } = self;
        let k = shape.k as usize;
        let tile_tokens = tokens_per_tile(shape);
        let computes_scores = !config.selects_by_logits && config.scoring != Scoring::Precomputed;
        let mut converted = RouterTile::default();
        let mut scores = RouterScores::default();
        let mut selected = Vec::new();
        let mut groups = RouterGroupScratch::default();
        let mut weight_scratch = RouterWeightScratch::default();
        let outputs_per_tile = output_pitch.saturating_mul(tile_tokens);
        let outputs = experts.chunks_mut(outputs_per_tile).zip(weights.chunks_mut(outputs_per_tile));
        let mut softmax = softmax.chunks_mut(tile_tokens * shape.experts as usize);
        for (first_token, (experts, weights)) in (first_token..).step_by(tile_tokens).zip(outputs) {
            let inputs =
                self.load_input_rows(first_token, experts.len().div_ceil(output_pitch), &mut converted);
            if computes_scores {
                // Without a bias, scaling all scores of a token by the same factor does not change the
                // selection, so the logits may then be shifted.
                scores.compute(config.scoring, !self.has_bias, inputs);
                softmax.next().into_iter().for_each(|out| scores.copy_softmax(out));
            }
            let RouterScores { tile, spare_tile, .. } = &mut scores;
            let unbiased = if computes_scores { tile.view() } else { inputs };
            // Adding the bias also turns NaN into −∞, so it is needed for raw inputs even without a bias.
            // Computed scores are never NaN.
            let keys = if self.has_bias || !computes_scores || shape.groups > 1 {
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
                weight_scratch.compute(config, inputs, unbiased, &selected).as_slice(),
                k,
                weights,
                output_pitch,
            );
        }
        Ok(())
    }

    /// Returns the inputs of `tokens` tokens as `f32`, starting at `first_token`. They are borrowed from the
    /// call's buffer if possible, and otherwise converted into the tile `converted`.
    fn load_input_rows<'t>(
        &'t self,
        first_token: usize,
        tokens: usize,
        converted: &'t mut RouterTile,
    ) -> TileView<'t> {
        let expert_count = self.shape.experts as usize;
        let row_bytes = expert_count * self.score_type.width().bytes() as usize;
        let bytes = &self.input_bytes[first_token * row_bytes..];
        if self.score_type == KeyType::F32
            && let Some(rows) = TileView::try_new(bytemuck::cast_slice(bytes), tokens, expert_count)
        {
            return rows;
        }
        convert_logits_to_f32(
            &bytes[..tokens * row_bytes],
            self.score_type,
            converted.reshape(tokens, expert_count),
        );
        converted.view()
    }
}

/// Copies contiguous rows of `k` elements to rows that are `pitch` elements apart.
fn copy_rows<T: Copy>(from: &[T], k: usize, to: &mut [T], pitch: usize) {
    if pitch == k {
        return to.copy_from_slice(from);
    }
    from.chunks_exact(k).zip(to.chunks_mut(pitch)).for_each(|(from, to)| to[..k].copy_from_slice(from));
}

/// Fills `keys` with the sum of each score and its expert's bias.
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
