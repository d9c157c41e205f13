"""The plugin for vLLM. Each function here has the name and the parameters of the one that it replaces."""

import logging
import pkgutil
import sys
from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import Tensor

from . import _log
from ._filter import filtered, survivors
from ._indexer import keys_at, select_into
from ._replacement import Served, expect, fits, install_parts, is_checking, is_recorded, replaced
from ._router import keys_of, routed

_SAMPLER = "vllm.v1.sample.ops.topk_topp_sampler"
_installed: set[Callable[..., Served]] = set()


def install(parts: Sequence[str]) -> None:
    """Replaces some of "indexer", "sampler" and "router". vLLM may ask for that more than once."""
    _log.logger = logging.getLogger("vllm.cluster_topk")
    indexer = "vllm.model_executor.layers.indexer_topk:SparseIndexerTopk"
    installers = {
        "indexer": lambda: _replace(indexer, forward, forward_prefill),
        "sampler": lambda: _replace(_SAMPLER, apply_top_k_top_p),
        "router": lambda: _replace("vllm._custom_ops", topk_softmax, topk_sigmoid, grouped_topk),
    }
    install_parts("vllm", "0.36", parts, installers)


def _replace(path: str, *functions: Callable[..., Served]) -> bool:
    owner = pkgutil.resolve_name(path)
    for ours in functions:
        original, name = getattr(owner, ours.__name__), ours.__name__
        label = f"{owner.__name__}.{name}" if isinstance(owner, type) else name
        if ours in _installed or not fits(label, ours, original):
            continue
        _installed.add(ours)
        function = replaced(label, ours, original)
        # Modules that are loaded already may have imported the function by its name.
        for place in [owner, *(module for key, module in list(sys.modules.items()) if key.startswith("vllm."))]:
            if getattr(place, "__dict__", {}).get(name) is original:
                setattr(place, name, function)
    return not _installed.isdisjoint(functions)


def _indices(selector: Any, logits: Tensor, indices: Tensor, k: int) -> Tensor:
    """The rows of the buffer that a call writes."""
    expect(selector._backend == "auto", "sparse_indexer_topk_backend names a kernel")
    expect(indices.dim() == 2 and indices.shape[1] == k, "topk_indices must have topk_tokens columns")
    return indices if len(indices) == len(logits) else indices[: len(logits)]


def forward(
    self: Any, logits: Tensor, seq_lens: Tensor, next_n: int, topk_indices: Tensor, topk_tokens: int, max_seq_len: int
) -> Served:
    out = _indices(self, logits, topk_indices, topk_tokens)
    # There may be a length for each row whatever `next_n` is. A graph will see other lengths than this step has.
    shared = None if seq_lens.numel() == len(logits) else next_n
    bound = None if is_recorded() else max_seq_len
    select_into(out, logits, lengths=seq_lens.reshape(-1), next_n=shared, max_length=bound)
    return Served(None, lambda _: keys_at(logits, out, out))


def forward_prefill(
    self: Any, logits: Tensor, row_starts: Tensor | None, row_ends: Tensor, topk_indices: Tensor, topk_tokens: int
) -> Served:
    out = _indices(self, logits, topk_indices, topk_tokens)
    rows: dict[str, Any] = {"lengths": row_ends} if row_starts is None else {"starts": row_starts, "ends": row_ends}
    select_into(out, logits, **rows)
    return Served(None, lambda _: keys_at(logits, out, out, row_starts))


def apply_top_k_top_p(logits: Tensor, k: Tensor | None, p: Tensor | None) -> Served:
    if k is None and p is None:
        return Served(logits, survivors)
    # Their Triton kernel keeps exactly k tokens. Their other code keeps the ties of the k-th.
    theirs = sys.modules[_SAMPLER]
    is_exact = theirs.HAS_TRITON and theirs.topk_topp_triton.is_supported(logits.shape[-1])
    out = None if is_checking() else logits
    return Served(filtered(logits, ks=k, top_p=1.0 if p is None else p, keep_ties=not is_exact, out=out), survivors)


def topk_softmax(
    topk_weights: Tensor,
    topk_ids: Tensor,
    token_expert_indices: Tensor,
    gating_output: Tensor,
    renormalize: bool = False,
    e_score_correction_bias: Tensor | None = None,
    is_padding: Tensor | None = None,
) -> Served:
    outputs, bias = (topk_weights, topk_ids, token_expert_indices), e_score_correction_bias
    return _route_into(*outputs, gating_output, bias, "softmax", scale=1.0, to_sum=renormalize, padding=is_padding)


def topk_sigmoid(
    topk_weights: Tensor,
    topk_ids: Tensor,
    token_expert_indices: Tensor,
    gating_output: Tensor,
    renormalize: bool = False,
    e_score_correction_bias: Tensor | None = None,
    routed_scaling_factor: float = 1.0,
    is_padding: Tensor | None = None,
) -> Served:
    outputs = topk_weights, topk_ids, token_expert_indices
    bias, scale = e_score_correction_bias, routed_scaling_factor
    return _route_into(*outputs, gating_output, bias, "sigmoid", scale=scale, to_sum=renormalize, padding=is_padding)


def _route_into(
    weights: Tensor, experts: Tensor, sources: Tensor, logits: Tensor, bias: Tensor | None, activation: str, **rule: Any
) -> Served:
    tokens, k = weights.shape
    expect(sources.shape == weights.shape, "token_expert_indices must have the shape of the weights")
    routed(logits, k, activation=activation, groups=1, best_groups=1, bias=bias, out=(experts, weights), **rule)
    sources.copy_(_counting(tokens * k, sources.device).view(k, tokens).T)
    return Served(None, lambda _: keys_of(logits, bias, weights, experts))


_numbers: dict[tuple[torch.device, int], Tensor] = {}


def _counting(count: int, device: torch.device) -> Tensor:
    """The numbers below `count`. They are kept, which saves a launch, and never freed, since graphs read them."""
    if not torch.compiler.is_compiling():
        key = device, 1 << count.bit_length()
        if key not in _numbers and not is_recorded():
            _numbers[key] = torch.arange(key[1], dtype=torch.int32, device=device)
        if key in _numbers:
            return _numbers[key][:count]
    return torch.arange(count, dtype=torch.int32, device=device)


def grouped_topk(
    scores: Tensor,
    num_expert_group: int,
    topk_group: int,
    topk: int,
    renormalize: bool,
    routed_scaling_factor: float,
    bias: Tensor,
    scoring_func: int = 0,
    is_padding: Tensor | None = None,
) -> Served:
    expect(scoring_func in (0, 1), "its scoring_func is unknown")
    experts, weights = routed(
        scores,
        topk,
        activation="sigmoid" if scoring_func == 1 else "identity",
        groups=num_expert_group,
        best_groups=topk_group,
        bias=bias,
        scale=routed_scaling_factor,
        to_sum=renormalize,
        padding=is_padding,
    )
    return Served((weights, experts), lambda found: keys_of(scores, bias, *found))
