"""The plugin for SGLang. Each function here has the name and the parameters of the one that it replaces."""

import functools
import importlib
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Any

import torch
from torch import Tensor

from . import _order
from ._comparison import Keys
from ._indexer import keys_at, select_into, unpaged
from ._replacement import Served, expect, fits, indexer, install_parts, is_recorded, owner_of, serve
from ._router import keys_of, routed

_QSA = "sglang.srt.layers.attention.qsa"
_DSA_TRANSFORM = "sglang.srt.layers.attention.dsa.dsa_topk_backend.DSATopKBackend.topk_transform"
_is_qwen_decoding = ContextVar("is_qwen_decoding", default=False)
# The keys of the batch's longest request, or 0. The functions that are replaced are not told it, but their callers are.
_longest_request = ContextVar("longest_request", default=0)


def install(parts: Sequence[str]) -> None:
    """Installs the given parts, out of "indexer", "sampler" and "router". They take effect after all plugins load."""
    routers: list[Callable[..., Served]] = [moe_fused_gate, moe_route_warp]
    installers = {
        "indexer": _hook_indexer,
        "sampler": lambda: importlib.import_module("._sglang_sampler", __package__).register(),
        "router": lambda: any([_hook(f"sglang.kernels.ops.moe.{ours.__name__}", ours) for ours in routers]),
    }
    install_parts("sglang", "1.0", parts, installers)


def _hook_indexer() -> bool:
    _order.follow("--enable-deterministic-inference", _is_deterministic)
    return _hook_deepseek() | _hook_qsa()


def _hook_deepseek() -> bool:
    from sglang.srt.plugins.hook_registry import HookRegistry, HookType

    functions = topk_transform_paged_v2, topk_transform_ragged_v2, topk_transform_packed_v2
    if is_hooked := _hook("sglang.kernels.ops.attention.dsv4.topk", *functions):
        HookRegistry.register(_DSA_TRANSFORM, _as_deepseek_transform, HookType.AROUND)
    return is_hooked


def _hook_qsa() -> bool:
    from sglang.srt.plugins.hook_registry import HookRegistry, HookType

    if is_hooked := _hook(f"{_QSA}.kernel", qsa_fast_topk):
        # A hook on the class would import TileLang and FlashInfer into every process, for any model.
        HookRegistry.register(f"{_QSA}.glue.build_qsa_indexer", _watch_qwen, HookType.AFTER)
    return is_hooked


def _watch_qwen(built: Any, /, *args: Any, **kwargs: Any) -> None:
    if decode := getattr(built, "select_decode_tokens", None):
        built.select_decode_tokens = functools.partial(_as_decoding, decode)
    if prefill := getattr(built, "select_prefill_tokens", None):
        built.select_prefill_tokens = functools.partial(_as_qwen_prefill, prefill)


def _as_decoding(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Tells `qsa_fast_topk` that all its starts are zero. The kernel then need not wait for them."""
    return _call_with(_is_qwen_decoding, True, original, args, kwargs)


def _as_qwen_prefill(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    return _call_with(_longest_request, kwargs.get("max_row_keys") or 0, original, args, kwargs)


def _as_deepseek_transform(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    longest = getattr(kwargs.get("attn_metadata"), "max_seq_len_k", None)
    return _call_with(_longest_request, longest or 0, original, args, kwargs)


def _call_with(variable: ContextVar[Any], value: Any, original: Callable[..., Any], args: Any, kwargs: Any) -> Any:
    """Calls the original while a variable has a value. torch's compiler cannot trace that, so there it has none."""
    if torch.compiler.is_compiling():
        return original(*args, **kwargs)
    before = variable.set(value)
    try:
        return original(*args, **kwargs)
    finally:
        variable.reset(before)


def _max_length(scores: Tensor) -> int:
    """The bound of a prefill's rows, or 0. Its requests lie side by side, so the scores can be many times as wide."""
    # A graph will see other lengths than this step has.
    return 0 if is_recorded(scores) else _longest_request.get()


def _is_deterministic() -> bool:
    from sglang.srt.runtime_context import get_exec

    try:
        return bool(get_exec().deterministic.enable_deterministic_inference)
    except ValueError:
        # A program that calls SGLang's kernels without a server has no settings.
        return False


def _hook(module: str, *functions: Callable[..., Served]) -> bool:
    from sglang.srt.plugins.hook_registry import HookRegistry, HookType

    has_hooked = False
    for ours in functions:
        name = ours.__name__
        if (owner := owner_of(f"{module}:", ours)) and fits(name, ours, getattr(owner, name)):
            HookRegistry.register(f"{module}.{name}", functools.partial(serve, name, ours), HookType.AROUND)
            has_hooked = True
    return has_hooked


# Ties always go to the smaller index, which is what `deterministic` asks for. The plan in `metadata` is not needed.
@indexer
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
    out = out_page_indices
    raw = out_raw_indices
    # That only saves time, which counts for less than an order that repeats.
    if trigger_at_entry:
        expect(_order.order() == "ascending", "trigger_at_entry wants the next kernel to run beside it")
    options: dict[str, Any] = {"lengths": seq_lens}
    if page_tables is not None:
        options["page_table"] = page_tables
        options["page_size"] = page_size
    select_into(out, scores, options, False if raw is None else raw)
    return Served(None, lambda _: _paged_keys(scores, seq_lens, page_tables, page_size, out, raw))


def _paged_keys(
    scores: Tensor, lengths: Tensor, table: Tensor | None, page_size: int, out: Tensor, raw: Tensor | None
) -> Keys:
    found = keys_at(scores, out, out if table is None else unpaged(out, table, page_size, lengths))
    return found if raw is None else Keys(torch.cat([found.exact, keys_at(scores, raw, raw).exact], 1))


# Qwen3.8-Flash-Next also decodes by this. Its rows of at most k keys have unwritten scores, which may be NaN.
@indexer
def topk_transform_ragged_v2(
    scores: Tensor,
    seq_lens: Tensor,
    *,
    out_offsets: Tensor,
    out_indices: Tensor,
    row_starts: Tensor | None = None,
    deterministic: bool = False,
) -> Served:
    options = {"lengths": seq_lens, "index_offsets": out_offsets, "max_length": _max_length(scores)}
    if row_starts is not None:
        options["starts"] = row_starts
    select_into(out_indices, scores, options)
    return Served(None, lambda _: keys_at(scores, out_indices, out_indices - out_offsets[:, None], row_starts))


@indexer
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
    out = out_page_indices
    options = {"lengths": seq_lens, "starts": row_starts, "page_table": page_tables, "page_size": page_size}
    options["max_length"] = _max_length(scores)
    if row_to_batch is not None:
        options["page_rows"] = row_to_batch
    select_into(out, scores, options)
    return Served(
        None, lambda _: keys_at(scores, out, unpaged(out, page_tables, page_size, seq_lens, row_to_batch), row_starts)
    )


# The prefills of Qwen3.8-Flash-Next, and in the deterministic mode all its calls.
@indexer
def qsa_fast_topk(logits: Tensor, row_starts: Tensor, row_ends: Tensor, topk: int) -> Served:
    ends = row_ends.to(logits.device)
    if not torch.compiler.is_compiling() and _is_qwen_decoding.get():
        options = {"lengths": ends}
    else:
        options = {"starts": row_starts.to(logits.device), "ends": ends, "max_length": _max_length(logits)}
    out = logits.new_empty((logits.shape[0], topk), dtype=torch.int32)
    select_into(out, logits, options)
    return Served(out, lambda found: keys_at(logits, found, found, options.get("starts")))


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
) -> Served:
    expect(not aot_gate_numerics, "aot_gate_numerics asks for the rounding of its own kernel")
    expect(scores.dim() == 2, "its scores are partial sums")
    expect(scoring_func.lower() in _ACTIVATIONS, "its scoring_func is unknown")
    # Their columns would take a second launch.
    expect(num_fused_shared_experts == 0, "it has fused shared experts, without --disable-shared-experts-fusion")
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
) -> Served:
    # It means by each parameter what that function does.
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
