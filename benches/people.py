"""Times the end of a group's connections and of a grant, and compares the CPU of `certus connect` with HAProxy's.

Usage: python3 benches/people.py target/release/certus

Linux only. It needs HAProxy, and `ulimit -n` of 12,000.
"""

import json
import resource
import selectors
import socket
import statistics
import subprocess
import threading
import time
from datetime import datetime
from pathlib import Path

from cluster import (
    MANAGER,
    answer,
    call,
    cluster,
    cpu,
    daemons,
    free_port,
    run,
    seconds,
    start,
    token,
    until,
    worker,
)

CALLS = 200
ROUNDS = 9


def log_in(name: str) -> None:
    token(f"{name}.token", f"--id {name} --group dba")
    run(f"--home {name} login certus://{MANAGER} --token-file {name}.token")


def connect(name: str, to: str) -> tuple[subprocess.Popen[bytes], int]:
    port = free_port()
    process = start(f"--home {name} connect {to} --listen {port}")
    until(lambda: call(port))
    return process, port


def haproxy(name: str, to: int) -> tuple[subprocess.Popen[bytes], int]:
    port, files = free_port(), Path(f"{name}/certs/cli")
    Path("both.pem").write_text((files / "client.crt").read_text() + (files / "client.key").read_text())
    Path("haproxy.cfg").write_text(
        f"global\n nbthread 1\nlisten a\n mode tcp\n timeout connect 9s\n timeout client 9s\n timeout server 9s\n"
        f" bind 127.0.0.1:{port}\n server a 127.0.0.1:{to} ssl crt both.pem ca-file {files}/ca.crt verify required\n"
    )
    daemons.append(subprocess.Popen(["haproxy", "-q", "-db", "-f", "haproxy.cfg"]))
    until(lambda: call(port))
    return daemons[-1], port


def compare_cpu(tcp: int) -> None:
    """Both clients call the same worker with the same certificate, in alternating rounds."""
    clients = {
        "HAProxy": haproxy("ann", tcp),
        "connect, tcp": connect("ann", f"127.0.0.1:{tcp}"),
        "connect, a service": connect("ann", "db"),
    }
    costs: dict[str, list[int]] = {name: [] for name in clients}
    for _ in range(ROUNDS):
        for name, (process, port) in clients.items():
            before = cpu(process)
            if not all(call(port) for _ in range(CALLS)):
                raise RuntimeError("a call has failed")
            costs[name].append(cpu(process) - before)
    for name, cost in costs.items():
        ratio = statistics.median(own / base for own, base in zip(cost, costs["HAProxy"], strict=True))
        print(f"{name:24} {statistics.median(cost) / CALLS / 1000:7.1f} µs a connection  {ratio:.2f}")


def hold(server: socket.socket, held: list[socket.socket]) -> None:
    while True:
        held.append(server.accept()[0])
        held[-1].sendall(b"!")


def open_connections(ports: list[int], count: int) -> selectors.BaseSelector:
    selector = selectors.DefaultSelector()
    for number in range(count):
        stream = socket.create_connection(("127.0.0.1", ports[number % len(ports)]))
        if stream.recv(1) != b"!":
            raise RuntimeError("a connection was refused")
        selector.register(stream, selectors.EVENT_READ)
    return selector


def last_end(selector: selectors.BaseSelector) -> float:
    """Returns the time at which the last of these connections has ended."""
    while selector.get_map():
        for key, _ in selector.select():
            selector.unregister(key.fileobj)
            if isinstance(key.fileobj, socket.socket):
                key.fileobj.close()
    return time.time()


def admit(*services: str) -> None:
    rules = [{"to": service, "from": "group:dba"} for service in services]
    Path("cluster.yaml").write_text(json.dumps({"access": rules}))
    run("apply cluster.yaml --yes")


def time_ends(held: list[socket.socket]) -> None:
    ports = []
    for number in range(10):
        log_in(f"p{number}")
        ports.append(connect(f"p{number}", "slow")[1])
    for count in [100, 1000, 5000]:
        admit("db", "slow")
        selector, began = open_connections(ports, count), time.time()
        removal = threading.Thread(target=admit, args=["db"])
        removal.start()
        print(
            f"{count} connections of a group end {last_end(selector) - began:.3f} s after the start of apply"
        )
        removal.join()
        held.clear()
    print(f"access grant {seconds('access grant p1 --to slow --for 1h --reason bench'):.3f} s")
    print(f"connect's list {seconds('--home p1 connect'):.3f} s")
    grant = json.loads(run("access grant p0 --to slow --for 30s --reason bench --json"))["grants"][0]
    late = last_end(open_connections(ports[:1], 100)) - datetime.fromisoformat(grant["until"]).timestamp()
    print(f"100 connections end {late:.3f} s after their grant")


def main() -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    quick, slow = (socket.create_server(("127.0.0.1", 0), backlog=4096) for _ in range(2))
    held: list[socket.socket] = []
    threading.Thread(target=answer, args=[quick], daemon=True).start()
    threading.Thread(target=hold, args=[slow, held], daemon=True).start()
    tcp = free_port()
    listeners = [
        {"service": "db", "address": free_port(), "forward": quick.getsockname()[1]},
        {"service": "slow", "address": free_port(), "forward": slow.getsockname()[1]},
        {"transport": "tcp", "address": tcp, "forward": quick.getsockname()[1], "allow": "group:dba"},
    ]
    token("db.token", "--member-of db,slow --san 127.0.0.1")
    worker("db-1", "db.token", json.dumps({"listeners": listeners}))
    until(lambda: run("service info slow"))
    admit("db", "slow")
    log_in("ann")
    compare_cpu(tcp)
    time_ends(held)


with cluster():
    main()
