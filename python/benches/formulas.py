"""Times the fused calls against PyTorch reference implementations that use this package's `topk`.

It prints the times as CSV, followed by a summary. The shapes are random, so a new `--seed` gives shapes that nothing
was tuned for. Each time is the minimum of several runs. The CPU uses one thread.

It needs torch, and the package built with `--release`. It exits with status 1 if the results differ.
"""

import argparse
import csv
import os
import re
import sys
import timeit
from collections import defaultdict
from collections.abc import Iterator
from random import Random
from statistics import geometric_mean

import torch
from formula_calls import options, routing, sampling
from formula_calls.case import Call, Case
from origin import print_origin

GROUPS = {"sampling": sampling.cases, "options": options.cases, "routing": routing.cases}
SECONDS_OF_A_TURN = 0.003


def microseconds(calls: list[Call], turns: int, device: str) -> list[float]:
    """They take turns, so that a busy second of the machine spoils no figure."""

    def seconds(call: Call, count: int) -> float:
        wait = torch.cuda.synchronize if device == "cuda" else lambda: None
        return timeit.timeit(lambda: ([call() is None for _ in range(count)], wait()), setup=wait, number=1) / count

    counts = [max(1, int(SECONDS_OF_A_TURN / min(seconds(call, 1), seconds(call, 1)))) for call in calls]
    found = [[seconds(call, count) for call, count in zip(calls, counts, strict=True)] for _ in range(turns)]
    return [min(times) * 1e6 for times in zip(*found, strict=True)]


def made_on(device: str, cases: Iterator[Case]) -> Iterator[Case]:
    """A default device would slow every function of torch, so it holds only while a case is made."""
    while True:
        with torch.device(device):
            case = next(cases, None)
        if case is None:
            return
        yield case


def print_summary(group: str, speeds: dict[tuple[str, str], list[float]]) -> None:
    """A table in Markdown. Only the options have a column for each range of lengths."""
    kinds, columns = (list(dict.fromkeys(each)) for each in zip(*speeds, strict=True))
    print(f"# | {group} | {' | '.join(columns)} |\n# |{' --- |' * (1 + len(columns))}")
    for kind in kinds:
        cells = [speeds[kind, column] for column in columns]
        print(f"# | {kind} |", *(f"{geometric_mean(cell):.2f} ({min(cell):.2f}) |" for cell in cells))
    print(f"# {group}: {geometric_mean([speed for each in speeds.values() for speed in each]):.2f} in the mean")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("groups", nargs="*", default=list(GROUPS), help=f"some of {', '.join(GROUPS)}")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--shapes", type=int, default=8, help="for each kind of call")
    parser.add_argument("--turns", type=int, default=9)
    parser.add_argument("--only", default="", help="a regular expression for the kinds")
    parser.add_argument("--device", choices=["cpu", "cuda"], default="cpu")
    arguments = parser.parse_args()
    os.environ["RAYON_NUM_THREADS"] = "1"
    torch.set_num_threads(1)
    torch.manual_seed(arguments.seed)
    print_origin(torch.cuda.get_device_name() if arguments.device == "cuda" else None)
    print(f"# torch {torch.__version__}, seed {arguments.seed}. The times are microseconds.")
    out = csv.writer(sys.stdout, lineterminator="\n")
    out.writerow(["kind", "note", "dtype", "rows", "length", "k", "ours", "formula"])
    for group in arguments.groups:
        speeds, cases = defaultdict(list), GROUPS[group](Random(arguments.seed), arguments.shapes)
        for kind, x, k, ours, formulas, agree, note in made_on(arguments.device, cases):
            if not re.search(arguments.only, kind):
                continue
            if not all(agree(ours(), formula()) for formula in formulas):
                sys.exit(f"the results disagree: {kind}, {note}, {x.dtype}, {list(x.shape)}, k = {k}")
            own, *others = microseconds([ours, *formulas], arguments.turns, arguments.device)
            dtype = str(x.dtype).removeprefix("torch.")
            out.writerow([kind, note, dtype, *x.shape, k, f"{own:.1f}", f"{min(others):.1f}"])
            speeds[kind, note if group == "options" else "our speed"].append(min(others) / own)
        if speeds:
            print_summary(group, speeds)


if __name__ == "__main__":
    main()
