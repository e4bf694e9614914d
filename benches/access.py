"""Times `apply`, `access list` and `access log` at two sizes, and measures what the rules and the log cost.

Usage: python3 benches/access.py target/release/certus [WORKERS]

Linux only. It writes the 90 days of the access log itself, in the format of crates/server-core/src/access_log/hour.rs.
"""

import hashlib
import json
import socket
import statistics
import sys
import threading
import time
from pathlib import Path

from cluster import (
    answer,
    call,
    cluster,
    cpu,
    free_port,
    run,
    seconds,
    token,
    until,
    worker,
)

WORKERS = int(sys.argv[2]) if len(sys.argv) > 2 else 1000
CALLS = 2000
ROUNDS = 9


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(tag: int, value: int | bytes) -> bytes:
    if isinstance(value, int):
        return varint(tag << 3) + varint(value)
    return varint(tag << 3 | 2) + varint(len(value)) + value


def write_log(replicas: int) -> int:
    """Writes 90 days in which each replica has ten callers, and returns their bytes. A service has five replicas."""
    services = replicas // 5
    names = [f"s{n}" for n in range(services)] + [f"w{n}" for n in range(replicas)]
    names += [f"spiffe://prod/worker/w{n}" for n in range(replicas)]
    body = b"".join(field(2, name.encode()) for name in names)
    for replica in range(replicas):
        callers = [(replica // 5 * 7 + n) % replicas for n in range(10)]
        cells = [[replica // 5] * 2 + [services + replicas + n, n // 5, 1234, 3, 3590] for n in callers]
        packed = b"".join(varint(cell) for row in cells for cell in row)
        body += field(3, field(1, services + replica) + field(2, 1 << 46) + field(3, 1) + field(4, packed))
    folder = Path("m1/manager/access-log")
    folder.mkdir(exist_ok=True)
    now, total = int(time.time()) // 3600 * 3600, 0
    for hour in range(now - 90 * 86400, now, 3600):
        rest = field(1, hour) + body
        total += (folder / f"{hour}.calls").write_bytes(hashlib.sha256(rest).digest()[:8] + rest)
    return total


def write_rules(count: int, callers: str = "[service:api]") -> None:
    rules = [f"  - {{to: s{n // 10}, from: service:caller-{n}}}\n" for n in range(count)]
    Path("cluster.yaml").write_text(f"access:\n  - {{to: pay, from: {callers}}}\n{''.join(rules)}")


def questions(rules: int) -> dict[str, float]:
    size = write_log(rules // 10)
    write_rules(0)
    run("apply cluster.yaml --yes")
    write_rules(rules)
    figures = {
        "dry run, all new": seconds("apply cluster.yaml --dry-run"),
        "apply, all new": seconds("apply cluster.yaml", 1),
    }
    write_rules(rules - 1)
    figures["dry run, one change"] = seconds("apply cluster.yaml --dry-run")
    figures["apply, one change"] = seconds("apply cluster.yaml", 1)
    for line in ["list", "list --to s7", "log", "log --to s7 --since 90d", "log --since 90d"]:
        figures[f"access {line}"] = seconds(f"access {line}")
    figures["the log in GiB"] = size / 2**30
    return figures


def connections(backend: int) -> None:
    """Compares the CPU of replicas in alternating rounds. Each call is a new TLS connection."""
    kinds = {
        "no reports, own allow": ("allow: service:api", "report_connections: false"),
        "no reports, 10,000 rules": ("", "report_connections: false"),
        "reports and the access log": ("", ""),
        "a line for each connection": ("access_log: true", ""),
    }
    replicas = []
    for number, (keys, top) in enumerate(kinds.values()):
        port, local = free_port(), free_port()
        listener = f"service: pay, transport: tcp, address: {port}, forward: {backend}, {keys}"
        replica = worker(f"pay-{number}", "pay.token", f"listeners: [{{{listener}}}]\n{top}")
        peer = f"id: spiffe://prod/worker/pay-{number}, transport: tcp, address: '127.0.0.1:{port}', listen: {local}"
        worker(f"api-{number}", "api.token", f"peers: [{{{peer}}}]")
        until(lambda local=local: call(local))  # type: ignore[misc]
        replicas.append((replica, local))
    costs: list[list[int]] = [[] for _ in kinds]
    for _ in range(ROUNDS):
        before = [cpu(replica) for replica, _ in replicas]
        if not all(call(local) for _ in range(CALLS) for _, local in replicas):
            raise RuntimeError("a call has failed")
        for cost, (replica, _), began in zip(costs, replicas, before, strict=True):
            cost.append(cpu(replica) - began)
    for kind, cost in zip(kinds, costs, strict=True):
        ratio = statistics.median(own / base for own, base in zip(cost, costs[0], strict=True))
        print(f"{kind:32} {statistics.median(cost) / CALLS / 1000:7.1f} µs  {ratio:.3f}")


def many_workers(backend: int) -> None:
    def listed() -> int:
        return len(json.loads(run("service info pay --json"))["replicas"])

    before = listed()
    for number in range(WORKERS):
        listener = f"service: pay, address: '127.0.0.1:{10000 + number}', forward: {backend}"
        worker(f"more-{number}", "pay.token", f"listeners: [{{{listener}}}]")
        if number % 50 == 49:
            until(lambda number=number: listed() > before + number)  # type: ignore[misc]
    for callers in ["service:other", "service:api"] * 2:
        write_rules(9999, callers)
        enforcement = json.loads(run("apply cluster.yaml --json"))["enforcement"]
        print(f"a changed rule at {WORKERS} replicas: {enforcement}")


with cluster():
    small, large = questions(1000), questions(10000)
    print(f"{'seconds, with rules and callers':32}   1,000  10,000")
    for what, figure in small.items():
        print(f"{what:32} {figure:7.3f} {large[what]:7.3f}")
    for service in ["pay", "api"]:
        token(f"{service}.token", f"--member-of {service} --uses {WORKERS + 4}")
    server = socket.create_server(("127.0.0.1", 0), backlog=4096)
    threading.Thread(target=answer, args=[server], daemon=True).start()
    connections(server.getsockname()[1])
    many_workers(server.getsockname()[1])
