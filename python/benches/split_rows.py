"""Times calls on a `DTensor` that is sharded along `dim`, against gathering the shards first.

Run it with `torchrun --standalone --nproc-per-node 2 split_rows.py`. Each rank uses its own GPU if there are enough,
and one CPU thread otherwise. The two methods alternate, and each time is the median on the first rank.
"""

import os
import statistics
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from torch import distributed
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import Replicate, Shard, distribute_tensor

TURNS = 41
SHAPES = [(1, 4096), (1, 151_936), (12, 70_001), (32, 151_936), (256, 151_936)]


def microseconds(call: Callable[[], Any], device: str) -> float:
    distributed.barrier()
    start = time.perf_counter()
    call()
    if device == "cuda":
        torch.cuda.synchronize()
    return (time.perf_counter() - start) * 1e6


def behind_a_gather(call: Callable[[Any], Any], x: Any) -> Any:
    return call(x.redistribute(placements=[Replicate()]))


def main() -> None:
    os.environ["RAYON_NUM_THREADS"] = "1"
    from cluster_topk import sample, topk

    device = "cuda" if torch.cuda.device_count() >= int(os.environ["LOCAL_WORLD_SIZE"]) else "cpu"
    distributed.init_process_group("nccl" if device == "cuda" else "gloo")
    mesh = init_device_mesh(device, (distributed.get_world_size(),))
    calls: dict[str, Callable[[Any], Any]] = {
        "topk of 50": partial(topk, k=50),
        "topk of 1000": partial(topk, k=1000),
        "sample of 50": partial(sample, k=50, top_p=0.95, seed=0, position=0),
        "sample of all": partial(sample, temperature=0.8, seed=0, position=0),
    }
    lines = ["call,rows,length,candidates in µs,gather in µs,ratio"]
    for shape in SHAPES:
        x = distribute_tensor(torch.randn(shape, device=device), mesh, [Shard(1)])
        for name, call in calls.items():
            both = partial(call, x), partial(behind_a_gather, call, x)
            turns = [[microseconds(each, device) for each in both] for _ in range(TURNS)]
            ours, gather = (statistics.median(times) for times in zip(*turns, strict=True))
            lines.append(f"{name},{shape[0]},{shape[1]},{ours:.0f},{gather:.0f},{gather / ours:.2f}")
    if mesh.get_rank() == 0:
        print(*lines, sep="\n")
    distributed.destroy_process_group()


if __name__ == "__main__":
    main()
