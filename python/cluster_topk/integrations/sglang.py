"""The plugin for SGLang. Each replacement in this file has the name and the parameters of SGLang's original.

`_replacement.py` explains how a replacement falls back to the original.
"""

import functools
import importlib
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Any

import torch
from torch import Tensor

from . import _order
from ._comparison import ComparableKeys
from ._indexer import indexer_keys, select_into, undo_paging
from ._replacement import (
    CallOutcome,
    call_with_fallback,
    fall_back_unless,
    find_owner,
    install_parts,
    is_captured_or_compiled,
    mark_as_indexer,
    signature_matches,
)
from ._router import route_tokens, router_keys

# The package of Qwen's sparse attention (QSA), and the method that calls the top-k of DeepSeek's (DSA).
_QSA = "sglang.srt.layers.attention.qsa"
_DSA_TRANSFORM = "sglang.srt.layers.attention.dsa.dsa_topk_backend.DSATopKBackend.topk_transform"
# True while Qwen's indexer selects for a decode step, in which every row starts at column 0.
_is_qwen_decoding = ContextVar("is_qwen_decoding", default=False)
# The number of keys in the batch's longest request, or 0 if unknown. The replaced functions do not get this number as
# an argument, so hooks on their callers store it here.
_longest_request = ContextVar("longest_request", default=0)


def install(parts: Sequence[str]) -> None:
    """Installs the given parts, out of "indexer", "sampler" and "router". They take effect after all plugins load."""
    routers: list[Callable[..., CallOutcome]] = [moe_fused_gate, moe_route_warp]
    installers = {
        "indexer": _hook_indexer,
        "sampler": lambda: importlib.import_module("._sglang_sampler", __package__).register(),
        "router": lambda: any([_hook(f"sglang.kernels.ops.moe.{ours.__name__}", ours) for ours in routers]),
    }
    install_parts("sglang", "1.0", parts, installers)


def _hook_indexer() -> bool:
    _order.register_deterministic_setting("--enable-deterministic-inference", _is_deterministic)
    return _hook_deepseek() | _hook_qsa()


def _hook_deepseek() -> bool:
    from sglang.srt.plugins.hook_registry import HookRegistry, HookType

    functions = topk_transform_paged_v2, topk_transform_ragged_v2, topk_transform_packed_v2
    if is_hooked := _hook("sglang.kernels.ops.attention.dsv4.topk", *functions):
        HookRegistry.register(_DSA_TRANSFORM, _call_deepseek_transform, HookType.AROUND)
    return is_hooked


def _hook_qsa() -> bool:
    from sglang.srt.plugins.hook_registry import HookRegistry, HookType

    if is_hooked := _hook(f"{_QSA}.kernel", qsa_fast_topk):
        # Hook the factory: a hook on the class would import TileLang and FlashInfer in every process, for any model.
        HookRegistry.register(f"{_QSA}.glue.build_qsa_indexer", _wrap_qwen_indexer, HookType.AFTER)
    return is_hooked


def _wrap_qwen_indexer(qwen_indexer: Any, /, *args: Any, **kwargs: Any) -> None:
    """Wraps the methods of a new Qwen indexer, so that they set the context variables that `qsa_fast_topk` reads."""
    if decode := getattr(qwen_indexer, "select_decode_tokens", None):
        qwen_indexer.select_decode_tokens = functools.partial(_call_qwen_decode, decode)
    if prefill := getattr(qwen_indexer, "select_prefill_tokens", None):
        qwen_indexer.select_prefill_tokens = functools.partial(_call_qwen_prefill, prefill)


def _call_qwen_decode(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Tells `qsa_fast_topk` that all row starts are zero, so that the kernel need not wait to load them."""
    return _call_with_variable(_is_qwen_decoding, True, original, args, kwargs)


def _call_qwen_prefill(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    return _call_with_variable(_longest_request, kwargs.get("max_row_keys") or 0, original, args, kwargs)


def _call_deepseek_transform(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    longest = getattr(kwargs.get("attn_metadata"), "max_seq_len_k", None)
    return _call_with_variable(_longest_request, longest or 0, original, args, kwargs)


def _call_with_variable(
    variable: ContextVar[Any], value: Any, original: Callable[..., Any], args: Any, kwargs: Any
) -> Any:
    """Calls `original` with `variable` set to `value`."""
    # `torch.compile` cannot trace a context variable, so it is not set in compiled code.
    if torch.compiler.is_compiling():
        return original(*args, **kwargs)
    token = variable.set(value)
    try:
        return original(*args, **kwargs)
    finally:
        variable.reset(token)


def _prefill_max_length(scores: Tensor) -> int:
    """Returns an upper bound on the row lengths of a prefill, or 0 if none is known.

    `scores` has columns for all requests of the batch, so its width can be many times the longest row.
    """
    # A CUDA graph or compiled code will run again with other lengths.
    return 0 if is_captured_or_compiled(scores) else _longest_request.get()


def _is_deterministic() -> bool:
    from sglang.srt.runtime_context import get_exec

    try:
        return bool(get_exec().deterministic.enable_deterministic_inference)
    except ValueError:
        # A program that calls SGLang's kernels without starting a server has no settings.
        return False


def _hook(module: str, *functions: Callable[..., CallOutcome]) -> bool:
    """Registers each function as a hook around its namesake in `module`. Returns whether any hook was registered."""
    from sglang.srt.plugins.hook_registry import HookRegistry, HookType

    has_hooked = False
    for ours in functions:
        name = ours.__name__
        if (owner := find_owner(f"{module}:", ours)) and signature_matches(name, ours, getattr(owner, name)):
            HookRegistry.register(
                f"{module}.{name}", functools.partial(call_with_fallback, name, ours), HookType.AROUND
            )
            has_hooked = True
    return has_hooked


# `deterministic` is ignored, because our ties always go to the smaller index. `metadata`, the plan for SGLang's own
# kernel, is not needed either.
@mark_as_indexer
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
) -> CallOutcome:
    out = out_page_indices
    raw_out = out_raw_indices
    # `trigger_at_entry` lets the next kernel start early, which ours cannot do. With the ascending order we ignore the
    # flag, because determinism matters more than that speedup. Otherwise the original runs.
    if trigger_at_entry:
        fall_back_unless(_order.index_order() == "ascending", "trigger_at_entry wants the next kernel to run beside it")
    options: dict[str, Any] = {"lengths": seq_lens}
    if page_tables is not None:
        options["page_table"] = page_tables
        options["page_size"] = page_size
    select_into(out, scores, options, False if raw_out is None else raw_out)
    return CallOutcome(None, lambda _: _paged_keys(scores, seq_lens, page_tables, page_size, out, raw_out))


def _paged_keys(
    scores: Tensor, lengths: Tensor, table: Tensor | None, page_size: int, out: Tensor, raw_out: Tensor | None
) -> ComparableKeys:
    """Returns the keys that the paged indices in `out` select, followed by those that `raw_out` selects."""
    keys = indexer_keys(scores, out, out if table is None else undo_paging(out, table, page_size, lengths))
    if raw_out is None:
        return keys
    return ComparableKeys(torch.cat([keys.exact, indexer_keys(scores, raw_out, raw_out).exact], 1))


# Qwen3.8-Flash-Next also calls this function for decoding. If one of its rows has at most k keys, the row's scores are
# uninitialised, and may be NaN.
@mark_as_indexer
def topk_transform_ragged_v2(
    scores: Tensor,
    seq_lens: Tensor,
    *,
    out_offsets: Tensor,
    out_indices: Tensor,
    row_starts: Tensor | None = None,
    deterministic: bool = False,
) -> CallOutcome:
    options = {"lengths": seq_lens, "index_offsets": out_offsets, "max_length": _prefill_max_length(scores)}
    if row_starts is not None:
        options["starts"] = row_starts
    select_into(out_indices, scores, options)
    return CallOutcome(
        None, lambda _: indexer_keys(scores, out_indices, out_indices - out_offsets[:, None], row_starts)
    )


@mark_as_indexer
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
) -> CallOutcome:
    out = out_page_indices
    options = {"lengths": seq_lens, "starts": row_starts, "page_table": page_tables, "page_size": page_size}
    options["max_length"] = _prefill_max_length(scores)
    if row_to_batch is not None:
        options["page_rows"] = row_to_batch
    select_into(out, scores, options)
    return CallOutcome(
        None,
        lambda _: indexer_keys(
            scores, out, undo_paging(out, page_tables, page_size, seq_lens, row_to_batch), row_starts
        ),
    )


# Qwen3.8-Flash-Next calls this function for prefills, and in SGLang's deterministic mode also for decoding.
@mark_as_indexer
def qsa_fast_topk(logits: Tensor, row_starts: Tensor, row_ends: Tensor, topk: int) -> CallOutcome:
    ends = row_ends.to(logits.device)
    if not torch.compiler.is_compiling() and _is_qwen_decoding.get():
        options = {"lengths": ends}
    else:
        options = {"starts": row_starts.to(logits.device), "ends": ends, "max_length": _prefill_max_length(logits)}
    out = logits.new_empty((logits.shape[0], topk), dtype=torch.int32)
    select_into(out, logits, options)
    return CallOutcome(out, lambda result: indexer_keys(logits, result, result, options.get("starts")))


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
    aot_gate_numerics: bool = False,
) -> CallOutcome:
    fall_back_unless(not aot_gate_numerics, "aot_gate_numerics asks for the rounding of its own kernel")
    fall_back_unless(scores.dim() == 2, "its scores are partial sums")
    fall_back_unless(scoring_func.lower() in _ACTIVATIONS, "its scoring_func is unknown")
    # Writing the shared experts' columns would need a second launch.
    fall_back_unless(
        num_fused_shared_experts == 0, "it has fused shared experts, without --disable-shared-experts-fusion"
    )
    fall_back_unless(
        moe_softcapping == 0 and renormalize_epsilon == 0, "it has moe_softcapping or a renormalize_epsilon"
    )
    fall_back_unless(input_ids is None and packed_out is None, "it has input_ids or a packed_out")
    fall_back_unless(dp_real_rows is None, "it has dp_real_rows")
    activation = _ACTIVATIONS[scoring_func.lower()]
    # With softmax, SGLang ranks the experts by their logits, and adds the bias before the softmax.
    is_softmax = activation == "softmax"
    fall_back_unless(not is_softmax or bias is None, "its softmax has a bias")
    fall_back_unless(
        not is_softmax or renormalize or num_expert_group <= 1, "its softmax has groups, and is not renormalized"
    )
    factor = routed_scaling_factor if apply_routed_scaling_factor_on_output else None
    experts, weights = route_tokens(
        scores,
        topk,
        activation=activation,
        groups=num_expert_group,
        best_groups=topk_group,
        bias=bias,
        scale=1.0 if factor is None else factor,
        renormalize=renormalize,
        select_by_logits=is_softmax and bool(renormalize),
        unpadded_tokens=None if num_token_non_padded is None else num_token_non_padded.reshape(()),
    )
    return CallOutcome((weights, experts), lambda result: router_keys(scores, bias, *result))


def moe_route_warp(
    scores: Tensor,
    bias: Tensor | None,
    topk: int,
    scoring_func: str = "sigmoid",
    num_fused_shared_experts: int = 0,
    renormalize: bool = True,
    routed_scaling_factor: float | None = 1.0,
    apply_routed_scaling_factor_on_output: bool = False,
    num_expert_group: int = 1,
    topk_group: int = 1,
    num_token_non_padded: Tensor | None = None,
    renormalize_epsilon: float = 0.0,
    packed_out: Tensor | None = None,
    input_ids: Tensor | None = None,
    bias_alt: Tensor | None = None,
    bias_alt_token_id: int | None = None,
    dp_real_rows: Tensor | None = None,
) -> CallOutcome:
    # The parameters have the same meaning as those of `moe_fused_gate`.
    return moe_fused_gate(
        scores,
        bias,
        topk,
        scoring_func,
        num_fused_shared_experts,
        renormalize,
        routed_scaling_factor,
        apply_routed_scaling_factor_on_output,
        num_expert_group=num_expert_group,
        topk_group=topk_group,
        num_token_non_padded=num_token_non_padded,
        renormalize_epsilon=renormalize_epsilon,
        packed_out=packed_out,
        input_ids=input_ids,
        dp_real_rows=dp_real_rows,
    )
