#!/usr/bin/env python3
"""torch.topk, for the shapes and distributions that the other programs take, and with the same output.

    python3 torch_topk.py [--distribution NAME] [--lengths full] [--contract NAME]... [dtype,segments,length,k]...

The first row, `read-ceiling`, is torch.amax over 1 GiB: how fast keys can be read.
"""

import argparse
import sys

DISTRIBUTIONS = ["normal", "uniform-bits", "sorted", "reversed", "all-equal", "clustered", "few-distinct", "masked"]

parser = argparse.ArgumentParser()
parser.add_argument("shapes", nargs="*")
parser.add_argument("--distribution", choices=DISTRIBUTIONS, default="normal")
parser.add_argument("--lengths", default="full")
parser.add_argument("--contract", action="append", default=[])
arguments = parser.parse_args()

try:
    import torch

    torch.empty(1, device="cuda")
except Exception as error:
    print("# skipped:", (str(error).splitlines() or [repr(error)])[0])
    sys.exit()


def microseconds(call, rotations):
    """The median time of a call, in replays of a graph with one call for each input."""
    stream = torch.cuda.Stream()
    with torch.cuda.stream(stream):
        call(0)
        stream.synchronize()
        graph = torch.cuda.CUDAGraph()
        with torch.cuda.graph(graph, stream=stream):
            for i in range(rotations):
                call(i)
        graph.replay()
        stream.synchronize()
        times = []
        while len(times) < 5 or (len(times) < 30 and sum(times) * rotations < 300e3):
            start, end = torch.cuda.Event(enable_timing=True), torch.cuda.Event(enable_timing=True)
            start.record()
            graph.replay()
            end.record()
            stream.synchronize()
            times.append(start.elapsed_time(end) * 1e3 / rotations)
    return sorted(times)[len(times) // 2]


def fill(rows):
    """Fills the rows of one input."""
    segments, length = rows.shape
    bits, one, low = (torch.int32, 0x3F800000, 0x1FFFFF) if rows.dtype == torch.float32 else (torch.int16, 0x3F80, 0x1F)
    match arguments.distribution:
        case "normal":
            rows.normal_()
        case "all-equal":
            rows.fill_(1)
        case "few-distinct":
            rows.random_(0, 4)
        case "masked":
            rows.normal_().masked_fill_(torch.empty_like(rows, dtype=torch.bool).bernoulli_(1023 / 1024), -torch.inf)
        case "clustered":
            rows.view(bits).random_(0, low + 1).bitwise_or_(one & ~low)
        case "uniform-bits":
            rows.view(bits).random_(torch.iinfo(bits).min, torch.iinfo(bits).max + 1)
        case order:
            # One key from each of `length` equally likely intervals, in their order. A part of the rows at a time, for less memory.
            at = torch.arange(length, dtype=torch.float64, device="cuda")
            for part in rows.split(max(1, (1 << 26) // length)):
                within = torch.rand(part.shape, dtype=torch.float64, device="cuda").clamp(1e-9, 1 - 1e-9)
                part.copy_(torch.special.ndtri(((at if order == "sorted" else at.flip(0)) + within) / length))


def row(name, shape, time):
    print(f"{name},{shape},{arguments.distribution},{time:.2f}", flush=True)


keys = torch.zeros(1 << 28, device="cuda")
row("read-ceiling", f"f32,1,{1 << 28},0", microseconds(lambda _: torch.amax(keys), 4))
del keys

for contract in dict.fromkeys(arguments.contract or ["nondet"]):
    if contract not in ("nondet", "nondet-sorted") or arguments.lengths != "full":
        continue
    name = f"torch-pairs-{contract}"
    for shape in arguments.shapes:
        try:
            dtype, *sizes = shape.split(",")
            segments, length, k = map(int, sizes)
            dtype = {"f32": torch.float32, "bf16": torch.bfloat16}.get(dtype)
            if dtype is None:
                raise ValueError("key type")
            rotations = min(32, max(2, (512 << 20) // (segments * length * dtype.itemsize)))
            inputs = torch.empty((rotations, segments, length), dtype=dtype, device="cuda")
            for rows in inputs:
                fill(rows)
            row(name, shape, microseconds(lambda i: torch.topk(inputs[i], k, sorted=contract == "nondet-sorted"), rotations))
        except Exception as error:
            print(f"# skipped {name},{shape}: {(str(error).splitlines() or [repr(error)])[0][:160]}", flush=True)
        inputs = None
        torch.cuda.empty_cache()
