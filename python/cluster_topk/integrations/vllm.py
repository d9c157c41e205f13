"""The plugin for vLLM. Each function here has the name and the parameters of the one that it replaces."""

import functools
import logging
import pkgutil
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import torch
from torch import Tensor

from . import _log, _order
from ._agreement import Groups, cpu_groups
from ._comparison import Keys
from ._draw import ROUNDING, drawn, prepare_draw, try_draw
from ._filter import filtered, prepare_filter, survivors
from ._indexer import keys_at, select_into
from ._replacement import (
    REFUSALS,
    Served,
    expect,
    fits,
    indexer,
    install_parts,
    is_checking,
    is_recorded,
    on_all_ranks,
    owner_of,
    replaced,
)
from ._router import keys_of, routed

_SAMPLER = "vllm.v1.sample.ops.topk_topp_sampler"
_BATCH_SHARD = "vllm.v1.worker.gpu.sample.batch_shard"
_SAMPLING_STATES = "vllm.v1.worker.gpu.sample.states:SamplingStates"
_PARALLEL_STATE = "vllm.distributed.parallel_state"
_DSV4 = "vllm.model_executor.layers.fused_moe.router.dsv4_topk"
_INDEXER = "vllm.model_executor.layers.indexer_topk:SparseIndexerTopk"
_QSA = "vllm.models.qwen4_exp.nvidia.ops.qsa_indexer"
# The attribute under which a tensor of top-k values carries their maximum.
_MOST_K = "cluster_topk_most_k"
_installed: set[Callable[..., Served]] = set()
# While the runner samples a sharded batch, this rank's place in the tensor-parallel group. Otherwise None.
_batch_shard: int | None = None


def install(parts: Sequence[str]) -> None:
    """Installs the given parts, out of "indexer", "sampler" and "router". vLLM may call this more than once."""
    _log.logger = logging.getLogger("vllm.cluster_topk")
    operators = topk_softmax, topk_sigmoid, grouped_topk
    installers = {
        "indexer": _replace_indexer,
        "sampler": _replace_sampler,
        "router": lambda: _replace(_DSV4, dsv4_topk) | _replace("vllm._custom_ops", *operators),
    }
    install_parts("vllm", "0.36", parts, installers)


def _replace(path: str, *functions: Callable[..., Served]) -> bool:
    for ours in functions:
        if ours in _installed or not (owner := owner_of(path, ours)):
            continue
        name = ours.__name__
        original = getattr(owner, name)
        # The name of a method or of a private function alone would not tell the operator what it is.
        is_vague = isinstance(owner, type) or name.startswith("_")
        label = f"{owner.__name__.rpartition('.')[2]}.{name}" if is_vague else name
        if not fits(label, ours, original):
            continue
        _installed.add(ours)
        _rebind(owner, name, replaced(label, ours, original))
    return not _installed.isdisjoint(functions)


def _rebind(owner: Any, name: str, function: Callable[..., Any]) -> None:
    original = getattr(owner, name)
    # Modules that are loaded already may have imported the function by its name.
    for place in [owner, *(module for key, module in list(sys.modules.items()) if key.startswith("vllm."))]:
        if getattr(place, "__dict__", {}).get(name) is original:
            setattr(place, name, function)


def _replace_indexer() -> bool:
    _order.follow("VLLM_BATCH_INVARIANT", lambda: bool(pkgutil.resolve_name("vllm.envs:VLLM_BATCH_INVARIANT")))
    return _replace(_INDEXER, forward, forward_prefill) | _replace(_QSA, _topk)


def _replace_sampler() -> bool:
    functions = apply_top_k_top_p, flashinfer_sample
    if not _installed.isdisjoint(functions):
        return True
    # Their warm-up reaches at most one of the two, but tells this function of the device.
    owner = pkgutil.resolve_name(_SAMPLER)
    reserve = owner.maybe_reserve_topk_topp_workspace

    @functools.wraps(reserve)
    def warm_up(vllm_config: Any, device: torch.device, vocab_size: int) -> None:
        reserve(vllm_config, device, vocab_size)
        # What fails here fails again in the first call, which says why.
        with suppress(*REFUSALS):
            prepare_filter(like := torch.empty(0, dtype=torch.float32, device=device))
            prepare_draw(like)

    # First, so that nothing is replaced if they fail.
    _follow_batch_sharding()
    _follow_top_k()
    if is_replaced := _replace(_SAMPLER, *functions):
        _rebind(owner, reserve.__name__, warm_up)
    return is_replaced


@functools.cache
def _follow_batch_sharding() -> None:
    """Keeps `_batch_shard` up to date. vLLM's flag does not tell: it stays set for a model that cannot shard."""
    module = pkgutil.resolve_name(_BATCH_SHARD)
    shard, gather = module.BatchSharder.shard_sampler_inputs, module.gather_sampler_output

    @functools.wraps(shard)
    def begin(self: Any, *args: Any, **kwargs: Any) -> Any:
        global _batch_shard
        inputs = shard(self, *args, **kwargs)
        _batch_shard = self.tp_rank
        return inputs

    @functools.wraps(gather)
    def end(*args: Any, **kwargs: Any) -> Any:
        global _batch_shard
        _batch_shard = None
        return gather(*args, **kwargs)

    _rebind(module.BatchSharder, shard.__name__, begin)
    _rebind(module, gather.__name__, end)


@functools.cache
def _follow_top_k() -> None:
    """Attaches the largest top-k of a batch, which vLLM has on the host, to the tensor that its sampler gets."""
    states = pkgutil.resolve_name(_SAMPLING_STATES)
    original = states.get_top_k_top_p

    @functools.wraps(original)
    def with_bound(self: Any, expanded_idx_mapping: Tensor, idx_mapping_np: Any) -> Any:
        k, p = original(self, expanded_idx_mapping, idx_mapping_np)
        if k is not None:
            # A request without a top-k has the size of the vocabulary here, so its batch gets no bound.
            setattr(k, _MOST_K, int(self.top_k.np[idx_mapping_np].max()))
        return k, p

    _rebind(states, original.__name__, with_bound)


def _groups_with_the_same_rows(*_: Any, **__: Any) -> Groups:
    state = sys.modules.get(_PARALLEL_STATE)
    if state is None or not state.model_parallel_is_initialized():
        return ()
    return cpu_groups([state.get_pcp_group(), *([state.get_tp_group()] if _batch_shard is None else [])])


def _indices(backend: str, rows: int, indices: Tensor, k: int) -> Tensor:
    """The rows of the buffer that a call writes."""
    expect(backend == "auto", "sparse_indexer_topk_backend names a kernel")
    if indices.shape == (rows, k):
        return indices
    expect(indices.shape[1:] == (k,), "topk_indices must have topk_tokens columns")
    return indices[:rows]


@indexer
def forward(
    self: Any, logits: Tensor, seq_lens: Tensor, next_n: int, topk_indices: Tensor, topk_tokens: int, max_seq_len: int
) -> Served:
    rows = logits.shape[0]
    out = _indices(self._backend, rows, topk_indices, topk_tokens)
    # A graph will see other lengths than this step has.
    options = {"lengths": seq_lens.ravel(), "max_length": 0 if is_recorded(logits) else max_seq_len or 0}
    # There may be a length for each row whatever `next_n` is.
    if next_n != 1 and seq_lens.numel() != rows:
        options["next_n"] = next_n
    select_into(out, logits, options)
    return Served(None, lambda _: keys_at(logits, out, out))


@indexer
def forward_prefill(
    self: Any, logits: Tensor, row_starts: Tensor | None, row_ends: Tensor, topk_indices: Tensor, topk_tokens: int
) -> Served:
    out = _indices(self._backend, logits.shape[0], topk_indices, topk_tokens)
    # No bound is tighter than the width: vLLM makes a prefill's logits as wide as the longest row may be.
    select_into(out, logits, {"lengths": row_ends} if row_starts is None else {"starts": row_starts, "ends": row_ends})
    return Served(None, lambda _: keys_at(logits, out, out, row_starts))


# That of Qwen3.8-Flash-Next, which has one score for each block of `compress_ratio` tokens.
@indexer
def _topk(
    logits: Tensor,
    visible_blocks: Tensor,
    token_topk: int,
    compress_ratio: int,
    block_indices: Tensor,
    topk_workspace: Tensor,
    topk_backend: str,
    prefill: bool,
) -> Served:
    out = _indices(topk_backend, logits.shape[0], block_indices, token_topk // compress_ratio)
    select_into(out, logits, {"lengths": visible_blocks})
    return Served(None, lambda _: keys_at(logits, out, out))


# The original may keep other tokens among equal logits, and within rounding of top-p.
@on_all_ranks(_groups_with_the_same_rows, trial=lambda logits, *_, **__: filtered(logits[:1], top_p=0.5))
def apply_top_k_top_p(logits: Tensor, k: Tensor | None, p: Tensor | None) -> Served:
    if k is None and p is None:
        return Served(logits, survivors, is_idle=True)
    # Their Triton kernel keeps exactly k tokens. Their other code keeps the ties of the k-th.
    theirs = sys.modules[_SAMPLER]
    is_exact = theirs.HAS_TRITON and theirs.topk_topp_triton.is_supported(logits.shape[-1])
    out = None if is_checking() else logits
    return Served(filtered(logits, ks=k, top_p=1.0 if p is None else p, keep_ties=not is_exact, out=out), survivors)


# Its batches have no greedy or seeded request. Their temperatures and min-p have been applied.
@on_all_ranks(_groups_with_the_same_rows, trial=lambda logits, *_, **__: try_draw(logits))
def flashinfer_sample(
    logits: Tensor,
    k: Tensor | None,
    p: Tensor | None,
    generators: dict[int, torch.Generator] = {},  # noqa: B006  As the original.
) -> Served:
    expect(not generators, "its requests have generators")
    rule = {"ks": k, "top_p": p}

    def keys(tokens: Tensor) -> Keys:
        kept = filtered(logits, **rule)
        # A token from elsewhere spoils its row.
        is_among = kept.gather(1, tokens.long()[:, None]) > -torch.inf
        return Keys(kept.where(is_among, -torch.inf).double().sort(descending=True).values)

    # A graph will see other requests than this step has.
    most_k = None if is_recorded(logits) else getattr(k, _MOST_K, None)
    # All ranks seed torch's generator alike. Where they sample different rows, the position keeps them independent.
    tokens = drawn(logits, most_k, position=_batch_shard or 0, **rule)
    return Served(tokens, keys, lambda ours: _kept_by_vllm(logits, k, p, ours))


def _kept_by_vllm(logits: Tensor, k: Tensor | None, p: Tensor | None, ours: Keys) -> Keys:
    """The sorted logits that their filter keeps. One within rounding of top-p counts as ours has decided."""
    ordered = logits.double().masked_fill(logits.isnan(), -torch.inf).sort(descending=True).values
    if k is not None:
        # Their function would also keep the ties of the k-th.
        ordered[torch.arange(ordered.shape[1], device=k.device) >= k[:, None]] = -torch.inf
    if p is None:
        return Keys(ordered)
    top_p = sys.modules[_SAMPLER].apply_top_k_top_p_pytorch
    fewest, most = (top_p(ordered.clone(), None, p.double() + slack) for slack in (-ROUNDING, ROUNDING))
    return Keys(ours.exact.clamp(*(each.sort(descending=True).values for each in (fewest, most))))


def topk_softmax(
    topk_weights: Tensor,
    topk_ids: Tensor,
    token_expert_indices: Tensor,
    gating_output: Tensor,
    renormalize: bool = False,
    e_score_correction_bias: Tensor | None = None,
    is_padding: Tensor | None = None,
) -> Served:
    rule = {"scale": 1.0, "to_sum": renormalize, "padding": is_padding}
    return _route_into(topk_weights, topk_ids, gating_output, e_score_correction_bias, "softmax", **rule)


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
    rule = {"scale": routed_scaling_factor, "to_sum": renormalize, "padding": is_padding}
    return _route_into(topk_weights, topk_ids, gating_output, e_score_correction_bias, "sigmoid", **rule)


def _route_into(
    weights: Tensor, experts: Tensor, logits: Tensor, bias: Tensor | None, activation: str, **rule: Any
) -> Served:
    # `token_expert_indices` stays as it is: every caller in vLLM discards it.
    expect(experts.dtype != torch.int64, "indices of 64 bits would take a second launch")
    k = weights.shape[1]
    routed(logits, k, activation=activation, groups=1, best_groups=1, bias=bias, out=(experts, weights), **rule)
    return Served(None, lambda _: keys_of(logits, bias, weights, experts))


def dsv4_topk(
    gating_output: Tensor,
    correction_bias: Tensor,
    indices_dtype: torch.dtype,
    routed_scaling_factor: float,
    is_padding: Tensor | None = None,
    input_ids: Tensor | None = None,
    bias_vl: Tensor | None = None,
    image_sentinel_lo: int = 0,
) -> Served:
    expect(bias_vl is None or image_sentinel_lo <= 0, "its image tokens have another bias")
    expect(indices_dtype == torch.int32, "indices of 64 bits would take a second launch")
    experts, weights = routed(
        gating_output,
        sys.modules[_DSV4]._TOPK,
        activation="sqrt_softplus",
        groups=1,
        best_groups=1,
        bias=correction_bias,
        scale=routed_scaling_factor,
        to_sum=True,
        padding=is_padding,
    )
    return Served((weights, experts), lambda found: keys_of(gating_output, correction_bias, *found))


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
