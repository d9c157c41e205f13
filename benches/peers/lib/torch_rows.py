"""Input generation, timing and CSV output for the baselines that run on PyTorch.

If torch or a GPU is unavailable, importing this module prints the reason and exits the program.
"""

import sys
from collections.abc import Callable

try:
    import torch

    torch.empty(1, device="cuda")
except Exception as error:
    print("# skipped:", (str(error).splitlines() or [repr(error)])[0])
    sys.exit()


def microseconds(call: Callable[[int], object], rotations: int) -> float:
    """Returns the median time per call, in microseconds, over 5 to 30 replays of a CUDA graph.

    The graph contains `call(i)` for each `i` in `range(rotations)`, where `i` selects an input. After the fifth replay,
    timing stops once the replays add up to 15 ms.
    """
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
        times: list[float] = []
        while len(times) < 5 or (len(times) < 30 and sum(times) * rotations < 15e3):
            start, end = torch.cuda.Event(enable_timing=True), torch.cuda.Event(enable_timing=True)
            start.record()
            graph.replay()
            end.record()
            stream.synchronize()
            times.append(start.elapsed_time(end) * 1e3 / rotations)
    return sorted(times)[len(times) // 2]


def fill(rows: torch.Tensor, distribution: str) -> None:
    """Fills the matrix `rows` in place with keys from the named distribution."""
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
        case "peaked":
            rows.exponential_().mul_(1.5)
        case "one-nan":
            rows.normal_()[:, length // 3] = torch.nan
        case "one-inf":
            rows.normal_()[:, length // 3] = torch.inf
        case "probabilities":
            rows.copy_((3 * torch.randn(rows.shape, device=rows.device) - 4.5).exp() / length)
        case "whole-numbers":
            rows.normal_().round_()
        case "levels":
            levels = torch.randn((rows.shape[0], length // 256 + 1), device=rows.device)
            rows.normal_(std=0.1).add_(levels[:, at // 256])
        case order:
            # "sorted" or "reversed": sample one key from each of `length` equally likely intervals of the normal
            # distribution, in order. Processing the rows in chunks limits the temporary memory.
            for part in rows.split(max(1, (1 << 26) // length)):
                within = torch.rand(part.shape, dtype=torch.float64, device=rows.device).clamp(1e-9, 1 - 1e-9)
                part.copy_(torch.special.ndtri(((at if order == "sorted" else at.flip(0)) + within) / length))


def print_row(name: str, shape: str, distribution: str, measure: Callable[[torch.Tensor, int], float]) -> None:
    """Generates the inputs for one case, and prints its time as a CSV row, or the reason why it was skipped.

    `shape` is "dtype,segments,length,k". `measure(inputs, k)` returns the microseconds per call, where `inputs` stacks
    2 to 32 input matrices along its first dimension for the calls to rotate through.
    """
    case = f"{name},{shape},{distribution}"
    try:
        dtype = {"f32": torch.float32, "bf16": torch.bfloat16}[shape.split(",")[0]]
        segments, length, k = map(int, shape.split(",")[1:])
        rotations = min(32, max(2, (512 << 20) // (segments * length * dtype.itemsize)))
        inputs = torch.empty((rotations, segments, length), dtype=dtype, device="cuda")
        for rows in inputs:
            fill(rows, distribution)
        # The calls run on a stream that does not wait for this one.
        torch.cuda.synchronize()
        print(f"{case},{measure(inputs, k):.2f}", flush=True)
    except Exception as error:
        print(f"# skipped {case}: {type(error).__name__}: {str(error).strip().partition(chr(10))[0][:160]}", flush=True)
    torch.cuda.empty_cache()
