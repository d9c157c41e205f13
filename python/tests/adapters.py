"""Helpers for the tests of the adapters for transformers, SGLang and vLLM."""

import json
import logging
import os
import pathlib
import sys
import tempfile
from contextlib import contextmanager, nullcontext
from typing import NamedTuple

import numpy as np
import pytest
import torch

from cluster_topk import _native, tuning
from cluster_topk._frameworks import get_framework
from cluster_topk.integrations import _comparison, _indexer, _log, _order

# The end of the log message that warns that a call which falls back to the original may not be deterministic.
MAY_NOT_REPEAT = ". The order of its indices, and its choice among equal scores, may then not repeat"


@contextmanager
def logged():
    """Yields a list that collects the adapters' log messages. Their record of earlier messages is cleared first."""
    lines, handler, logger = [], logging.Handler(), _log.logger
    handler.emit = lambda record: lines.append(record.getMessage().removeprefix("cluster_topk: "))
    _log._logged.clear()
    _comparison._tallies.clear()
    logger.setLevel(logging.INFO)
    logger.addHandler(handler)
    try:
        yield lines
    finally:
        logger.removeHandler(handler)


def ask_for_order(monkeypatch, order):
    """Sets `CLUSTER_TOPK_ORDER`, and makes the adapters read it again. An empty `order` counts as unset."""
    monkeypatch.setenv("CLUSTER_TOPK_ORDER", order)
    monkeypatch.setattr(_order, "_chosen_order", None)


def complaints(lines):
    """Returns the log lines that report a fallback to the original function, or a result that differs from it."""
    return [line for line in lines if "left to" in line or "differs" in line]


def first_calls(*names):
    """Returns the lines that the adapters log when each of the named functions handles its first call."""
    return [f"{name} has served its first call" for name in names]


def calls_in(function):
    """Calls `function` twice, and returns the names of the Python and C functions that the second call reaches."""
    names = []

    def note(frame, event, called):
        if event in ("call", "c_call"):
            names.append(called.__name__ if called else frame.f_code.co_name)

    function()
    sys.setprofile(note)
    try:
        function()
    finally:
        sys.setprofile(None)
    return names[1:-1]


def torch_events(function):
    """Profiles `function`, and returns the torch operators that it runs, their input shapes, and its allocations."""
    with torch.autograd.profiler.profile(record_shapes=True, profile_memory=True) as profile:
        function()
    return profile.function_events


def scores(rows, length, pitch=None, seed=0):
    """Returns distinct, normally distributed scores. With a `pitch`, the result is a slice of wider rows."""
    pitch, generator = pitch or length, torch.Generator().manual_seed(seed)
    ranks = torch.randperm(rows * pitch, generator=generator).view(rows, pitch)
    return torch.special.ndtri((ranks + 0.5) / ranks.numel()).float()[:, :length]


def tied_scores(rows, length):
    """Returns scores that are so coarse that the k-th score of a row has ties."""
    return (2 * scores(rows, length)).round()


def ascending(x, lengths, k, starts=None):
    """Returns the indices of each row's `k` best scores, ascending and padded with -1. Smaller indices win ties."""
    rows = []
    for row, length, start in zip(x.tolist(), lengths, starts or [0] * len(x), strict=True):
        best = sorted(range(length), key=lambda place: -row[start + place])[:k]
        rows.append(sorted(best) + [-1] * (k - len(best)))
    return rows


def ints(*numbers):
    return torch.tensor(numbers, dtype=torch.int32)


def as_sets(indices):
    """Returns each row of indices as a sorted list, and asserts that any padding was at the end of its row."""
    assert ((indices < 0) == (indices < 0).sort().values).all(), "the padding is at the end"
    return indices.sort().values.tolist()


def by_expert(weights, experts):
    """Returns the experts and the weights, with each token's entries sorted by expert."""
    experts, order = experts.long().sort()
    return experts, weights.gather(1, order)


class Launch(NamedTuple):
    """A summary of one kernel launch, from the emulated driver's profile."""

    kernel: str
    # The number of dependent loads on the longest path. It is 1 if the keys and the length are loaded together.
    loads: int
    # The path through the serving kernel: "short" or "long" for the fast path, or "general".
    path: str

    @classmethod
    def of(cls, fields):
        path = "general" if "stage general" in fields else "long" if "stage long" in fields else "short"
        return cls(fields[0].split("_")[0], int(fields[7]), path)


# Row widths for each fast path. The first is short even for the serving kernel's smallest block, and the second is long
# even for its largest cluster, so the path does not depend on the planner's choice. The last row ends in the middle of
# a vector, as the scores of a prefill do.
FAST_ROWS = pytest.mark.parametrize(("path", "width"), [("short", 4094), ("long", 270_002)])


def assert_path(monkeypatch, path, call, expected):
    """Asserts that `call` returns the expected indices, with one launch of the serving kernel that takes `path`."""
    with on_emulated_gpu(monkeypatch) as launches:
        found = call()
    assert [(launch.kernel, launch.path) for launch in launches] == [("serving", path)]
    assert as_sets(found) == as_sets(torch.tensor(expected))


class Prefill(NamedTuple):
    """The scores of a prefill, and the indices of each row's 256 best scores.

    There are 1,024 rows, which belong to two requests with up to 1,024 keys each.
    """

    x: torch.Tensor
    starts: torch.Tensor
    lengths: torch.Tensor
    requests: torch.Tensor
    best: torch.Tensor

    @classmethod
    def of(cls, second_start):
        rows = torch.arange(1024).int()
        requests, lengths = rows // 512, 2 * (rows % 512) + 2
        own = scores(1024, 1024)
        x = torch.zeros(1024, -(-(second_start + 1024) // 4) * 4)
        x[:512, :1024], x[512:, second_start : second_start + 1024] = own[:512], own[512:]
        return cls(x, requests * second_start, lengths, requests, torch.tensor(ascending(own, lengths.tolist(), 256)))


@contextmanager
def preferring_prefill(out, x, options, raw):
    """A table names the kernel for prefills, if the call has a shape for which the planner considers it."""
    from tables import class_of, small_entry

    k = out.shape[1]
    call = (x, k, -1, True, "order" in options, options), (False, out, raw, *[False] * 4)
    of_call = class_of(_native.tuning_status(get_framework("x", x), *call))
    of_prefills = {"rows": [512, 2**20], "length": [1, 32 * k], "variant": "prefill-t64"}
    with tempfile.TemporaryDirectory() as folder:
        file = pathlib.Path(folder, "table.json")
        try:
            file.write_text(json.dumps({"version": 2, "entries": [small_entry(file) | of_call | of_prefills]}))
            # The table outlives the block, and nothing is tuned outside it.
            with tuning(file):
                pass
            yield
        finally:
            with tuning(file.with_name("empty.json")):
                pass


def assert_prefill_kernel(monkeypatch, call, expected):
    """Asserts that `call` returns the expected indices, with a single launch of the prefill kernel."""
    monkeypatch.setattr(_order, "_chosen_order", "ascending")
    # Loading the kernels of all shapes takes the emulated GPU long.
    monkeypatch.setattr(_indexer, "_prepare", lambda *call: False)
    monkeypatch.setenv("EMULATED_TIMES", "*=10")
    with on_emulated_gpu(monkeypatch, around=preferring_prefill) as launches:
        found = call()
    assert found.tolist() == expected.tolist()
    assert [launch.kernel for launch in launches] == ["prefill"]


@contextmanager
def on_emulated_gpu(monkeypatch, around=lambda *call: nullcontext()):
    """Makes the indexer's calls run on the emulated GPU, and yields a list that gets a `Launch` for each launch.

    The tensors are copied with their gaps and strides. `around` returns a context manager that encloses each call.
    `EMULATED_PROFILE` must be set.
    """
    import emulated

    def moved(x):
        if not isinstance(x, torch.Tensor):
            return x
        whole = emulated.asarray(x.as_strided((x.untyped_storage().nbytes() // x.element_size(),), (1,), 0).numpy())
        strides = [stride * x.element_size() for stride in x.stride()]
        view = np.lib.stride_tricks.as_strided(whole.view_[x.storage_offset() :], x.shape, strides)
        return emulated.ndarray(whole.memory, view)

    def run(out, x, options, raw, prepare_and_select=_indexer.prepare_and_select):
        there = moved(out), moved(x), {name: moved(value) for name, value in options.items()}, moved(raw)
        with around(*there):
            made = len(emulated.state.allocations)
            # The first call of a stream zeroes its counters.
            prepare_and_select(*there)
            there[0].set(out.numpy())
            emulated.call("cuCtxSynchronize")
            profile.write_text("")
            prepare_and_select(*there)
        out.copy_(torch.from_numpy(there[0].get()))
        # If the planner divides the rows, each of the two calls gets a workspace.
        workspaces = 2 * ("serving_divided" in profile.read_text())
        assert len(emulated.state.allocations) == made + workspaces, "nothing is copied"
        launches.extend(Launch.of(line.split(",")) for line in profile.read_text().splitlines())

    launches, profile = [], pathlib.Path(os.environ["EMULATED_PROFILE"], "work.csv")
    with monkeypatch.context() as patch:
        patch.setattr(_indexer, "prepare_and_select", run)
        yield launches
