"""Compares an SSH login with one by `TrustedUserCAKeys`, and times the end of a blocked person's sessions.

Usage: sudo python3 benches/ssh.py target/release/certus

Linux only. It needs OpenSSH, and a checkout that only root can change, because sshd runs the program.
"""

import shutil
import socket
import statistics
import subprocess
import threading
import time
from pathlib import Path

from cluster import MANAGER, cluster, daemons, free_port, run, token, until, worker

ROUNDS = 40
# The default of OpenSSH 9.0 to 9.8 is slow, and would hide the cost of Certus.
KEY_EXCHANGES = {"the default key exchange": [], "curve25519": ["-o", "KexAlgorithms=curve25519-sha256"]}


def shell(script: str) -> None:
    subprocess.run(script, shell=True, check=True)


def sshd(name: str, more: str) -> int:
    port, home = free_port(), Path(name).resolve()
    shell(f"mkdir -p {name} /run/sshd; ssh-keygen -qN '' -t ed25519 -f {name}/ssh_host_ed25519_key")
    (home / "sshd_config").write_text(
        f"Include {home}/sshd_config.d/*.conf\nListenAddress 127.0.0.1:{port}\nPidFile {home}/pid\n"
        f"HostKey {home}/ssh_host_ed25519_key\nAuthorizedKeysFile none\nMaxStartups 100\n{more}"
    )
    return port


def start(name: str) -> None:
    program = shutil.which("sshd") or "/usr/sbin/sshd"
    daemons.append(subprocess.Popen([program, "-Df", f"{Path(name).resolve()}/sshd_config"]))
    until(Path(name, "pid").exists)


def client(name: str, port: int, lines: str) -> None:
    options = f"Port {port}\nUser daemon\nBatchMode yes\nUserKnownHostsFile {Path.cwd()}/known_hosts\n"
    Path(f"{name}.conf").write_text(options + lines)


def log_in(name: str, port: int) -> None:
    token(f"{name}.token", f"--id {name} --group sre")
    run(f"--home {name} login certus://{MANAGER} --token-file {name}.token")
    client(name, port, run(f"--home {name} ssh config 127.0.0.1"))


def set_up_ca() -> None:
    here = Path.cwd()
    port = sshd("stock", f"TrustedUserCAKeys {here}/ca.pub\nHostCertificate {here}/host-cert.pub\n")
    shell(
        "ssh-keygen -qN '' -t ecdsa -f ca; ssh-keygen -qN '' -t ecdsa -f user; cp stock/*.pub host.pub;"
        "ssh-keygen -qs ca -I user -n daemon user.pub; ssh-keygen -qs ca -I host -hn 127.0.0.1 host.pub;"
        'echo "@cert-authority * $(cat ca.pub)" >known_hosts'
    )
    client("ca", port, f"IdentityFile {here}/user\nCertificateFile {here}/user-cert.pub\n")
    start("stock")


def time_login(name: str, options: list[str]) -> float:
    """The shell of the account `daemon` ends at once, with the exit code 1."""
    began = time.monotonic()
    done = subprocess.run(
        ["ssh", "-F", f"{name}.conf", *options, "127.0.0.1", "true"], capture_output=True, check=False
    )
    if done.returncode == 255:
        raise RuntimeError(done.stderr.decode())
    return time.monotonic() - began


def compare_logins() -> None:
    for exchange, options in KEY_EXCHANGES.items():
        pairs = [(time_login("ca", options), time_login("ann", options)) for _ in range(ROUNDS)]
        stock, own = (statistics.median(times) * 1000 for times in zip(*pairs, strict=True))
        print(
            f"a login with {exchange}: {own:.0f} ms, by TrustedUserCAKeys {stock:.0f} ms, ratio {own / stock:.2f}"
        )


def time_block(count: int, port: int, target: int) -> None:
    name, sessions = f"p{count}", []
    log_in(name, port)
    for _ in range(count):
        ssh = [
            "ssh",
            "-qF",
            f"{name}.conf",
            *KEY_EXCHANGES["curve25519"],
            "-W",
            f"127.0.0.1:{target}",
            "127.0.0.1",
        ]
        sessions.append(
            subprocess.Popen(ssh, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        )
        daemons.append(sessions[-1])
        if not sessions[-1].stdout or sessions[-1].stdout.read(1) != b"!":
            raise RuntimeError("a login was refused")
    began = time.monotonic()
    run(f"block add client/{name}")
    for session in sessions:
        session.wait()
    print(f"{count} sessions end {time.monotonic() - began:.2f} s after the start of block add")


def greet(server: socket.socket, held: list[socket.socket]) -> None:
    while True:
        held.append(server.accept()[0])
        held[-1].sendall(b"!")


def main() -> None:
    set_up_ca()
    port = sshd("host", "")
    start("host")
    token("db.token", "--san 127.0.0.1")
    worker(
        "db-1",
        "db.token",
        f"ssh: {{users: {{daemon: 'group:sre'}}, sshd_config: {Path.cwd()}/host/sshd_config}}",
    )
    until(lambda: run("ssh setup --config db-1.yaml --data-dir db-1"))
    log_in("ann", port)
    compare_logins()
    server = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=greet, args=[server, []], daemon=True).start()
    for count in [20, 200]:
        time_block(count, port, server.getsockname()[1])


with cluster():
    main()
