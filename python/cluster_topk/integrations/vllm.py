"""The plugin for vLLM. Each replacement in this file has the name and the parameters of vLLM's original.

`_replacement.py` explains how a replacement falls back to the original.
"""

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
from ._agreement import ProcessGroups, cpu_groups
from ._comparison import ComparableKeys
from ._filter import apply_filters, prepare_filter, survivor_keys
from ._indexer import indexer_keys, select_into
from ._replacement import (
    FALLBACK_ERRORS,
    CallOutcome,
    fall_back_unless,
    find_owner,
    install_parts,
    is_captured_or_compiled,
    is_checking,
    make_replacement,
    mark_as_indexer,
    requires_agreement,
    signature_matches,
)
from ._router import route_tokens, router_keys
from ._sampler import ROUNDING_TOLERANCE, prepare_sampler, sample_tokens, try_sampler

_SAMPLER = "vllm.v1.sample.ops.topk_topp_sampler"
_BATCH_SHARD = "vllm.v1.worker.gpu.sample.batch_shard"
_SAMPLING_STATES = "vllm.v1.worker.gpu.sample.states:SamplingStates"
_PARALLEL_STATE = "vllm.distributed.parallel_state"
_DSV4 = "vllm.model_executor.layers.fused_moe.router.dsv4_topk"
_INDEXER = "vllm.model_executor.layers.indexer_topk:SparseIndexerTopk"
_QSA = "vllm.models.qwen4_exp.nvidia.ops.qsa_indexer"
# The name of the attribute in which `_track_largest_top_k` stores the maximum of a tensor of top-k values.
_LARGEST_K_ATTRIBUTE = "cluster_topk_most_k"
# The replacements that have been installed so far.
_installed: set[Callable[..., CallOutcome]] = set()
# While vLLM samples a batch that is sharded across the tensor-parallel group: this process's rank in that group.
# Otherwise None.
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


def _replace(path: str, *functions: Callable[..., CallOutcome]) -> bool:
    """Installs each function over its namesake in the module or class at `path`. Returns whether any is installed."""
    for ours in functions:
        if ours in _installed or not (owner := find_owner(path, ours)):
            continue
        name = ours.__name__
        original = getattr(owner, name)
        # In the log, the bare name of a method or a private function would not identify it.
        needs_owner_name = isinstance(owner, type) or name.startswith("_")
        label = f"{owner.__name__.rpartition('.')[2]}.{name}" if needs_owner_name else name
        if not signature_matches(label, ours, original):
            continue
        _installed.add(ours)
        _rebind(owner, name, make_replacement(label, ours, original))
    return not _installed.isdisjoint(functions)


def _rebind(owner: Any, name: str, function: Callable[..., Any]) -> None:
    """Replaces the attribute `name` of `owner` with `function`."""
    original = getattr(owner, name)
    # Modules of vLLM that are already loaded may have imported the original by name, so update them too.
    for namespace in [owner, *(module for key, module in list(sys.modules.items()) if key.startswith("vllm."))]:
        if getattr(namespace, "__dict__", {}).get(name) is original:
            setattr(namespace, name, function)


def _replace_indexer() -> bool:
    _order.register_deterministic_setting(
        "VLLM_BATCH_INVARIANT", lambda: bool(pkgutil.resolve_name("vllm.envs:VLLM_BATCH_INVARIANT"))
    )
    return _replace(_INDEXER, forward, forward_prefill) | _replace(_QSA, _topk)


def _replace_sampler() -> bool:
    functions = apply_top_k_top_p, flashinfer_sample
    if not _installed.isdisjoint(functions):
        return True
    # vLLM's warm-up calls at most one of the two functions, but it does pass the device to the function that reserves
    # their workspace. So we load our kernels from there.
    owner = pkgutil.resolve_name(_SAMPLER)
    reserve = owner.maybe_reserve_topk_topp_workspace

    @functools.wraps(reserve)
    def warm_up(vllm_config: Any, device: torch.device, vocab_size: int) -> None:
        reserve(vllm_config, device, vocab_size)
        # Ignore errors. They occur again in the first call, which logs the reason.
        with suppress(*FALLBACK_ERRORS):
            prepare_filter(like := torch.empty(0, dtype=torch.float32, device=device))
            prepare_sampler(like)

    # Install these hooks first, so that no function is replaced if they fail.
    _track_batch_sharding()
    _track_largest_top_k()
    if is_replaced := _replace(_SAMPLER, *functions):
        _rebind(owner, reserve.__name__, warm_up)
    return is_replaced


@functools.cache
def _track_batch_sharding() -> None:
    """Keeps `_batch_shard` up to date. vLLM's setting for sharding is unreliable, since a model may not support it."""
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
def _track_largest_top_k() -> None:
    """Attaches a batch's largest top-k, which vLLM knows on the host, to the tensor `k` that the sampler gets."""
    states = pkgutil.resolve_name(_SAMPLING_STATES)
    original = states.get_top_k_top_p

    @functools.wraps(original)
    def with_largest_k(self: Any, expanded_idx_mapping: Tensor, idx_mapping_np: Any) -> Any:
        k, p = original(self, expanded_idx_mapping, idx_mapping_np)
        if k is not None:
            # A request without a top-k is stored as the vocabulary size, so its batch gets no useful bound.
            setattr(k, _LARGEST_K_ATTRIBUTE, int(self.top_k.np[idx_mapping_np].max()))
        return k, p

    _rebind(states, original.__name__, with_largest_k)


def _groups_with_the_same_rows(*_: Any, **__: Any) -> ProcessGroups:
    """Returns the process groups whose ranks sample the same rows.

    These are the prefill-context-parallel group and, unless the batch is sharded, the tensor-parallel group.
    """
    state = sys.modules.get(_PARALLEL_STATE)
    if state is None or not state.model_parallel_is_initialized():
        return ()
    return cpu_groups([state.get_pcp_group(), *([state.get_tp_group()] if _batch_shard is None else [])])


def _output_rows(backend: str, rows: int, indices: Tensor, k: int) -> Tensor:
    """Returns the first `rows` rows of vLLM's buffer `indices`. Falls back if the user has chosen a backend."""
    fall_back_unless(backend == "auto", "sparse_indexer_topk_backend names a kernel")
    if indices.shape == (rows, k):
        return indices
    fall_back_unless(indices.shape[1:] == (k,), "topk_indices must have topk_tokens columns")
    return indices[:rows]


@mark_as_indexer
def forward(
    self: Any, logits: Tensor, seq_lens: Tensor, next_n: int, topk_indices: Tensor, topk_tokens: int, max_seq_len: int
) -> CallOutcome:
    rows = logits.shape[0]
    out = _output_rows(self._backend, rows, topk_indices, topk_tokens)
    # A CUDA graph or compiled code will run again with other lengths. A `max_length` of 0 means no bound.
    options = {"lengths": seq_lens.ravel(), "max_length": 0 if is_captured_or_compiled(logits) else max_seq_len or 0}
    # `seq_lens` has one length per `next_n` consecutive rows, unless it already has one length per row.
    if next_n != 1 and seq_lens.numel() != rows:
        options["next_n"] = next_n
    select_into(out, logits, options)
    return CallOutcome(None, lambda _: indexer_keys(logits, out, out))


@mark_as_indexer
def forward_prefill(
    self: Any, logits: Tensor, row_starts: Tensor | None, row_ends: Tensor, topk_indices: Tensor, topk_tokens: int
) -> CallOutcome:
    out = _output_rows(self._backend, logits.shape[0], topk_indices, topk_tokens)
    # No `max_length` is needed, because vLLM makes a prefill's logits only as wide as the longest row can be.
    select_into(out, logits, {"lengths": row_ends} if row_starts is None else {"starts": row_starts, "ends": row_ends})
    return CallOutcome(None, lambda _: indexer_keys(logits, out, out, row_starts))


# The indexer of Qwen3.8-Flash-Next, which has one score for each block of `compress_ratio` tokens.
@mark_as_indexer
def _topk(
    logits: Tensor,
    visible_blocks: Tensor,
    token_topk: int,
    compress_ratio: int,
    block_indices: Tensor,
    topk_workspace: Tensor,
    topk_backend: str,
    prefill: bool,
) -> CallOutcome:
    out = _output_rows(topk_backend, logits.shape[0], block_indices, token_topk // compress_ratio)
    select_into(out, logits, {"lengths": visible_blocks})
    return CallOutcome(None, lambda _: indexer_keys(logits, out, out))


# The original may keep different tokens if logits tie, or if a token is within rounding error of the top-p cutoff.
@requires_agreement(_groups_with_the_same_rows, trial=lambda logits, *_, **__: apply_filters(logits[:1], top_p=0.5))
def apply_top_k_top_p(logits: Tensor, k: Tensor | None, p: Tensor | None) -> CallOutcome:
    if k is None and p is None:
        return CallOutcome(logits, survivor_keys, is_noop=True)
    # vLLM's Triton kernel keeps exactly k tokens. Its PyTorch code also keeps the tokens that tie with the k-th.
    vllm_sampler = sys.modules[_SAMPLER]
    keeps_exactly_k = vllm_sampler.HAS_TRITON and vllm_sampler.topk_topp_triton.is_supported(logits.shape[-1])
    # Filter in place, unless `CLUSTER_TOPK_CHECK` still needs the logits for the original.
    out = None if is_checking() else logits
    filtered = apply_filters(logits, ks=k, top_p=1.0 if p is None else p, keep_ties=not keeps_exactly_k, out=out)
    return CallOutcome(filtered, survivor_keys)


# vLLM calls this function only for batches without greedy or seeded requests, after applying temperature and min-p.
@requires_agreement(_groups_with_the_same_rows, trial=lambda logits, *_, **__: try_sampler(logits))
def flashinfer_sample(
    logits: Tensor,
    k: Tensor | None,
    p: Tensor | None,
    generators: dict[int, torch.Generator] = {},  # noqa: B006  The default must match the original's.
) -> CallOutcome:
    fall_back_unless(not generators, "its requests have generators")
    filters = {"ks": k, "top_p": p}

    def to_keys(tokens: Tensor) -> ComparableKeys:
        """Returns the sorted logits that our filters keep, for `CLUSTER_TOPK_CHECK`."""
        kept = apply_filters(logits, **filters)
        # If the sampled token is not among the survivors, clear its row, so that the check fails.
        is_survivor = kept.gather(1, tokens.long()[:, None]) > -torch.inf
        return ComparableKeys(kept.where(is_survivor, -torch.inf).double().sort(descending=True).values)

    # A CUDA graph or compiled code will run again with other requests, whose top-k may be larger.
    largest_k = None if is_captured_or_compiled(logits) else getattr(k, _LARGEST_K_ATTRIBUTE, None)
    # All ranks get the same seeds from torch's generator. If they sample different shards of the batch, `position`
    # makes their random numbers independent.
    tokens = sample_tokens(logits, largest_k, position=_batch_shard or 0, **filters)
    return CallOutcome(tokens, to_keys, lambda our_keys: _kept_by_vllm(logits, k, p, our_keys))


def _kept_by_vllm(logits: Tensor, k: Tensor | None, p: Tensor | None, our_keys: ComparableKeys) -> ComparableKeys:
    """Returns the sorted logits that vLLM's filters keep, for `CLUSTER_TOPK_CHECK`.

    For a token within rounding error of the top-p cutoff, this accepts the decision in `our_keys`.
    """
    sorted_logits = logits.double().masked_fill(logits.isnan(), -torch.inf).sort(descending=True).values
    if k is not None:
        # Apply top-k here, because vLLM's function would also keep the tokens that tie with the k-th.
        sorted_logits[torch.arange(sorted_logits.shape[1], device=k.device) >= k[:, None]] = -torch.inf
    if p is None:
        return ComparableKeys(sorted_logits)
    apply_top_p = sys.modules[_SAMPLER].apply_top_k_top_p_pytorch
    min_kept, max_kept = (
        apply_top_p(sorted_logits.clone(), None, p.double() + slack)
        for slack in (-ROUNDING_TOLERANCE, ROUNDING_TOLERANCE)
    )
    return ComparableKeys(our_keys.exact.clamp(*(kept.sort(descending=True).values for kept in (min_kept, max_kept))))


def topk_softmax(
    topk_weights: Tensor,
    topk_ids: Tensor,
    token_expert_indices: Tensor,
    gating_output: Tensor,
    renormalize: bool = False,
    e_score_correction_bias: Tensor | None = None,
    is_padding: Tensor | None = None,
) -> CallOutcome:
    options = {"scale": 1.0, "renormalize": renormalize, "padding": is_padding}
    return _route_into(topk_weights, topk_ids, gating_output, e_score_correction_bias, "softmax", **options)


def topk_sigmoid(
    topk_weights: Tensor,
    topk_ids: Tensor,
    token_expert_indices: Tensor,
    gating_output: Tensor,
    renormalize: bool = False,
    e_score_correction_bias: Tensor | None = None,
    routed_scaling_factor: float = 1.0,
    is_padding: Tensor | None = None,
) -> CallOutcome:
    options = {"scale": routed_scaling_factor, "renormalize": renormalize, "padding": is_padding}
    return _route_into(topk_weights, topk_ids, gating_output, e_score_correction_bias, "sigmoid", **options)


def _route_into(
    weights: Tensor, experts: Tensor, logits: Tensor, bias: Tensor | None, activation: str, **options: Any
) -> CallOutcome:
    # The originals also write `token_expert_indices`. We do not, because every caller in vLLM discards it.
    fall_back_unless(experts.dtype != torch.int64, "indices of 64 bits would take a second launch")
    k = weights.shape[1]
    route_tokens(
        logits, k, activation=activation, groups=1, best_groups=1, bias=bias, out=(experts, weights), **options
    )
    return CallOutcome(None, lambda _: router_keys(logits, bias, weights, experts))


def dsv4_topk(
    gating_output: Tensor,
    correction_bias: Tensor,
    indices_dtype: torch.dtype,
    routed_scaling_factor: float,
    is_padding: Tensor | None = None,
    input_ids: Tensor | None = None,
    bias_vl: Tensor | None = None,
    image_sentinel_lo: int = 0,
) -> CallOutcome:
    fall_back_unless(bias_vl is None or image_sentinel_lo <= 0, "its image tokens have another bias")
    fall_back_unless(indices_dtype == torch.int32, "indices of 64 bits would take a second launch")
    experts, weights = route_tokens(
        gating_output,
        sys.modules[_DSV4]._TOPK,
        activation="sqrt_softplus",
        groups=1,
        best_groups=1,
        bias=correction_bias,
        scale=routed_scaling_factor,
        renormalize=True,
        padding=is_padding,
    )
    return CallOutcome((weights, experts), lambda result: router_keys(gating_output, correction_bias, *result))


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
) -> CallOutcome:
    fall_back_unless(scoring_func in (0, 1), "its scoring_func is unknown")
    experts, weights = route_tokens(
        scores,
        topk,
        activation="sigmoid" if scoring_func == 1 else "identity",
        groups=num_expert_group,
        best_groups=topk_group,
        bias=bias,
        scale=routed_scaling_factor,
        renormalize=renormalize,
        padding=is_padding,
    )
    return CallOutcome((weights, experts), lambda result: router_keys(scores, bias, *result))
