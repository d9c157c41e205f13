"""A subclass of SGLang's sampler, which samples with our kernels if a batch has a filter or seeds."""

from contextlib import suppress
from typing import Any

import torch
from sglang.srt.layers import sampler as sglang_sampler
from torch import Tensor

from ._agreement import ProcessGroups, cpu_groups
from ._comparison import ComparableKeys
from ._filter import apply_filters, prepare_filter
from ._log import warn_once
from ._replacement import (
    FALLBACK_ERRORS,
    CallOutcome,
    call_with_fallback,
    fall_back_unless,
    requires_agreement,
    signature_matches,
)
from ._sampler import ROUNDING_TOLERANCE, prepare_sampler, sample_tokens, try_sampler

# SGLang computes top-p over the whole vocabulary, regardless of the other filters.
_TOP_P_AMONG = "vocabulary"


def register() -> bool:
    """Registers `Sampler` with SGLang. Returns whether it has replaced at least one sampling backend."""
    if not signature_matches("the sampler", _forward, sglang_sampler.Sampler.forward):
        return False
    # Reuse the names of SGLang's own backends. Users then need no flag, and the original sampler recognises the name.
    for backend in ("flashinfer", "pytorch"):
        if backend in sglang_sampler._CUSTOM_SAMPLER_FACTORIES:
            warn_once(f"the sampling backend {backend} is left to the plugin that has replaced it")
        else:
            sglang_sampler.register_sampler_backend(backend, Sampler)
    return Sampler in sglang_sampler._CUSTOM_SAMPLER_FACTORIES.values()


def _groups_with_the_same_rows() -> ProcessGroups:
    """Returns the groups whose ranks sample the same rows, like `tp_sync_group` and `cp_sync_group` in SGLang."""
    if not torch.distributed.is_initialized():
        return ()
    parallel = sglang_sampler.get_parallel()
    if not sglang_sampler.is_dp_attention_enabled():
        return cpu_groups([parallel.tp_group])
    return cpu_groups([parallel.attn_tp_group, *([parallel.attn_cp_group] if parallel.attn_cp_size > 1 else [])])


class Sampler(sglang_sampler.Sampler):
    def __init__(self) -> None:
        super().__init__()
        # Look the groups up now, because SGLang switches to other groups while it constructs a draft model.
        self.groups_with_the_same_rows = _groups_with_the_same_rows()
        # Load the kernels now, because the first request with a filter or a seed may arrive at any time.
        if torch.cuda.is_initialized():
            # Ignore errors. They occur again in the first call, which logs the reason.
            with suppress(*FALLBACK_ERRORS):
                prepare_filter(like := torch.empty(0, dtype=torch.float32, device="cuda"))
                prepare_sampler(like)

    def forward(self, logits_output: Any, sampling_info: Any, *args: Any, **kwargs: Any) -> Any:
        original = sglang_sampler.Sampler.forward
        arguments = self, logits_output, sampling_info, *args
        # `facts` is SGLang's host-side summary of the batch, and `truncates` means that some request has a filter.
        facts = sampling_info.facts
        if facts.all_greedy or not (facts.truncates or sampling_info.sampling_seeds is not None):
            return original(*arguments, **kwargs)
        return call_with_fallback("the sampler", _forward, original, *arguments, **kwargs)


@requires_agreement(
    get_groups=lambda self, *_, **__: self.groups_with_the_same_rows,
    trial=lambda self, logits_output, *_, **__: try_sampler(logits_output.next_token_logits),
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
) -> CallOutcome:
    """Replaces SGLang's `Sampler.forward`, and has the same parameters."""
    logits = logits_output.next_token_logits
    batch = sampling_info
    facts = batch.facts
    fall_back_unless(
        self.rl_on_policy_target is None, "a trainer must reproduce its numbers, for --rl-on-policy-target"
    )
    if return_logprob:
        raw_logits = logits if logprob_logits is None else logprob_logits
        ignores_temperature = sglang_sampler.SGLANG_RETURN_ORIGINAL_LOGPROB
        logprobs = (raw_logits if ignores_temperature else raw_logits / batch.temperatures).log_softmax(-1)

    filters = {"temperature": batch.temperatures.view(-1)}
    if facts.need_top_k:
        filters["ks"] = batch.top_ks
    if facts.need_top_p:
        filters["top_p"] = batch.top_ps
    if facts.need_min_p:
        filters["min_p"] = batch.min_ps

    # If any request has a seed, all rows have one, because SGLang generates the missing seeds.
    seeds = {} if batch.sampling_seeds is None else {"seed": batch.sampling_seeds, "position": positions}
    tokens = sample_tokens(logits, facts.max_top_k, top_p_among=_TOP_P_AMONG, **filters, **seeds)
    if return_logprob:
        requested = top_logprobs_nums, token_ids_logprobs
        self.output_logprob_processor.compute_logprobs(logprobs, *requested, tokens).write_output_to(logits_output)
    self._sync_token_ids_across_tp(tokens, batch)
    if (rows := batch.sampling_mask_batch_indices) is not None:
        # Indexing with a tensor makes a copy, so the filters can be applied in place.
        masked_logits = logits[rows]
        row_filters = {name: values[rows] for name, values in filters.items()}
        apply_filters(masked_logits, out=masked_logits, top_p_among=_TOP_P_AMONG, **row_filters)
        weights = masked_logits.div_(batch.temperatures[rows]).softmax(-1)
        capture = sglang_sampler._SamplingMaskCapture(weights, None, None, rows)
        with_logprobs = batch.sampling_support_logprobs_capture_indices
        logits_output.sampling_mask_output = self._build_sampling_mask_output(tokens, capture, with_logprobs)

    def to_keys(tokens: Tensor) -> ComparableKeys:
        """Returns the sorted probabilities of the tokens that our filters keep, for `CLUSTER_TOPK_CHECK`."""
        survives = apply_filters(logits, top_p_among=_TOP_P_AMONG, **filters) > -torch.inf
        # If the sampled token is not among the survivors, clear its row, so that the check fails.
        survives = survives & survives.gather(1, tokens.long()[:, None])
        return ComparableKeys(_probabilities(logits, batch).where(survives, 0).sort(descending=True).values)

    return CallOutcome(tokens, to_keys, lambda our_keys: _reference_keys(logits, batch, our_keys))


def _probabilities(logits: Tensor, batch: Any) -> Tensor:
    return (logits.double() / batch.temperatures).softmax(-1)


def _reference_keys(logits: Tensor, batch: Any, our_keys: ComparableKeys) -> ComparableKeys:
    """Returns the sorted probabilities that SGLang's filters keep, for `CLUSTER_TOPK_CHECK`.

    For a token within rounding error of a threshold, including a top-p of 1, this accepts the decision in `our_keys`.
    """
    min_kept = _probabilities(logits, batch).sort(descending=True).values
    max_kept = min_kept.clone()
    for probabilities, factor in ((min_kept, 1 - ROUNDING_TOLERANCE), (max_kept, 1 + ROUNDING_TOLERANCE)):
        thresholds = batch.top_ks, batch.top_ps * factor, batch.min_ps / factor, batch.facts.need_min_p
        sglang_sampler.top_k_top_p_min_p_filter_sorted_probs_torch(probabilities, *thresholds)
    return ComparableKeys(our_keys.exact.clamp(min_kept, max_kept))
