"""Writes a fixture for `test_stored.py` with the installed package: `write.py FILE.pickle` or `write.py FILE.pt2`.

A `.pickle` file holds each result type, an `Accumulator` and the public functions. A `.pt2` file holds a `torch.export`
program, chosen by a word in the file name:

* "results": returns the package's named tuples.
* "refused": makes calls that the functions reject after commit 11c6332e, so write it with that commit.
* "checked": contains the checks of list arguments that a GPU call adds to a program with dynamic shapes.
* "ids": calls `sample` with `ids` and with `id_offset`.
* "log_softmax": returns the result of `log_softmax_topk`.
* none of these: calls the operators of the selection, sampling, routing and merging functions.

Each fixture is named after the commit that wrote it, and is never regenerated.
"""

import pickle
import sys
from pathlib import Path

import numpy as np

import cluster_topk as ct

X = [[1.0, 3.0, 2.0]]
DRAW = {"seed": 0, "position": 0}


def results():
    x = np.float32(X)
    accumulator = ct.Accumulator(2, largest=False)
    accumulator.add(x)
    return {
        "TopK": ct.topk(x, 1),
        "Selected": ct.select(x, 1, tie_counts=True),
        "Sampled": ct.sample(x, 1, **DRAW),
        "Scored": ct.sample(x, 1, log_probabilities="survivors", **DRAW),
        "Routed": ct.route(x, 1, activation="identity"),
        "Merged": ct.merge([ct.topk(x, 2)], 1, largest=True),
        "Packed": ct.topk_packed(x[0], 1, offsets=[0, 3]),
        "LogSoftmaxTopK": ct.log_softmax_topk(x, 2, mask=[False, True, False]),
        "Accumulator": accumulator,
        # A pickled model may hold references to the public functions.
        "functions": {name: getattr(ct, name) for name in ct.__all__ if name.islower()},
    }


def named_tuples(x):
    """Returns one result of each named tuple type except `LogSoftmaxTopK`, computed from the tensor `x`."""
    import torch

    return {
        "TopK": ct.topk(x, 1),
        "Selected": ct.select(x, 1, tie_counts=True),
        "Sampled": ct.sample(x, 1, **DRAW),
        "Scored": ct.sample(x, 1, log_probabilities="survivors", **DRAW),
        "Routed": ct.route(x, 1, activation="identity"),
        "Merged": ct.merge([ct.topk(x, 2)], 1, largest=True),
        "Packed": ct.topk_packed(x[0], 1, offsets=torch.arange(2) * 3, size=1),
    }


def refused_since(x):
    import torch

    first, second_key = torch.zeros(1, dtype=torch.int64), torch.full((1,), 2, dtype=torch.int32)
    cuts = torch.arange(2) * 2 + 1
    return {
        "merge": ct.merge([ct.topk(x, 1), ct.topk(-x, 1)], 2).indices,
        "starts": ct.topk(x, 1, starts=first + 1, lengths=first + 2, mask=second_key).values,
        "ragged": ct.topk(x[0], 1, offsets=cuts, mask=second_key).values,
        "packed": ct.topk_packed(x[0], 1, offsets=cuts, size=1, mask=second_key).values,
        "square": ct.topk(x.expand(3, 3), 1, 0, mask=second_key.expand(3, 1)).indices,
    }


def checked(x):
    """Runs the argument checks that precede a GPU call, then `topk`. Calling them directly avoids needing a GPU."""
    from cluster_topk._frameworks import get_framework
    from cluster_topk._functions.ranges import check_filters, check_selection

    framework = get_framework("x", x)
    check_selection(framework, x, {"k": 1, "dim": -1, "lengths": [3], "index_offsets": 5, "ks": [1]})
    check_filters(framework, x, {"temperature": [0.5], "min_p": 0.0, "top_p": [1.0]})
    return {"topk": ct.topk(x, 1, lengths=[3], index_offsets=5).indices}


def program(name):
    """Exports the program that the file name `name` selects, as listed in the module docstring."""
    import torch

    class Calls(torch.nn.Module):
        def forward(self, x):
            first = torch.zeros(1, dtype=torch.int64)
            return {
                "topk": ct.topk(x, 1).values,
                "select": ct.topk(-x, 1, by_magnitude=True).values,
                "sample": ct.sample(x, 1, **DRAW).tokens,
                "filter_logits": ct.filter_logits(x, 2),
                "route": ct.route(x, 1, activation="identity", weight_factor=2.0).weights,
                "route_padded": ct.route(x, 1, activation="identity", padding=first > 0).weights,
                "merge": ct.merge(x.detach(), x.long(), 1, largest=True, by_magnitude=False).indices,
                "sparsify": ct.sparsify(x, 2),
                "topk_packed": ct.topk_packed(x[0], 1, offsets=torch.arange(2) * 3, size=1).values,
            }

    class Results(torch.nn.Module):
        def forward(self, x):
            return named_tuples(x) if "results" in name else refused_since(x)

    class Checked(torch.nn.Module):
        def forward(self, x):
            return checked(x)

    class WithIds(torch.nn.Module):
        def forward(self, x):
            return [ct.sample(x, 1, **ids, **DRAW).tokens for ids in ({"ids": torch.arange(3) * 7}, {"id_offset": 30})]

    class LogSoftmax(torch.nn.Module):
        def forward(self, x):
            return ct.log_softmax_topk(x, 2, temperature=0.5, mask=torch.arange(3) > 0)

    arguments = (torch.tensor(X),)
    if "checked" in name:
        open_length = ({1: torch.export.Dim("length", max=1000)},)
        exported = torch.export.export(Checked(), arguments, dynamic_shapes=open_length, strict=False)
    elif "log_softmax" in name:
        exported = torch.export.export(LogSoftmax(), arguments)
    elif "ids" in name:
        exported = torch.export.export(WithIds(), arguments)
    else:
        exported = torch.export.export(Results() if "results" in name or "refused" in name else Calls(), arguments)
    for node in exported.graph.nodes:
        node.meta.pop("stack_trace", None)  # it contains local file paths
    return exported


if __name__ == "__main__":
    path = Path(sys.argv[1])
    if path.suffix == ".pickle":
        path.write_bytes(pickle.dumps(results(), protocol=2))
    else:
        import torch

        torch.export.save(program(path.name), path)
