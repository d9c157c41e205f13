"""Simulates the ranks of a server with forked processes, and injects failures into their sampler."""

import os
import pickle
import tempfile
from datetime import timedelta
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import torch
from adapters import complaints, logged
from torch import distributed

from cluster_topk import __version__
from cluster_topk.integrations import _agreement, _tuning_table

# A stand-in for the group coordinator of a server that has a single rank.
ALONE = SimpleNamespace(world_size=1, rank_in_group=0, cpu_group=None, device_group=None)
_SILENCE = "rank 0 has not voted within 0.5 s. Check that it has the adapter"
# For each way in which rank 0 can differ from the others, the fallback reasons that each of four ranks must log.
OBJECTIONS = {
    "no adapter": [[], *[[_SILENCE]] * 3],
    "a failed install": [[], *[[_SILENCE]] * 3],
    "late": [[_SILENCE]] * 4,
    "another version": [[f"rank 0 has cluster_topk 99.0.0, but rank 1 has {__version__}"]] * 4,
    "check mode": [["CLUSTER_TOPK_CHECK differs between rank 0 and rank 1"]] * 4,
}


def _run_rank(rank, function, ranks, folder):
    store = distributed.FileStore(str(folder / "store"), ranks)
    distributed.init_process_group("gloo", store=store, rank=rank, world_size=ranks, timeout=timedelta(seconds=60))
    (folder / str(rank)).write_bytes(pickle.dumps(function(rank)))
    distributed.barrier()
    distributed.destroy_process_group()


def on_ranks(monkeypatch, function, ranks=2):
    """Runs `function(rank)` in one forked process per rank, and returns the results. Side effects stay in the forks."""
    monkeypatch.setenv("GLOO_SOCKET_IFNAME", "lo")
    with tempfile.TemporaryDirectory() as folder:
        torch.multiprocessing.start_processes(_run_rank, (function, ranks, Path(folder)), ranks, start_method="fork")
        return [pickle.loads(Path(folder, str(rank)).read_bytes()) for rank in range(ranks)]


def coordinator(*groups):
    """Returns a stand-in for this rank's `GroupCoordinator`. Each of `groups` is a list of ranks."""
    group, _ = distributed.new_subgroups_by_enumeration(list(groups))
    return SimpleNamespace(world_size=group.size(), rank_in_group=group.rank(), cpu_group=group, device_group=group)


def fail_once(module, name, error):
    """Replaces the function `module.name` with one whose first call raises `error`."""
    function, calls = getattr(module, name), count()

    def failing(*args, **kwargs):
        if next(calls) == 0:
            raise error
        return function(*args, **kwargs)

    setattr(module, name, failing)


def three_steps(step):
    """Calls `step` three times. Returns the tokens of each step, and the logged fallbacks and differences."""
    torch.manual_seed(0)
    with logged() as lines:
        return [step().tolist() for _ in range(3)], complaints(lines)


def make_rank_0_differ(rank, difference, uninstall, install):
    """Sets up a process of `on_ranks` for a key of `OBJECTIONS`. The callbacks remove and load the adapter."""
    if [_SILENCE] in OBJECTIONS[difference]:
        _agreement._MAX_WAIT_SECONDS = 0.5
    if rank != 0:
        return
    if difference == "no adapter":
        uninstall()
    elif difference == "a failed install":
        uninstall()
        os.environ["CLUSTER_TOPK"] = "sampler"
        _tuning_table.load = MagicMock(side_effect=ImportError("a library is missing"))
        install()
        _tuning_table.load.assert_called_once()
    elif difference == "another version":
        _agreement.__version__ = "99.0.0"
    elif difference == "check mode":
        os.environ["CLUSTER_TOPK_CHECK"] = "1"


def three_steps_of_a_server(step, *, is_late):
    """Returns the tokens of each step, and the logged reasons for a fallback.

    A collective follows each step. A late rank begins its first step after the other ranks have finished theirs.
    """
    steps = count()

    def step_with_collective():
        if is_late and next(steps) == 0:
            distributed.barrier()
            return step()
        tokens = step()
        distributed.barrier()
        return tokens

    tokens, lines = three_steps(step_with_collective)
    return tokens, [line.partition("original: ")[2] for line in lines]
