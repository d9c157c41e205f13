"""The ranks of a server as forked processes, and the failures of their sampler."""

import pickle
import tempfile
from datetime import timedelta
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import torch
from adapters import complaints, logged
from torch import distributed

ALONE = SimpleNamespace(world_size=1, rank_in_group=0, cpu_group=None, device_group=None)


def _run_rank(rank, function, ranks, folder):
    store = distributed.FileStore(str(folder / "store"), ranks)
    distributed.init_process_group("gloo", store=store, rank=rank, world_size=ranks, timeout=timedelta(seconds=60))
    (folder / str(rank)).write_bytes(pickle.dumps(function(rank)))
    distributed.barrier()
    distributed.destroy_process_group()


def on_ranks(monkeypatch, function, ranks=2):
    """What `function(rank)` returns on each rank. What it changes stays in its process."""
    monkeypatch.setenv("GLOO_SOCKET_IFNAME", "lo")
    with tempfile.TemporaryDirectory() as folder:
        torch.multiprocessing.start_processes(_run_rank, (function, ranks, Path(folder)), ranks, start_method="fork")
        return [pickle.loads(Path(folder, str(rank)).read_bytes()) for rank in range(ranks)]


def coordinator(*groups):
    """A stand-in for the `GroupCoordinator` of this rank, which is in one of these lists of ranks."""
    group, _ = distributed.new_subgroups_by_enumeration(list(groups))
    return SimpleNamespace(world_size=group.size(), rank_in_group=group.rank(), cpu_group=group, device_group=group)


def fail_once(module, name, error):
    """Makes the next call of a function raise."""
    function, calls = getattr(module, name), count()

    def failing(*args, **kwargs):
        if next(calls) == 0:
            raise error
        return function(*args, **kwargs)

    setattr(module, name, failing)


def three_steps(step):
    """The tokens of each step, and the complaints in the log."""
    torch.manual_seed(0)
    with logged() as lines:
        return [step().tolist() for _ in range(3)], complaints(lines)
