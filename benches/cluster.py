"""A cluster of real processes for the benches in Python. The program is the first argument."""

import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


CERTUS = str(Path(sys.argv[1]).resolve())
MANAGER = f"127.0.0.1:{free_port()}"
daemons: list[subprocess.Popen[bytes]] = []


def run(line: str) -> str:
    done = subprocess.run([CERTUS, *line.split()], capture_output=True, text=True, check=False)
    if done.returncode not in (0, 3):
        raise RuntimeError(f"{line}: {done.stderr}")
    return done.stdout


def start(line: str) -> subprocess.Popen[bytes]:
    daemons.append(
        subprocess.Popen([CERTUS, *line.split()], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    )
    return daemons[-1]


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 300
    while True:
        try:
            if condition():
                return
        except (RuntimeError, OSError):
            pass
        if time.monotonic() > deadline:
            raise TimeoutError("a condition did not come true")
        time.sleep(0.2)


def seconds(line: str, rounds: int = 3) -> float:
    def once() -> float:
        began = time.monotonic()
        run(line)
        return time.monotonic() - began

    return statistics.median(once() for _ in range(rounds))


def worker(name: str, token: str, config: str) -> subprocess.Popen[bytes]:
    Path(f"{name}.yaml").write_text(config)
    return start(
        f"worker start --id {name} --data-dir {name} --config {name}.yaml --manager {MANAGER} --token-file {token}"
    )


def call(port: int) -> bool:
    with socket.create_connection(("127.0.0.1", port)) as stream:
        stream.sendall(b"?")
        return stream.recv(1) == b"!"


def answer(server: socket.socket) -> None:
    while True:
        with server.accept()[0] as stream:
            if stream.recv(1):
                stream.sendall(b"!")


def cpu(process: subprocess.Popen[bytes]) -> int:
    return sum(
        int(path.read_text().split()[0]) for path in Path(f"/proc/{process.pid}/task").glob("*/schedstat")
    )


def token(file: str, options: str) -> None:
    Path(file).touch(0o600)
    Path(file).write_text(json.loads(run(f"token create {options} --json"))["token"])


@contextmanager
def cluster() -> Iterator[None]:
    """Runs a manager in a new working directory, and ends all daemons afterwards."""
    with tempfile.TemporaryDirectory() as work:
        os.chdir(work)
        os.environ["CERTUS_HOME"] = f"{work}/home"
        try:
            run(f"cluster init --name prod --id m1 --data-dir m1 --listen {MANAGER} --no-start")
            start(f"manager start --data-dir m1 --public-listen 127.0.0.1:{free_port()}")
            until(lambda: run("cluster status"))
            yield
        finally:
            for daemon in daemons:
                daemon.kill()
            for daemon in daemons:
                daemon.wait()
