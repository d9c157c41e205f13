#!/usr/bin/env python3
"""torch.topk, for the shapes and distributions that the other programs take, and with the same output.

    python3 torch_topk.py [--distribution NAME]... [--lengths NAME]... [--contract NAME]... [dtype,segments,length,k]...

The first row, `read-ceiling`, is torch.amax over 1 GiB: how fast keys can be read.
"""

import argparse
import itertools
import sys

DISTRIBUTIONS = [
    *("normal", "uniform-bits", "sorted", "reversed", "all-equal", "clustered", "few-distinct", "masked"),
    *("running-sum", "period-64", "period-1024", "period-4096", "period-520"),
    *("ramp", "window", "plateau-zero", "plateau-inf"),
]

parser = argparse.ArgumentParser()
parser.add_argument("shapes", nargs="*")
parser.add_argument("--distribution", choices=DISTRIBUTIONS, action="append")
for option in ("--lengths", "--contract", "--options", "--job"):
    parser.add_argument(option, action="append")
parser.add_argument("--dependent-launches", action="store_true")
arguments = parser.parse_intermixed_args()

# torch has no lengths, dependent launches or fused jobs, and takes seconds to load.
if arguments.job or arguments.dependent_launches or "full" not in (arguments.lengths or ["full"]):
    sys.exit()

try:
    import torch

    torch.empty(1, device="cuda")
except Exception as error:  # noqa: BLE001, whatever fails is reported
    print("# skipped:", (str(error).splitlines() or [repr(error)])[0])
    sys.exit()


def microseconds(call, rotations):
    """The median time of a call, in replays of a graph with one call for each input: 5 to 30, and no further one after 15 ms."""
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
        while len(times) < 5 or (len(times) < 30 and sum(times) * rotations < 15e3):
            start, end = torch.cuda.Event(enable_timing=True), torch.cuda.Event(enable_timing=True)
            start.record()
            graph.replay()
            end.record()
            stream.synchronize()
            times.append(start.elapsed_time(end) * 1e3 / rotations)
    return sorted(times)[len(times) // 2]


def fill(rows, distribution):
    """Fills the rows of one input."""
    length = rows.shape[1]
    bits, one, low = (torch.int32, 0x3F800000, 0x1FFFFF) if rows.dtype == torch.float32 else (torch.int16, 0x3F80, 0x1F)
    at = torch.arange(length, device=rows.device)
    match distribution:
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
        case "running-sum":
            rows.copy_(torch.randn(rows.shape, device=rows.device).cumsum(1) / length**0.5)
        case "period-64":
            rows.normal_().add_(10 * (at % 64 == 37))
        case "period-1024":
            rows.normal_().add_(6 * (at % 1024 >= 1000))
        case "period-4096":
            rows.normal_().add_(6 * (at % 4096 < 32))
        case "period-520":
            rows.normal_().add_(10 * (at % 520 < 8))
        case "ramp":
            rows.normal_().add_(8 * at / length)
        case "window":
            rows.normal_().add_(6 * (16 * at // length == 8))
        case "plateau-zero":
            rows.normal_().sub_(3).relu_()
        case "plateau-inf":
            rows.normal_().masked_fill_(128 * at >= length, -torch.inf)
        case order:
            # One key from each of `length` equally likely intervals, in their order. A part of the rows at a time, for less memory.
            for part in rows.split(max(1, (1 << 26) // length)):
                within = torch.rand(part.shape, dtype=torch.float64, device=rows.device).clamp(1e-9, 1 - 1e-9)
                part.copy_(torch.special.ndtri(((at if order == "sorted" else at.flip(0)) + within) / length))


def measure(shape, distribution, is_sorted):
    dtype, *sizes = shape.split(",")
    segments, length, k = map(int, sizes)
    dtype = {"f32": torch.float32, "bf16": torch.bfloat16}.get(dtype)
    if dtype is None:
        raise ValueError("key type")
    rotations = min(32, max(2, (512 << 20) // (segments * length * dtype.itemsize)))
    inputs = torch.empty((rotations, segments, length), dtype=dtype, device="cuda")
    for rows in inputs:
        fill(rows, distribution)
    # The calls run on a stream that does not wait for this one.
    torch.cuda.synchronize()
    return microseconds(lambda i: torch.topk(inputs[i], k, sorted=is_sorted), rotations)


def read_ceiling():
    keys = torch.zeros(1 << 28, device="cuda")
    torch.cuda.synchronize()
    return microseconds(lambda _: torch.amax(keys), 4)


print(f"# version: torch {torch.__version__}")
print(f"read-ceiling,f32,1,{1 << 28},0,normal,{read_ceiling():.2f}", flush=True)

contracts = [one for one in ("nondet", "nondet-sorted") if one in (arguments.contract or ["nondet"])]
for distribution, contract, shape in itertools.product(arguments.distribution or ["normal"], contracts, arguments.shapes):
    case = f"torch-pairs-{contract},{shape},{distribution}"
    try:
        print(f"{case},{measure(shape, distribution, contract == 'nondet-sorted'):.2f}", flush=True)
    except Exception as error:  # noqa: BLE001, whatever fails is reported
        print(f"# skipped {case}: {(str(error).splitlines() or [repr(error)])[0][:160]}", flush=True)
    torch.cuda.empty_cache()
