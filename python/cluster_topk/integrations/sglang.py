"""The plugin for SGLang. Each function here has the name and the parameters of the one that it replaces."""

import importlib
import pkgutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import torch
from torch import Tensor

from ._filter import filtered, prepare_filter
from ._indexer import keys_at, select_into, unpaged
from ._log import warn_once
from ._replacement import Keys, Served, expect, fits, install_parts, serve
from ._router import keys_of, routed


def install(parts: Sequence[str]) -> None:
    """Replaces some of "indexer", "sampler" and "router". SGLang applies the hooks once its plugins have run."""
    indexer = topk_transform_paged_v2, topk_transform_ragged_v2, topk_transform_packed_v2
    installers = {
        "indexer": lambda: _hook("sglang.kernels.ops.attention.dsv4.topk", *indexer),
        "sampler": _register_sampler,
        "router": lambda: _hook("sglang.kernels.ops.moe.moe_fused_gate", moe_fused_gate),
    }
    install_parts("sglang", "1.0", parts, installers)


def _hook(module: str, *functions: Callable[..., Served]) -> bool:
    from sglang.srt.plugins.hook_registry import HookRegistry, HookType

    def around(ours: Callable[..., Served]) -> Callable[..., Any]:
        name = ours.__name__
        return lambda original, /, *args, **kwargs: serve(name, ours, original, *args, **kwargs)

    known = [ours for ours in functions if fits(ours.__name__, ours, pkgutil.resolve_name(f"{module}:{ours.__name__}"))]
    for ours in known:
        HookRegistry.register(f"{module}.{ours.__name__}", around(ours), HookType.AROUND)
    return bool(known)


# Ties always go to the smaller index, which is what `deterministic` asks for. The plan in `metadata` is not needed.
def topk_transform_paged_v2(
    scores: Tensor,
    seq_lens: Tensor,
    page_tables: Tensor | None,
    out_page_indices: Tensor,
    page_size: int,
    metadata: Tensor,
    out_raw_indices: Tensor | None = None,
    *,
    deterministic: bool = False,
    trigger_at_entry: bool = False,
) -> Served:
    out, raw = out_page_indices, out_raw_indices
    expect(not trigger_at_entry, "trigger_at_entry wants the next kernel to run beside it")
    pages = {} if page_tables is None else {"page_table": page_tables, "page_size": page_size}
    select_into(out, scores, lengths=seq_lens, raw_indices=raw, **pages)

    def keys(_: None) -> Keys:
        found = keys_at(scores, out, out if page_tables is None else unpaged(out, page_tables, page_size, seq_lens))
        return found if raw is None else Keys(torch.cat([found.exact, keys_at(scores, raw, raw).exact], 1))

    return Served(None, keys)


def topk_transform_ragged_v2(
    scores: Tensor,
    seq_lens: Tensor,
    *,
    out_offsets: Tensor,
    out_indices: Tensor,
    row_starts: Tensor | None = None,
    deterministic: bool = False,
) -> Served:
    select_into(out_indices, scores, lengths=seq_lens, starts=row_starts, index_offsets=out_offsets)
    return Served(None, lambda _: keys_at(scores, out_indices, out_indices - out_offsets[:, None], row_starts))


def topk_transform_packed_v2(
    scores: Tensor,
    seq_lens: Tensor,
    page_tables: Tensor,
    out_page_indices: Tensor,
    page_size: int,
    *,
    row_starts: Tensor,
    row_to_batch: Tensor | None = None,
    deterministic: bool = False,
) -> Served:
    out, pages = out_page_indices, {"page_table": page_tables, "page_size": page_size, "page_rows": row_to_batch}
    select_into(out, scores, lengths=seq_lens, starts=row_starts, **pages)
    return Served(
        None, lambda _: keys_at(scores, out, unpaged(out, page_tables, page_size, seq_lens, row_to_batch), row_starts)
    )


_ACTIVATIONS = {"sigmoid": "sigmoid", "sqrtsoftplus": "sqrt_softplus", "softmax": "softmax"}


def moe_fused_gate(
    scores: Tensor,
    bias: Tensor | None,
    topk: int,
    scoring_func: str = "sigmoid",
    num_fused_shared_experts: int = 0,
    renormalize: bool = True,
    routed_scaling_factor: float | None = 1.0,
    apply_routed_scaling_factor_on_output: bool = False,
    moe_softcapping: float = 0.0,
    num_expert_group: int = 1,
    topk_group: int = 1,
    *,
    bias_alt: Tensor | None = None,
    input_ids: Tensor | None = None,
    bias_alt_token_id: int | None = None,
    num_token_non_padded: Tensor | None = None,
    dp_real_rows: Tensor | None = None,
    renormalize_epsilon: float = 0.0,
    packed_out: Tensor | None = None,
    sqrtsoftplus_log1p: bool = False,
) -> Served:
    expect(scoring_func.lower() in _ACTIVATIONS, "its scoring_func is unknown")
    expect(num_fused_shared_experts == 0, "it has fused shared experts")
    expect(moe_softcapping == 0 and renormalize_epsilon == 0, "it has moe_softcapping or a renormalize_epsilon")
    expect(input_ids is None and packed_out is None, "it has input_ids or a packed_out")
    expect(dp_real_rows is None, "it has dp_real_rows")
    activation = _ACTIVATIONS[scoring_func.lower()]
    # Their softmax ranks by the logits, and has the bias within it.
    is_softmax = activation == "softmax"
    expect(not is_softmax or bias is None, "its softmax has a bias")
    expect(not is_softmax or renormalize or num_expert_group <= 1, "its softmax has groups, and is not renormalized")
    factor = routed_scaling_factor if apply_routed_scaling_factor_on_output else None
    experts, weights = routed(
        scores,
        topk,
        activation=activation,
        groups=num_expert_group,
        best_groups=topk_group,
        bias=bias,
        scale=1.0 if factor is None else factor,
        to_sum=renormalize,
        select_by_logits=is_softmax and bool(renormalize),
        unpadded_tokens=None if num_token_non_padded is None else num_token_non_padded.reshape(()),
    )
    return Served((weights, experts), lambda found: keys_of(scores, bias, *found))


def _register_sampler() -> bool:
    theirs: Any = importlib.import_module("sglang.srt.layers.sampler")
    original = theirs.Sampler._sample_from_probs

    def ours(self: Any, probs: Tensor, sampling_info: Any, positions: Tensor, simple_sampling_case: bool) -> Served:
        expect(sampling_info.sampling_seeds is None, "a draw with a seed depends on the rank of each token")
        kept = _truncated(probs, sampling_info)

        def reference() -> Keys:
            ordered, each = probs.sort(descending=True).values, sampling_info
            limits = each.top_ks, each.top_ps, each.min_ps, each.facts.need_min_p
            theirs.top_k_top_p_min_p_filter_sorted_probs_torch(ordered, *limits)
            return Keys(ordered)

        # The draw is theirs, as for a batch without any filter.
        drawn = original(self, kept, sampling_info, positions, True)
        return Served(drawn, lambda _: Keys(probs.where(kept > 0, 0).sort(descending=True).values), reference)

    class Sampler(theirs.Sampler):
        def __init__(self) -> None:
            super().__init__()
            # The first request with a filter may come at any time.
            if torch.cuda.is_initialized():
                # What fails here fails again in the first call, which says why.
                with suppress(ValueError, RuntimeError):
                    prepare_filter(torch.empty(0, dtype=torch.float32, device="cuda"))

        def _sample_from_probs(
            self, probs: Tensor, sampling_info: Any, positions: Tensor, simple_sampling_case: bool
        ) -> Any:
            arguments = self, probs, sampling_info, positions, simple_sampling_case
            return original(*arguments) if simple_sampling_case else serve("the sampler", ours, original, *arguments)

    if not fits("the sampler", ours, original):
        return False
    # Under the names of their own backends, so that no flag is needed, and the original knows what to do.
    for backend in ("flashinfer", "pytorch"):
        if backend in theirs._CUSTOM_SAMPLER_FACTORIES:
            warn_once(f"the sampling backend {backend} is left to the plugin that has replaced it")
        else:
            theirs.register_sampler_backend(backend, Sampler)
    return Sampler in theirs._CUSTOM_SAMPLER_FACTORIES.values()


def _truncated(probs: Tensor, batch: Any) -> Tensor:
    """The probabilities, with 0 for the tokens that a filter removes. The caller needs `probs` as they are."""
    logits, facts = probs.log(), batch.facts
    # Their top-p is a share of the whole vocabulary, so it comes first.
    if facts.need_top_p:
        filtered(logits, top_p=batch.top_ps, out=logits)
    if facts.need_top_k or facts.need_min_p:
        filtered(logits, ks=batch.top_ks, min_p=batch.min_ps if facts.need_min_p else 0.0, out=logits)
    return logits.exp_()
