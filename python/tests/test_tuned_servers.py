"""Tests tuning tables with both servers' adapters, for the shapes that SGLang 1.0 and vLLM 0.36 use.

Emulating these calls would take days, so the arrays have no memory, and launches are validated but not run.
"""

import json
import math
import re
import shlex
from types import SimpleNamespace

import emulated
import numpy as np
import pytest
import torch
from adapters import logged
from process import python
from tables import FOLLOWED, HURRIED, class_of, rewrite, small_entry, table_file  # noqa: F401

from cluster_topk import plan, set_dependent_launches, tuning
from cluster_topk.__main__ import main
from cluster_topk._frameworks import get_framework
from cluster_topk._tuning import tune
from cluster_topk._tuning.indexer_orders import DEFAULT_ORDER
from cluster_topk.integrations import _indexer, _order, sglang, vllm

pytestmark = pytest.mark.only("torch")
CONTEXT, PAGE = 131_072, 64
SELECTOR = SimpleNamespace(_backend="auto")


def phantom(shape, dtype, strides=None):
    """An array on the emulated GPU that has only an address."""
    phantom.address += 2**40
    block = SimpleNamespace(address=phantom.address, device=emulated.DEVICES[0], mirror=np.zeros(8, np.uint8))
    strides = strides or [math.prod(shape[dim + 1 :]) for dim in range(len(shape))]
    first = block.mirror.view(dtype)
    view = np.lib.stride_tricks.as_strided(first, shape, [stride * first.itemsize for stride in strides])
    return emulated.ndarray(SimpleNamespace(block=block), view)


phantom.address = 2**50


@pytest.fixture
def servers(monkeypatch):
    """What the adapters select from tensors on the device "meta" goes to the emulated GPU."""

    def moved(x):
        is_tensor = isinstance(x, torch.Tensor)
        return phantom(tuple(x.shape), str(x.dtype).removeprefix("torch."), x.stride()) if is_tensor else x

    def run(out, x, options, raw, prepare_and_select=_indexer.prepare_and_select):
        prepare_and_select(moved(out), moved(x), {name: moved(value) for name, value in options.items()}, moved(raw))
        emulated.call("cuCtxSynchronize")

    emulated.call("cuCtxSynchronize")
    monkeypatch.setenv("EMULATED_RUNS_KERNELS", "0")
    monkeypatch.setattr(_indexer, "prepare_and_select", run)
    # That takes most of the time, and has its own test.
    monkeypatch.setattr(_indexer, "_prepare", lambda *call: True)
    monkeypatch.setattr(_indexer, "_prepared_kinds", set())
    monkeypatch.setattr(_order, "_chosen_order", DEFAULT_ORDER)


def meta(*shape):
    return torch.empty(shape, dtype=torch.int32, device="meta")


def scores(rows, width):
    """DeepGEMM, which writes them for both servers, pads each row to 1,024 bytes."""
    return torch.empty((rows, width + -width % 256), device="meta")[:, :width]


def sglang_decode(rows, longest, k, raw=None):
    """The scores are as wide as the page table."""
    pages = math.ceil(longest / PAGE)
    sglang.topk_transform_paged_v2(
        scores(rows, pages * PAGE), meta(rows), meta(rows, pages), meta(rows, k), PAGE, None, raw
    )


def calls_of_sglang(k, context):
    # In a graph the table has `get_req_to_token_row_width` tokens: a page more than the context.
    for rows in (1, 2, 3, 8, 12, 24, 40, 72, 160, 256, 264, 512):
        sglang_decode(rows, context + PAGE, k)
        sglang_decode(rows, context + PAGE, k, raw=meta(rows, k))
        sglang.topk_transform_paged_v2(scores(rows, context + PAGE), meta(rows), None, meta(rows, k), 1, None)
    # Eager batches, and DeepSeek-V4's prefill in chunks of up to 16,384 tokens.
    for rows, longest in ((1, 1), (5, 700), (700, 2049), (33, 30_000), (8192, context), (16_384, 9000)):
        sglang_decode(rows, longest, k)
    # The prefill of DeepSeek-V3.2 has the sequences of a batch side by side.
    for rows, sequences in (
        (1, [5000]),
        (77, [77]),
        (3000, [3000, context]),
        (8192, [context] * 3),
        (16_384, [16_384]),
    ):
        x, each, out = scores(rows, sum(sequences)), meta(rows), meta(rows, k)
        table = meta(len(sequences), math.ceil(max(sequences) / PAGE))
        sglang.topk_transform_ragged_v2(x, each, out_offsets=each, out_indices=out, row_starts=each)
        sglang.topk_transform_packed_v2(x, each, table, out, PAGE, row_starts=each, row_to_batch=each)


def calls_of_qwen(k, context):
    """Both servers pad the rows of a prefill, unless its sequences lie side by side."""
    for rows, width in ((1, context), (48, context + 16), (512, context), (3000, 768), (1024, context)):
        x, each = torch.empty((rows, width), device="meta"), meta(rows)
        vllm._topk(x, each, 4 * k, 4, meta(rows, k), None, "auto", False)
        sglang.topk_transform_ragged_v2(x, each, out_offsets=each, out_indices=meta(rows, k))
        sglang.qsa_fast_topk(x, each, each, k)
    sglang.qsa_fast_topk(torch.empty((700, 9001), device="meta"), meta(700), meta(700), k)


def calls_of_vllm(k, context):
    # The scores are as wide as the context. A graph is bound by that, and an eager call by its longest sequence.
    for rows in (1, 2, 4, 8, 16, 24, 56, 120, 248, 512, 1000):
        for longest in (context, 1, 300, 2048, 2049, 5001, 9000, 20_000, min(65_536, context)):
            vllm.forward(SELECTOR, scores(rows, context), meta(rows, 1), 1, meta(rows, k), k, longest)
    vllm.forward(SELECTOR, scores(96, context), meta(48), 2, meta(96, k), k, 7000)
    # A prefill is as wide as its longest sequence, and has at most 512 MiB of scores.
    for longest in (17, 3001, 8192, 16_385, context):
        rows = min(16_384, longest, 2**27 // longest)
        vllm.forward_prefill(SELECTOR, scores(rows, longest), None, meta(rows), meta(rows, k), k)
        vllm.forward_prefill(SELECTOR, scores(rows, longest), meta(rows), meta(rows), meta(rows, k), k)


@pytest.fixture
def untimed_command(file, monkeypatch):
    """Runs the command. Each call that it would time gets an entry for the class that the library gives it."""

    def tuned(x, k, **options):
        wanted = options.pop("values"), options.pop("indices"), options.pop("raw_indices"), *[False] * 4
        out = phantom((x.shape[0], k), "int32")
        wanted = wanted[0], out, wanted[2] and phantom(out.shape, "int32"), *wanted[3:]
        arguments = x, k, -1, True, options.pop("sorted"), options
        status = _indexer._native.tuning_status(get_framework("x", x), arguments, wanted)
        made.append({**template, **class_of(status)})

    def run(arguments):
        with monkeypatch.context() as patch:
            patch.setattr(tune, "select", tuned)
            patch.setattr(tune, "_random_keys", lambda shape, dtype, gpu: phantom(shape, dtype))
            patch.setattr(tune._Call, "_page_table", lambda call, x: pages_of(x))
            patch.setattr(tune.Case, "lengths_by_batch", lambda case: {"empty": [0] * case.rows})
            assert main([*arguments, "--processes", "1"]) == 0
        file.write_text(json.dumps({"version": 2, "entries": made}))
        with tuning(file):
            return made

    def pages_of(x):
        return phantom((x.shape[0], math.ceil(x.shape[1] / PAGE)), "int32")

    template, made = {**small_entry(file), "variant": "serving-t512"}, []
    return run


@pytest.mark.parametrize(
    ("k", "compression", "order"),
    [(2048, 1, "any"), (512, 4, "any"), (2048, 1, "ascending"), (512, 4, "ascending")],
    ids=["DeepSeek-V3.2", "DeepSeek-V4 and Qwen", "DeepSeek-V3.2, ascending", "DeepSeek-V4 and Qwen, ascending"],
)
def test_the_documented_command_covers_every_call(file, untimed_command, servers, monkeypatch, k, compression, order):
    monkeypatch.setattr(_order, "_chosen_order", order)
    made = untimed_command(["tune", str(file), "--indexer", f"{k},{CONTEXT}", "--order", order])
    fewest_classes = {calls_of_sglang: 30 if order == "any" else 15, calls_of_vllm: 30}
    if compression > 1:
        fewest_classes[calls_of_qwen] = 4
    for calls, fewest in fewest_classes.items():
        with logged() as lines:
            calls(k, CONTEXT // compression)
        assert len(lines) > fewest
        assert [line for line in lines if not line.endswith("the tuning table names serving-t512")] == []
    # Forms of the ascending order share classes, which the tuner that is replaced here passes over.
    assert order == "ascending" or len(made) == len({json.dumps(entry) for entry in made}), "no class is timed twice"
    # First come the graphs: ten classes of rows for each server, with the whole context and with a quarter.
    assert {entry["length"][1] for entry in made[:40]} == {2 * CONTEXT, CONTEXT, CONTEXT // 2, CONTEXT // 4}
    assert max(entry["rows"][1] for entry in made[:40]) == 512


@pytest.mark.parametrize("order", ["any", "ascending"])
def test_the_adapters_follow_what_the_command_has_timed_and_saved(file, request, monkeypatch, order):
    """With a context so short that nothing of the command needs to be replaced."""
    command = "--indexer", "50,192", "--batches", "2", "--form", "plain", "--form", "paged"
    assert main(["tune", str(file), *command, "--order", order, *HURRIED]) == 0
    request.getfixturevalue("servers")
    monkeypatch.setattr(_order, "_chosen_order", order)
    with logged() as lines:
        for longest in (100, 192):
            sglang_decode(2, longest + PAGE, 50)
            vllm.forward(SELECTOR, scores(2, 192), meta(2, 1), 1, meta(2, 50), 50, longest)
    assert len(lines) >= (3 if order == "any" else 2)
    assert [line for line in lines if FOLLOWED not in line] == []


def test_each_new_class_is_logged_once_with_the_command_that_tunes_it(file, untimed_command, servers, monkeypatch):
    monkeypatch.setattr(_order, "_chosen_order", "any")

    def calls():
        for longest in (5000, 6000):
            sglang_decode(3, longest, 2048)
        sglang_decode(3, 100, 2048, raw=meta(3, 2048))
        for x in (scores(7, 9001), torch.empty((7, 9001), device="meta")):
            vllm.forward_prefill(SELECTOR, x, None, meta(7), meta(7, 2048), 2048)
        vllm.forward_prefill(SELECTOR, x, meta(7), meta(7), meta(7, 2048), 2048)
        sglang.topk_transform_ragged_v2(x, meta(7), out_offsets=meta(7), out_indices=meta(7, 2048), row_starts=meta(7))

    with logged() as lines:
        calls()
    missed = [
        re.fullmatch(r"(.*): the tuning table has no entry. To tune it: python -m \w+ (.*)", one) for one in lines
    ]
    assert missed[0][1] == (
        "32-bit keys, rows 3 to 4, length 4097 to 8192 (on_device), k 1025 to 2048, unsorted, mapped_indices, fast path"
    )
    assert len(missed) == 5, "padded and unpadded rows share a class"
    for miss in missed:
        made = untimed_command(shlex.split(miss[2]))
    assert len(made) == 5, "each command tunes one class"
    with logged() as lines:
        calls()
    assert lines == [f"{miss[1]}: the tuning table names serving-t512" for miss in missed]

    for fields, words in [
        ({"untried": ["block"]}, "names serving-t512, but the tuner ran out of time. To go on: python"),
        ({"modules": "0"}, "it was measured with another build of the kernels. To tune it: python"),
    ]:
        rewrite(file, **fields)
        with tuning(file):
            pass
        with logged() as lines:
            calls()
        assert [words in line for line in lines] == [True] * 5


def test_the_logged_command_tunes_the_ascending_order(file, untimed_command, servers, monkeypatch):
    monkeypatch.setattr(_order, "_chosen_order", "ascending")

    def said():
        with logged() as lines:
            sglang_decode(3, 5000, 2048)
            sglang.qsa_fast_topk(scores(7, 9001), meta(7), meta(7), 512)
        return lines

    for line in said():
        untimed_command(shlex.split(line.partition("python -m cluster_topk ")[2]))
    assert [("by_index" in line, line.endswith("names serving-t512")) for line in said()] == [(True, True)] * 2


WITHOUT_TABLE = """
import emulated, logging, sys, types
from cluster_topk.integrations import _indexer, _replacement
logging.basicConfig(stream=sys.stdout, format="%(levelname)s %(message)s")
_indexer._prepare = lambda *call: True
sys.modules["vllm"] = types.SimpleNamespace(__version__="0.36.0")
x, out = emulated.full((1, 8), 0, "float32"), emulated.empty((1, 2), "int32")
for _ in range(2):
    _replacement.install_parts("vllm", "0.36", ["indexer"], {"indexer": lambda: True})
    _indexer.prepare_and_select(out, x, {"lengths": [2]})
print(sorted(out.get()[0].tolist()))
"""


@pytest.mark.parametrize(("content", "why"), [(None, "cannot be read"), ("{", "is damaged")])
def test_a_table_that_cannot_be_loaded_is_one_warning(tmp_path, content, why):
    file = tmp_path / "table.json"
    if content:
        file.write_text(content)
    done = python("-c", WITHOUT_TABLE, CLUSTER_TOPK_TUNING=str(file))
    assert done.returncode == 0, done.stderr
    warning, indices = done.stdout.splitlines()
    assert warning.startswith(f"WARNING cluster_topk: CLUSTER_TOPK_TUNING: the tuning table {file} {why}")
    assert warning.endswith("The planner chooses all launches")
    assert indices == "[0, 1]"


def test_a_table_that_is_loaded_after_the_first_call_is_compiled(file, monkeypatch):
    monkeypatch.setattr(_indexer, "sizes_to_prepare", lambda most: [2, 600])
    x, out = emulated.full((2, 600), 0, "float16"), emulated.empty((2, 50), "int32")
    options = {"lengths": emulated.full((2,), 600, "int32")}
    before = set_dependent_launches(False)
    with tuning(file, seconds=0):
        _indexer.prepare_and_select(out, x, options)
    # No server's call needs this kernel, so no other test has loaded it.
    file.write_text(re.sub(r'"(variant|candidate)":[^,}]*', r'"\1":"sampled-cluster-w2"', file.read_text()))
    with tuning(file):
        pass
    assert "names sampled-cluster-w2" in plan(x, 50, sorted=False, values=False, indices=out, **options)
    with emulated.graph():
        _indexer.prepare_and_select(out, x, options)
    set_dependent_launches(before)
