"""A seeded round in which rules deliver to a real SFTP server, while that server fails and members are killed.

A sender uploads each file in a session of its own, through any member. Three rules deliver the files: `prices` gets
corrections of the same names and has the order `session`, `ordered` has the sender's order, and `batch` waits for
markers. A file is *bad* if it cannot be converted.
The seed decides the uploads and the faults, but not their timing.
"""

from __future__ import annotations

import json
import random
import threading
from dataclasses import dataclass
from pathlib import Path

from raftmft.cli.common.client import Client
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.rules.recording_partner import RecordingPartner, recording_partner

RULES = {
    "prices": ("--order", "session"),
    "ordered": ("--order", "sender"),
    "batch": ("--order", "sender", "--batch-marker", "*.done"),
}
PUSH_STEPS = ("opened", "closed", "rename", "renamed")
GUARD_S = 300


@dataclass(frozen=True, eq=False)
class Upload:
    """`data` has the files that a marker announces."""

    path: str
    content: bytes
    data: tuple[Upload, ...] = ()

    @property
    def is_bad(self) -> bool:
        return not self.content.isascii() or any(one.is_bad for one in self.data)


class Round:
    def __init__(self, cluster: Cluster, partner: RecordingPartner, folder: Path, seed: int) -> None:
        self.cluster = cluster
        self.partner = partner
        self.folder = folder
        self.random = random.Random(seed)
        self.uploads: list[Upload] = []
        self.dead: list[str] = []

    @property
    def living(self) -> list[str]:
        return [name for name in self.cluster.names if name not in self.dead]

    def events(self, **query: str) -> list[dict]:
        client = Client(self.cluster.node(self.living[0])["data_dir"], None)
        return client.get("/api/v1/events", limit=1000, **query)["events"]

    def set_up(self) -> None:
        run = self.cluster.run
        run("config", "set", "rules.allowed_hosts", self.partner.address)
        run("connection", "add", "bank", *self.partner.arguments)
        self.cluster.sftp("n1", "".join(f"mkdir {name}\n" for name in (*RULES, "errors")))
        for name, options in RULES.items():
            run(
                "rule",
                "add",
                name,
                "--on",
                "upload",
                "--path",
                f"/demo/{name}",
                "--results",
                "private",
                *options,
                "--do",
                "convert charset=ascii",
                "--do",
                "push connection=bank to=in{{path}} overwrite=yes",
                "--do",
                "delete",
                "--on-failure",
                "move to=/demo/errors/",
            )

    def upload(self, path: str, *, is_bad: bool = False, data: tuple[Upload, ...] = ()) -> Upload:
        content = b"" if data else f"{len(self.uploads):04} {'€' * is_bad}".encode()
        (file := self.folder / "upload").write_bytes(content)
        member = self.living[self.random.randrange(6) % len(self.living)]
        print(f"upload {path} {content!r} through {member}")
        self.cluster.sftp(member, f"-mkdir {path.rpartition('/')[0]}\nput {file} {path}\n")
        self.uploads.append(Upload(path, content, data))
        return self.uploads[-1]

    def correction(self) -> None:
        self.upload(f"prices/{self.random.choice('ab')}.csv", is_bad=self.random.random() < 0.15)

    def group(self, rule: str, *, has_bad_file: bool):
        """Uploads some files and their marker, and yields after each."""
        directory = f"{rule}/{len(self.uploads)}"
        count = self.random.randint(2, 3)
        data = []
        bad = self.random.randrange(count) if has_bad_file else None
        for number in range(count):
            data.append(self.upload(f"{directory}/{number}.xml", is_bad=number == bad))
            yield
        self.upload(f"{directory}/all.done", data=tuple(data))
        yield

    def groups(self, rule: str):
        for has_bad_file in self.random.sample([False, False, True], 3):
            yield from self.group(rule, has_bad_file=has_bad_file)

    def outage(self) -> None:
        """A file arrives while the partner is down, and its correction afterward."""
        self.partner.is_down = True
        path = self.upload(f"prices/{self.random.choice('ab')}.csv").path
        wait_for("a failed attempt", lambda: any(one["error"] for one in self.events(state="waiting")), GUARD_S)
        self.correction()
        self.partner.is_down = False
        self.upload(path)

    def cut(self) -> None:
        self.partner.cut(self.random.choice(PUSH_STEPS))

    def kill(self) -> None:
        """Kills the member that owns a push, while the partner is at one of its steps. A correction follows."""
        self.revive()
        step = self.random.choice(PUSH_STEPS)
        is_reached = threading.Event()
        is_killed = threading.Event()
        self.partner.hooks[step] = lambda *_: (is_reached.set(), is_killed.wait(GUARD_S))
        try:
            self.upload("prices/a.csv")
            assert is_reached.wait(GUARD_S), f"no push has reached the step {step}"
            self.dead = [self.events(rule="prices")[0]["member"]]
            print(f"kill {self.dead[0]} at the step {step}")
            self.cluster.kill(*self.dead)
        finally:
            is_killed.set()
        self.cluster.settle(copies=False)
        self.upload("prices/a.csv")

    def revive(self) -> None:
        self.cluster.restart(*self.dead)
        self.dead = []
        self.cluster.settle()

    def retry(self) -> None:
        for one in self.events(rule="prices", state="waiting")[-1:]:
            self.cluster.run("event", "retry", str(one["id"]), node=self.living[0], check=False)  # it may have ended

    def play(self) -> None:
        ordered = self.groups("ordered")
        batches = self.groups("batch")
        moves = [lambda: next(ordered, None), lambda: next(batches, None)] * 12
        moves += [self.correction] * 8 + [self.outage, self.cut, self.kill, self.retry] * 2
        self.random.shuffle(moves)
        for move in moves:
            move()
        self.revive()
        try:
            wait_for("the end of all events", lambda: not self.events(state="waiting"), GUARD_S)
        finally:
            print(self.cluster.run("event", "list").stdout.decode(), *self.partner.received, sep="\n")

    def check(self) -> None:
        by_file = {(f"in/{one.path}", one.content): one for one in self.uploads}
        delivered = [by_file[file] for file in self.partner.received]
        assert not any(one.is_bad for one in delivered), "a bad file or its marker was delivered"
        assert len(set(delivered)) == len(delivered), "a file was delivered twice"
        for at, one in enumerate(delivered):
            assert set(one.data) <= set(delivered[:at]), f"{one.path} preceded its data"
        for prefix in ("prices/a", "prices/b", "ordered/", "batch/"):
            arrivals = [self.uploads.index(one) for one in delivered if one.path.startswith(prefix)]
            assert arrivals == sorted(arrivals), f"an older file followed a newer one in {prefix}"
        of_bad_batches = {
            file for one in self.uploads if one.is_bad and one.path.startswith("batch/") for file in one.data
        }
        failing = [one for one in self.uploads if one.is_bad or one in of_bad_batches]
        for path, content in {one.path: one.content for one in self.uploads if one not in failing}.items():
            assert (self.partner.root / "in" / path).read_bytes() == content, f"{path} is not the last version"
        self.cluster.sftp("n1", f"get -R errors {self.folder}/\n")
        set_aside = sorted(file.read_bytes() for file in (self.folder / "errors").iterdir())
        assert set_aside == sorted(one.content for one in failing), "the error folder has the wrong files"
        self.check_timelines({**dict.fromkeys(delivered, "done"), **dict.fromkeys(failing, "failed")})

    def check_timelines(self, outcomes: dict[Upload, str]) -> None:
        listed = json.loads(self.cluster.run("transfer", "list", "--limit", "1000", "-o", "json").stdout)
        transfers = [one for one in reversed(listed["transfers"]) if one["kind"] == "upload"]
        for upload, transfer in zip(self.uploads, transfers, strict=True):
            # A push that was complete but not confirmed may be reported as superseded.
            allowed = {outcomes.get(upload)} | ({"superseded"} if self.is_corrected(upload) else set())
            assert transfer["delivery"] in allowed - {None}, f"{upload} is reported as {transfer}"

    def is_corrected(self, upload: Upload) -> bool:
        return any(one.path == upload.path for one in self.uploads[self.uploads.index(upload) + 1 :])


def run_round(cluster: Cluster, folder: Path, seed: int) -> None:
    """Raises AssertionError if a property does not hold."""
    with recording_partner(folder / "bank") as partner:
        one = Round(cluster, partner, folder, seed)
        one.set_up()
        one.play()
        one.check()
