"""Runs three raftmft members and three etcd members on the same disk, and drives both with http_client.py.

Both sync every commit on a majority, use mutual TLS between members on loopback, and accept the same JSON request (a
base64 key and value) over HTTP/1.1 with keep-alive. etcd serves it with its v3 JSON gateway, which calls gRPC within
the same process, and stores the 200 bytes under one key. raftmft serves it with `ServedMember` and commits the bytes
exactly once, as a hash-chained audit record in SQLite.
"""

from __future__ import annotations

import base64
import json
import shutil
import statistics
import subprocess
import sys
import time
import urllib.request
from pathlib import Path
from typing import Any

import trio

from bench.raft import http_client
from bench.raft.members import Member, stop, three_members, wait
from raftmft.bench.cpu import cpu_s
from raftmft.cli.server.dev import free_ports
from raftmft.core import commands as c
from raftmft.errors import RaftmftError
from raftmft.node.runtime.errors import value_of

VALUE = b"v" * 200
KEY = b"bench"
TIMEOUT_S = 5.0


class ServedMember(Member):
    """A member with an HTTP port, where /put commits and /get performs a linearizable read."""

    value = VALUE

    async def listen(self) -> int:
        """Opens the port and returns it."""
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1", backlog=2048)
        self.nursery.start_soon(trio.serve_listeners, self._serve, [listener])
        return int(listener.socket.getsockname()[1])

    async def run(self) -> None:
        """Runs until standard input is closed."""
        async with trio.open_nursery() as self.nursery:
            await super().run()
            self.nursery.cancel_scope.cancel()

    async def _serve(self, stream: trio.SocketStream) -> None:
        buffer = b""
        while True:
            while (end := buffer.find(b"\r\n\r\n")) < 0:
                part = await stream.receive_some(65536)
                if not part:
                    return
                buffer += part
            head = buffer[:end]
            length = int(head.lower().split(b"content-length:", 1)[1].split(b"\r\n", 1)[0])
            while len(buffer) < end + 4 + length:
                buffer += await stream.receive_some(65536)
            body = buffer[end + 4 : end + 4 + length]
            buffer = buffer[end + 4 + length :]
            order = json.loads(body)
            status = b"200 OK"
            try:
                if head.startswith(b"POST /put "):
                    answer = await self._put(base64.b64decode(order["key"]), base64.b64decode(order["value"]))
                else:
                    answer = await self._get(base64.b64decode(order["key"]))
            except RaftmftError as error:
                answer = {"error": str(error)}
                status = b"503 Service Unavailable"
            out = json.dumps(answer).encode()
            head = b"HTTP/1.1 %s\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n" % (status, len(out))
            await stream.send_all(head + out)

    async def _put(self, key: bytes, value: bytes) -> dict[str, Any]:
        self.value = value
        record = (key.decode(), value[:100].decode(), value[100:].decode(), 1)
        outcome = await self.proposer.execute(c.LoginRefused(self.seed.me, (record,)), timeout_s=TIMEOUT_S)
        value_of(outcome)
        return {"header": {"revision": outcome.index}}

    async def _get(self, key: bytes) -> dict[str, Any]:
        index = await self.driver.barrier(timeout_s=TIMEOUT_S)
        user = self.state.machine.users.get(f"bench-{self.seed.me}")  # one SQLite lookup, like a stat
        assert user is not None
        kv = {"key": base64.b64encode(key).decode(), "value": base64.b64encode(self.value).decode()}
        return {"header": {"revision": index}, "kvs": [kv], "count": "1"}


class Raftmft:
    """Three raftmft members, each in its own process."""

    name = "raftmft"
    put = "/put"
    get = "/get"

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self.members = three_members(folder, __name__)
        self._ports = [member.ask("listen") for member in self.members]

    def roles(self) -> list[str]:
        """Returns the role of each member."""
        return [member.ask("look")["role"] for member in self.members]

    def address(self, number: int) -> tuple[str, int]:
        """Returns the member's HTTP address."""
        return "127.0.0.1", self._ports[number]

    def cpu_s(self) -> float:
        """Returns the total CPU seconds of all members."""
        return sum(cpu_s([member.process.pid]) for member in self.members)

    def digests_equal(self) -> bool:
        """Returns whether all members reach the same state."""
        last = max(member.ask("look")["commit"] for member in self.members)
        wait(lambda: all(member.ask("look")["applied"] >= last for member in self.members))
        return len({member.ask("digest") for member in self.members}) == 1

    def stop(self) -> None:
        """Stops the processes."""
        stop(self.members)


class Etcd:
    """Three etcd members with default settings, except for mutual TLS between peers."""

    name = "etcd"
    put = "/v3/kv/put"
    get = "/v3/kv/range"

    def __init__(self, folder: Path) -> None:
        if shutil.which("etcd") is None:
            raise SystemExit("etcd is not installed; run: apt-get install etcd-server etcd-client")
        import trustme  # part of the `test` extra

        folder.mkdir()
        authority = trustme.CA()
        authority.cert_pem.write_to_path(str(folder / "ca.pem"))
        ports = free_ports(6)
        self._ports = ports[:3]
        peers = ports[3:]
        cluster = ",".join(f"e{n}=https://127.0.0.1:{port}" for n, port in enumerate(peers))
        self._processes: list[subprocess.Popen[bytes]] = []
        for n in range(3):
            pair = authority.issue_cert("127.0.0.1", "localhost")
            pair.private_key_pem.write_to_path(str(folder / f"e{n}.key"))
            pair.cert_chain_pems[0].write_to_path(str(folder / f"e{n}.pem"))
            client = f"http://127.0.0.1:{self._ports[n]}"
            peer = f"https://127.0.0.1:{peers[n]}"
            options = {
                "name": f"e{n}",
                "data-dir": str(folder / f"e{n}"),
                "listen-client-urls": client,
                "advertise-client-urls": client,
                "listen-peer-urls": peer,
                "initial-advertise-peer-urls": peer,
                "initial-cluster": cluster,
                "peer-cert-file": str(folder / f"e{n}.pem"),
                "peer-key-file": str(folder / f"e{n}.key"),
                "peer-trusted-ca-file": str(folder / "ca.pem"),
                "peer-client-cert-auth": "true",
                "logger": "zap",
                "log-level": "error",
            }
            with open(folder / f"e{n}.log", "wb") as log:
                self._processes.append(
                    subprocess.Popen(["etcd", *(f"--{k}={v}" for k, v in options.items())], stdout=log, stderr=log)
                )
        try:
            wait(lambda: "leader" in self.roles())
        except BaseException:
            self.stop()
            raise

    def roles(self) -> list[str]:
        """Returns the role of each member, or "?" for a member that does not respond or has no leader."""
        found = []
        for port in self._ports:
            try:
                with urllib.request.urlopen(
                    urllib.request.Request(f"http://127.0.0.1:{port}/v3/maintenance/status", b"{}"), timeout=2
                ) as answer:
                    status = json.load(answer)
            except OSError:
                found.append("?")
            else:
                leads = status.get("leader") == status["header"]["member_id"]
                found.append("leader" if leads else "follower" if status.get("leader") else "?")
        return found

    def address(self, number: int) -> tuple[str, int]:
        """Returns the member's HTTP address."""
        return "127.0.0.1", self._ports[number]

    def cpu_s(self) -> float:
        """Returns the total CPU seconds of all members."""
        return sum(cpu_s([process.pid]) for process in self._processes)

    def stop(self) -> None:
        """Stops the processes."""
        for process in self._processes:
            process.terminate()
        for process in self._processes:
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


Subject = Raftmft | Etcd


def drive(subject: Subject, role: str, path: str, connections: int, seconds: float) -> dict[str, float]:
    """Runs one round. Returns the client's figures and the CPU milliseconds per 1,000 requests."""
    number = wait(lambda: [n + 1 for n, found in enumerate(subject.roles()) if found == role])[0] - 1
    values = {"key": base64.b64encode(KEY).decode()}
    if path == subject.put:
        values["value"] = base64.b64encode(VALUE).decode()
    order = {
        "address": subject.address(number),
        "path": path,
        "body": json.dumps(values),
        "connections": connections,
        "seconds": seconds,
    }
    before = subject.cpu_s()
    run = subprocess.run(
        [sys.executable, "-m", http_client.__name__, json.dumps(order)],
        stdout=subprocess.PIPE,
        text=True,
        timeout=seconds + 30,
    )
    if run.returncode:
        raise SystemExit(f"the client of {subject.name} failed")
    result = json.loads(run.stdout)
    per_1k = 1e6 / result["count"]
    return {
        "per_s": result["count"] / result["seconds"],
        "p50_ms": result["p50_ms"],
        "p99_ms": result["p99_ms"],
        "servers_ms_per_1k": per_1k * (subject.cpu_s() - before),
        "client_ms_per_1k": per_1k * result["client_cpu_s"],
    }


def interleaved(
    subjects: list[Subject], role: str, what: str, connections: int, seconds: float, rounds: int
) -> dict[str, dict[str, float]]:
    """Runs the subjects in alternating order for `rounds` rounds, and returns the medians of each."""
    found: dict[str, list[dict[str, float]]] = {subject.name: [] for subject in subjects}
    for number in range(rounds):
        for subject in subjects if number % 2 == 0 else subjects[::-1]:
            found[subject.name].append(drive(subject, role, getattr(subject, what), connections, seconds))
    return {
        name: {key: round(statistics.median(r[key] for r in results), 3) for key in results[0]}
        for name, results in found.items()
    }


HEAD = (
    f"{'from':10}{'at once':>8}  {'subject':9}{'per s':>9}{'p50 ms':>9}{'p99 ms':>9}"
    f"{'servers ms/1k':>15}{'client ms/1k':>14}{'load':>7}"
)


def show(role: str, connections: int, medians: dict[str, dict[str, float]]) -> list[dict[str, Any]]:
    """Prints the lines of a table on standard error; returns them as rows."""
    load = float(Path("/proc/loadavg").read_text().split()[0])
    rows = []
    for name, m in medians.items():
        print(
            f"{role:10}{connections:>8}  {name:9}{m['per_s']:>9.0f}{m['p50_ms']:>9.2f}{m['p99_ms']:>9.2f}"
            f"{m['servers_ms_per_1k']:>15.0f}{m['client_ms_per_1k']:>14.0f}{load:>7.1f}",
            file=sys.stderr,
        )
        rows.append({"from": role, "at_once": connections, "subject": name, **m, "load": load})
    return rows


def show_ratios(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Prints and returns the ratios of raftmft's figures to etcd's."""
    found: dict[tuple[str, int], dict[str, dict[str, Any]]] = {}
    for row in rows:
        found.setdefault((row["from"], row["at_once"]), {})[row["subject"]] = row
    ratios = []
    for (role, connections), pair in found.items():
        if set(pair) == {"raftmft", "etcd"}:
            ours = pair["raftmft"]
            theirs = pair["etcd"]
            keys = ("per_s", "p50_ms", "p99_ms", "servers_ms_per_1k")
            ratio = {key: round(ours[key] / theirs[key], 2) for key in keys if theirs[key]}
            print(f"raftmft / etcd, {role}, {connections} at once: {ratio}", file=sys.stderr)
            ratios.append({"from": role, "at_once": connections, **ratio})
    return ratios


def settle(seconds: float = 1.0) -> None:
    """Gives newly started members time to become idle."""
    time.sleep(seconds)


if __name__ == "__main__":
    trio.run(ServedMember(sys.argv[1]).run)
