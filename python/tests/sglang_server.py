"""Starts a complete SGLang server on the CPU. It listens only on the loopback interface."""

import http.client
import json
import os
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

HOST = "127.0.0.1"
OPTIONS = """--device cpu --dtype float32 --attention-backend torch_native --sampling-backend pytorch
    --grammar-backend none --max-total-tokens 4096 --context-length 64
    --skip-tokenizer-init --skip-server-warmup --random-seed 0"""


def _family(first: psutil.Process) -> list[psutil.Process]:
    with suppress(psutil.NoSuchProcess):
        return [first, *first.children(recursive=True)]
    return []


@dataclass
class Server:
    process: psutil.Popen
    port: int
    log: Path

    def generate(self, **request: Any) -> Any:
        with closing(http.client.HTTPConnection(HOST, self.port, timeout=120)) as connection:
            connection.request("POST", "/generate", json.dumps(request), {"Content-Type": "application/json"})
            answer = connection.getresponse()
            assert answer.status == 200, answer.read()
            return json.load(answer)

    def listening(self) -> set[tuple[str, int]]:
        """The addresses and ports of all its processes."""
        found = set()
        for process in _family(self.process):
            with suppress(psutil.NoSuchProcess):
                found |= {tuple(each.laddr) for each in process.net_connections() if each.status == psutil.CONN_LISTEN}
        return found


@contextmanager
def started(model: Path, **variables: str) -> Iterator[Server]:
    """Starts a server for the model in the folder `model`, and yields it when it is ready.

    The server's log goes to the same folder. Only the test's own time limit ends the wait.
    """
    with socket.create_server((HOST, 0)) as free:
        port = free.getsockname()[1]
    variables |= {
        "PYTHONPATH": os.pathsep.join([str(Path(__file__).with_name("stand_ins")), *sys.path]),
        "SGLANG_USE_CPU_ENGINE": "1",
        "SGLANG_EXTERNAL_MODEL_PACKAGE": "only_llama",
        "HF_HUB_OFFLINE": "1",
        # Without these it would ask the network for its address, and torch's store would listen on all interfaces.
        "SGLANG_HOST_IP": HOST,
        "GLOO_SOCKET_IFNAME": "lo",
        "SGLANG_DISTRIBUTED_INIT_METHOD_OVERRIDE": (model / "store").as_uri(),
    }
    command = [sys.executable, "-m", "sglang.launch_server", "--model-path", model, "--host", HOST, "--port", str(port)]
    with (log := model / "server.log").open("w") as file:
        process = psutil.Popen(
            [*command, *OPTIONS.split()], cwd=model, env=os.environ | variables, stdout=file, stderr=file
        )
    try:
        while "ready to roll" not in log.read_text():
            assert process.poll() is None, "the server has ended"
            time.sleep(0.2)
        yield Server(process, port, log)
    finally:
        for each in _family(process):
            with suppress(psutil.NoSuchProcess):
                each.kill()
        process.wait()
        # pytest shows it after a failure.
        print(log.read_text())
