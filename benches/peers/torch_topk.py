#!/usr/bin/env python3
"""Benchmarks torch.topk, with the same arguments and output format as the other benchmark programs.

    python3 torch_topk.py [--distribution NAME]... [--lengths NAME]... [--contract NAME]... [dtype,segments,length,k]...

The first result, `read-ceiling`, times torch.amax over 1 GiB to show how fast the GPU can read keys.
"""

import argparse
import functools
import itertools
import sys

DISTRIBUTIONS = [
    *("normal", "uniform-bits", "sorted", "reversed", "all-equal", "clustered", "few-distinct", "masked"),
    *("running-sum", "period-64", "period-1024", "period-4096", "period-520"),
    *("ramp", "window", "plateau-zero", "plateau-inf", "peaked"),
    *("one-nan", "one-inf", "probabilities", "whole-numbers", "levels"),
]

parser = argparse.ArgumentParser()
parser.add_argument("shapes", nargs="*")
parser.add_argument("--distribution", choices=DISTRIBUTIONS, action="append")
for option in ("--lengths", "--contract", "--options", "--job"):
    parser.add_argument(option, action="append")
parser.add_argument("--dependent-launches", action="store_true")
arguments = parser.parse_intermixed_args()

# torch.topk supports no per-row lengths, dependent launches or fused jobs. Exit before the slow import of torch.
if arguments.job or arguments.dependent_launches or "full" not in (arguments.lengths or ["full"]):
    sys.exit()

from lib.torch_rows import microseconds, print_row, torch  # noqa: E402


def measure(is_sorted: bool, inputs: torch.Tensor, k: int) -> float:
    return microseconds(lambda i: torch.topk(inputs[i], k, sorted=is_sorted), len(inputs))


def read_ceiling() -> float:
    keys = torch.zeros(1 << 28, device="cuda")
    torch.cuda.synchronize()
    return microseconds(lambda _: torch.amax(keys), 4)


print(f"# version: torch {torch.__version__}")
print(f"read-ceiling,f32,1,{1 << 28},0,normal,{read_ceiling():.2f}", flush=True)

contracts = [one for one in ("nondet", "nondet-sorted") if one in (arguments.contract or ["nondet"])]
for distribution, contract, shape in itertools.product(
    arguments.distribution or ["normal"], contracts, arguments.shapes
):
    print_row(f"torch-pairs-{contract}", shape, distribution, functools.partial(measure, contract == "nondet-sorted"))
