"""The CPU engine against ONNX Runtime's TopK on the same f32 keys: keys and indices out, sorted, the fastest of 30 calls, both on all cores.

    pip install onnx onnxruntime
    python3 benches/cpu_peer.py [SEGMENTSxKEYSxK ...]

Times are for normally distributed keys. The ratios are ONNX Runtime's time divided by cluster-topk's, for each distribution.
"""

import os
import subprocess
import sys
import time

import numpy as np
import onnxruntime
from onnx import TensorProto, helper

SHAPES = [tuple(map(int, shape.split("x"))) for shape in sys.argv[1:]] or [
    (65536, 8, 1), (65536, 8, 2), (65536, 16, 4), (65536, 32, 4), (16384, 60, 4), (16384, 64, 8), (4096, 128, 1), (4096, 128, 6), (4096, 128, 32),
    (16384, 160, 6), (65536, 256, 8), (16384, 512, 10), (4096, 1000, 5), (1024, 1024, 100), (1024, 4096, 16), (1024, 16384, 64), (256, 32000, 1),
    (64, 131072, 64), (1, 151936, 50), (64, 131072, 4096),
]
# Not `uniform-bits`, which has NaNs: ONNX does not define their order.
DISTRIBUTIONS = ["normal", "sorted", "reversed", "all-equal", "clustered", "few-distinct"]
COMMAND = "cargo run --quiet --release --package cluster-topk-benches --bin cpu_rows --".split()


def session(rows, length, k):
    def tensor(name, kind, shape):
        return helper.make_tensor_value_info(name, kind, shape)

    graph = helper.make_graph(
        [helper.make_node("TopK", ["keys", "k"], ["best", "places"], axis=1, largest=1, sorted=1)],
        "topk",
        [tensor("keys", TensorProto.FLOAT, [rows, length])],
        [tensor("best", TensorProto.FLOAT, [rows, k]), tensor("places", TensorProto.INT64, [rows, k])],
        [helper.make_tensor("k", TensorProto.INT64, [1], [k])],
    )
    model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = len(os.sched_getaffinity(0))
    return onnxruntime.InferenceSession(model.SerializeToString(), options, providers=["CPUExecutionProvider"])


def time_peer(keys, k):
    """Returns the milliseconds of a call, and the selected keys."""
    run = session(*keys.shape, k)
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


def measure(distribution, rows, length, k):
    """Returns the milliseconds of a plain read, of cluster-topk and of ONNX Runtime. Fails if the two select different keys."""
    output = subprocess.run(COMMAND + [distribution, f"{rows}x{length}x{k}"], check=True, stdout=subprocess.PIPE).stdout
    times, _, data = output.partition(b"\n")
    ours, read = map(float, times.split())
    keys, best = np.split(np.frombuffer(data, np.float32), [rows * length])
    peer, best_of_peer = time_peer(keys.reshape(rows, length), k)
    np.testing.assert_array_equal(best.reshape(rows, k), best_of_peer)
    return read, ours, peer


def print_row(cells):
    print("| " + " | ".join(cells) + " |", flush=True)


def main():
    header = ["segments × keys, k", "read, ms", "cluster-topk, ms", f"ONNX Runtime {onnxruntime.__version__}, ms", *DISTRIBUTIONS]
    print_row(header)
    print_row(["---"] * len(header))
    for rows, length, k in SHAPES:
        results = [measure(distribution, rows, length, k) for distribution in DISTRIBUTIONS]
        times = [f"{milliseconds:.2f}" for milliseconds in results[0]]
        ratios = [f"{peer / ours:.1f}" for _, ours, peer in results]
        print_row([f"{rows:,} × {length:,}, {k:,}", *times, *ratios])


if __name__ == "__main__":
    main()
