"""The CPU engine against ONNX Runtime's TopK on the same f32 keys.

Both write sorted keys and indices, and use all cores. The fastest of 30 calls counts.

    pip install onnx onnxruntime
    python3 benches/cpu_peer.py [--columns] [SEGMENTSxKEYSxK ...]

The segments are the rows of a matrix, or with --columns its columns.
Times are for normally distributed keys. The ratios are ONNX Runtime's time divided by cluster-topk's, for each distribution.
"""

import argparse
import os
import subprocess
import time

import numpy as np
import onnxruntime
from onnx import TensorProto, helper

SHAPES = [
    (65536, 8, 1), (65536, 8, 2), (65536, 16, 4), (65536, 32, 4), (16384, 60, 4), (16384, 64, 8),
    (4096, 128, 1), (4096, 128, 6), (4096, 128, 32), (16384, 160, 6), (65536, 256, 8), (16384, 512, 10),
    (4096, 1000, 5), (1024, 1024, 100), (1024, 4096, 16), (1024, 16384, 64), (256, 32000, 1),
    (64, 131072, 64), (1, 151936, 50), (64, 131072, 4096),
]
# Not `uniform-bits`, which has NaNs: ONNX does not define their order.
DISTRIBUTIONS = ["normal", "sorted", "reversed", "all-equal", "clustered", "few-distinct"]
COMMAND = "cargo run --quiet --release --package cluster-topk-benches --bin cpu_rows --".split()


def session(shape, axis, k):
    selected = [k if dimension == axis else size for dimension, size in enumerate(shape)]

    def tensor(name, kind, shape):
        return helper.make_tensor_value_info(name, kind, shape)

    graph = helper.make_graph(
        [helper.make_node("TopK", ["keys", "k"], ["best", "places"], axis=axis, largest=1, sorted=1)],
        "topk",
        [tensor("keys", TensorProto.FLOAT, list(shape))],
        [tensor("best", TensorProto.FLOAT, selected), tensor("places", TensorProto.INT64, selected)],
        [helper.make_tensor("k", TensorProto.INT64, [1], [k])],
    )
    model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = len(os.sched_getaffinity(0))
    return onnxruntime.InferenceSession(model.SerializeToString(), options, providers=["CPUExecutionProvider"])


def time_peer(keys, axis, k):
    """Returns the milliseconds of a call, and the selected keys."""
    run = session(keys.shape, axis, k)
    binding = run.io_binding()
    binding.bind_cpu_input("keys", keys)
    fastest = float("inf")
    for _ in range(30):
        binding.bind_output("best")
        binding.bind_output("places")
        started = time.perf_counter()
        run.run_with_iobinding(binding)
        fastest = min(fastest, time.perf_counter() - started)
    return fastest * 1e3, binding.copy_outputs_to_cpu()[0]


def measure(distribution, rows, length, k, columns):
    """Returns the milliseconds of a plain read, of cluster-topk and of ONNX Runtime. Fails if the two select different keys."""
    arguments = [distribution, f"{rows}x{length}x{k}", *(["columns"] if columns else [])]
    output = subprocess.run(COMMAND + arguments, check=True, stdout=subprocess.PIPE).stdout
    times, _, data = output.partition(b"\n")
    ours, read = map(float, times.split())
    keys, best = np.split(np.frombuffer(data, np.float32), [rows * length])
    peer, best_of_peer = time_peer(keys.reshape(length, rows), 0, k) if columns else time_peer(keys.reshape(rows, length), 1, k)
    np.testing.assert_array_equal(best, best_of_peer.ravel())
    return read, ours, peer


def print_row(cells):
    print("| " + " | ".join(cells) + " |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--columns", action="store_true")
    parser.add_argument("shapes", nargs="*", default=SHAPES, type=lambda shape: tuple(map(int, shape.split("x"))))
    arguments = parser.parse_args()
    header = ["segments × keys, k", "read, ms", "cluster-topk, ms", f"ONNX Runtime {onnxruntime.__version__}, ms", *DISTRIBUTIONS]
    print_row(header)
    print_row(["---"] * len(header))
    for rows, length, k in arguments.shapes:
        results = [measure(distribution, rows, length, k, arguments.columns) for distribution in DISTRIBUTIONS]
        times = [f"{milliseconds:.2f}" for milliseconds in results[0]]
        ratios = [f"{peer / ours:.1f}" for _, ours, peer in results]
        print_row([f"{rows:,} × {length:,}, {k:,}", *times, *ratios])


if __name__ == "__main__":
    main()
