"""SGLang's sampler, with our draw for the batches that have a filter or seeds."""

from contextlib import suppress
from typing import Any

import torch
from sglang.srt.layers import sampler as theirs
from torch import Tensor

from ._agreement import Groups, cpu_groups
from ._comparison import Keys
from ._draw import ROUNDING, drawn, prepare_draw, try_draw
from ._filter import filtered, prepare_filter
from ._log import warn_once
from ._replacement import REFUSALS, Served, expect, fits, on_all_ranks, serve

# Their top-p does not depend on the other filters.
_TOP_P_AMONG = "vocabulary"


def register() -> bool:
    if not fits("the sampler", _forward, theirs.Sampler.forward):
        return False
    # Under the names of their own backends, so that no flag is needed, and the original knows what to do.
    for backend in ("flashinfer", "pytorch"):
        if backend in theirs._CUSTOM_SAMPLER_FACTORIES:
            warn_once(f"the sampling backend {backend} is left to the plugin that has replaced it")
        else:
            theirs.register_sampler_backend(backend, Sampler)
    return Sampler in theirs._CUSTOM_SAMPLER_FACTORIES.values()


def _groups_with_the_same_rows() -> Groups:
    """As their sampler chooses its `tp_sync_group` and `cp_sync_group`."""
    if not torch.distributed.is_initialized():
        return ()
    parallel = theirs.get_parallel()
    if not theirs.is_dp_attention_enabled():
        return cpu_groups([parallel.tp_group])
    return cpu_groups([parallel.attn_tp_group, *([parallel.attn_cp_group] if parallel.attn_cp_size > 1 else [])])


class Sampler(theirs.Sampler):
    def __init__(self) -> None:
        super().__init__()
        # A draft model is built with groups of its own.
        self.groups_with_the_same_rows = _groups_with_the_same_rows()
        # The first request with a filter or a seed may come at any time.
        if torch.cuda.is_initialized():
            # What fails here fails again in the first call, which says why.
            with suppress(*REFUSALS):
                prepare_filter(like := torch.empty(0, dtype=torch.float32, device="cuda"))
                prepare_draw(like)

    def forward(self, logits_output: Any, sampling_info: Any, *args: Any, **kwargs: Any) -> Any:
        original = theirs.Sampler.forward
        arguments = self, logits_output, sampling_info, *args
        facts = sampling_info.facts
        if facts.all_greedy or not (facts.truncates or sampling_info.sampling_seeds is not None):
            return original(*arguments, **kwargs)
        return serve("the sampler", _forward, original, *arguments, **kwargs)


@on_all_ranks(
    groups=lambda self, *_, **__: self.groups_with_the_same_rows,
    trial=lambda self, logits_output, *_, **__: try_draw(logits_output.next_token_logits),
)
def _forward(
    self: Any,
    logits_output: Any,
    sampling_info: Any,
    return_logprob: bool,
    top_logprobs_nums: list[int],
    token_ids_logprobs: list[Any],
    positions: Tensor,
    *,
    logprob_logits: Tensor | None = None,
    forward_batch: Any = None,
) -> Served:
    logits = logits_output.next_token_logits
    batch = sampling_info
    facts = batch.facts
    expect(self.rl_on_policy_target is None, "a trainer must reproduce its numbers, for --rl-on-policy-target")
    if return_logprob:
        whole = logits if logprob_logits is None else logprob_logits
        logprobs = (whole if theirs.SGLANG_RETURN_ORIGINAL_LOGPROB else whole / batch.temperatures).log_softmax(-1)

    rule = {"temperature": batch.temperatures.view(-1)}
    if facts.need_top_k:
        rule["ks"] = batch.top_ks
    if facts.need_top_p:
        rule["top_p"] = batch.top_ps
    if facts.need_min_p:
        rule["min_p"] = batch.min_ps

    # In a batch with seeds every row has one: SGLang makes up those that the requests lack.
    seeds = {} if batch.sampling_seeds is None else {"seed": batch.sampling_seeds, "position": positions}
    tokens = drawn(logits, facts.max_top_k, top_p_among=_TOP_P_AMONG, **rule, **seeds)
    if return_logprob:
        wanted = top_logprobs_nums, token_ids_logprobs
        self.output_logprob_processor.compute_logprobs(logprobs, *wanted, tokens).write_output_to(logits_output)
    self._sync_token_ids_across_tp(tokens, batch)
    if (rows := batch.sampling_mask_batch_indices) is not None:
        # Indexing by a tensor makes a copy.
        survivors = logits[rows]
        of_rows = {name: each[rows] for name, each in rule.items()}
        filtered(survivors, out=survivors, top_p_among=_TOP_P_AMONG, **of_rows)
        weights = survivors.div_(batch.temperatures[rows]).softmax(-1)
        capture = theirs._SamplingMaskCapture(weights, None, None, rows)
        with_logprobs = batch.sampling_support_logprobs_capture_indices
        logits_output.sampling_mask_output = self._build_sampling_mask_output(tokens, capture, with_logprobs)

    def keys(tokens: Tensor) -> Keys:
        survives = filtered(logits, top_p_among=_TOP_P_AMONG, **rule) > -torch.inf
        # A token from elsewhere spoils its row.
        survives = survives & survives.gather(1, tokens.long()[:, None])
        return Keys(_probabilities(logits, batch).where(survives, 0).sort(descending=True).values)

    return Served(tokens, keys, lambda ours: _reference(logits, batch, ours))


def _probabilities(logits: Tensor, batch: Any) -> Tensor:
    return (logits.double() / batch.temperatures).softmax(-1)


def _reference(logits: Tensor, batch: Any, ours: Keys) -> Keys:
    """What their filter keeps. A token within rounding of a limit, also of a top-p of 1, counts as ours has decided."""
    fewest = _probabilities(logits, batch).sort(descending=True).values
    most = fewest.clone()
    for each, factor in ((fewest, 1 - ROUNDING), (most, 1 + ROUNDING)):
        limits = batch.top_ks, batch.top_ps * factor, batch.min_ps / factor, batch.facts.need_min_p
        theirs.top_k_top_p_min_p_filter_sorted_probs_torch(each, *limits)
    return Keys(ours.exact.clamp(fewest, most))
