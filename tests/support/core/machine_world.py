"""A machine with a bootstrapped cluster, driven command by command, for tests of the state machine."""

from __future__ import annotations

import base64
import copy
import sqlite3
import struct
from contextlib import closing
from pathlib import Path
from typing import Any, Self

from raftmft.core import commands as c
from raftmft.core.audit.kinds import EventChange
from raftmft.core.fs.blocks import MARGIN_MS, QUIET_MS
from raftmft.core.levels import LEVELS
from raftmft.core.machine.state_machine import CommittedEntry, Machine
from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, IDS_PER_INDEX, INLINE_IDS, Manifest, chunk_count
from raftmft.core.options import TRASH_KEY
from raftmft.core.outcome import Code, Outcome
from raftmft.wire.commands import decode_outcome, encode_outcome
from tests.support.core.declared_values import check_value
from tests.support.suite import databases, first_raise

HOUR_MS = 3_600_000
WAIT_MS = QUIET_MS + MARGIN_MS
"""How long the events of an upload wait while its session stays open."""
MEMBERS = tuple(
    c.MemberSpec(f"id-{name}", name, "127.0.0.1", 7400 + i, 7400 + i, 2222 + i, f"{i:064x}")
    for i, name in enumerate(("n1", "n2", "n3"))
)
BOOTSTRAP = c.Bootstrap("test", "c0ffee", MEMBERS, "ssh-ed25519 AAAA host", b"sealed host", b"sealed ca")
TRASH_OFF = c.ConfigSet(TRASH_KEY, "0")


def open_machine(path: Path | str) -> Machine:
    """A machine with the real codecs."""
    machine = Machine(str(path), encode_outcome=encode_outcome, decode_outcome=decode_outcome)
    databases.close_after(machine, machine._db)
    return machine


def content(size: int, seed: int = 1) -> Manifest:
    """A well-formed manifest of `size` bytes with made-up ids."""
    count = chunk_count(size)
    depth = int(count > INLINE_IDS)
    if depth:
        count = -(-count // IDS_PER_INDEX)
    return Manifest(size, depth, b"".join(bytes([seed % 256, i % 256]).ljust(ID_SIZE, b"\1") for i in range(count)))


def key_line(seed: int = 0, kind: str = "ssh-ed25519", comment: str = "someone@example") -> str:
    """A well-formed ed25519 public key line."""
    blob = b"".join(struct.pack(">I", len(f)) + f for f in (kind.encode(), bytes([seed]) * 32))
    return f"{kind} {base64.b64encode(blob).decode()} {comment}"


def path(text: str) -> c.Path:
    """ "a/b" as a path; "" is the home."""
    return tuple(name.encode() for name in text.split("/") if name)


class World:
    """Applies one command per entry; each command must succeed unless `refused` is used."""

    def __init__(self, file: Path | str, *, bootstrap: bool = True) -> None:
        self.file = str(file)
        self.machine = open_machine(file)
        self.index = self.machine.applied
        self.now_ms = 1_700_000_000_000
        self.entries: list[CommittedEntry] = []
        if bootstrap:
            self.ok(BOOTSTRAP)

    def copied(self, file: Path | str) -> Self:
        """An independent world with the same state and log. This is much faster than applying the log again."""
        other = copy.copy(self)
        other.file, other.entries = str(file), list(self.entries)
        if other.file != ":memory:":
            with closing(sqlite3.connect(file)) as db:
                db.execute("PRAGMA synchronous=OFF")
                self.machine._db.backup(db)
            other.machine = open_machine(file)
        else:
            other.machine = open_machine(file)
            self.machine._db.backup(other.machine._db)
            other.machine._reload()
        return other

    def apply(
        self, command: c.Command, *, identity: c.CommandId | None = None, acked_below: int = 0, after: int = 0
    ) -> Outcome:
        """One entry in its own batch."""
        self.index += 1
        entry = CommittedEntry(self.index, self.now_ms, c.Envelope(command, identity, acked_below, after))
        self.entries.append(entry)
        (outcome,) = self.machine.apply_batch([entry])
        if outcome.ok and identity is None:  # a repeated id may get the outcome of another command
            check_value(command, outcome.value)
        return outcome

    def ok(self, command: c.Command) -> dict[str, Any]:
        """The value of a command that must succeed."""
        outcome = self.apply(command)
        assert outcome.rejection is None, outcome
        return outcome.value

    def refused(self, command: c.Command) -> Code:
        """The code of a command that must be rejected; and it must not have changed anything."""
        before = self.state()
        outcome = self.apply(command)
        assert outcome.rejection is not None, outcome
        assert outcome.rejection.text and "\n" not in outcome.rejection.text
        assert outcome.value == {}
        assert self.state() == before, "a rejected command changed the state"
        return outcome.rejection.code

    def state(self) -> list[Any]:
        """All rows of all tables but the clock's applied index and time."""
        db = self.machine._db
        tables = [row[0] for row in db.execute("SELECT name FROM sqlite_master WHERE type='table'")]
        rows = {table: sorted(map(repr, db.execute(f"SELECT * FROM {table}"))) for table in tables if table != "clock"}
        return [rows, *db.execute("SELECT next_uid, audit_count, audit_head FROM clock")]

    # --- shorthands ----------------------------------------------------------------------------------------------
    def user(self, name: str = "ann", **options: Any) -> int:
        """A user's uid."""
        return self.ok(c.UserAdd(name, **options))["uid"]

    def boot(self, member: str = "id-n1", nonce: bytes | None = None) -> int:
        """A new epoch of a member."""
        nonce = nonce or b"nonce %d" % self.index
        return self.ok(c.MemberBoot(member, nonce, "1.0", self.machine.settings.level))["epoch"]

    def rise(self, level: int = LEVELS[-1].number) -> None:
        """All members know a feature level, and it is in force: the program's newest one."""
        for member in MEMBERS:
            self.ok(c.MemberBoot(member.id, b"rising %d" % self.index, "1.0", level))
        with first_raise.remembered(self.machine):
            self.ok(c.FeatureRaise(level))

    def switch_off_trash(self) -> None:
        """From now on, deleting or overwriting a file frees its content, unless its tree has a trash of its own."""
        self.ok(TRASH_OFF)

    def replayed(self) -> Machine:
        """Another member that has applied the same log. All entries after the first rise are in one batch."""
        other = open_machine(":memory:")
        first = first_raise.NEW_UNTIL_INDEX
        other.apply_batch(self.entries[:first])
        with first_raise.remembered(other):
            other.apply_batch(self.entries[first : first + 1])
        other.apply_batch(self.entries[first + 1 :])
        return other

    def login(self, user: str = "ann", member: str = "id-n1") -> int:
        """A session of an existing user; the member is booted if it never was."""
        row = self.machine.users.get(user)
        assert row is not None
        epoch = self.machine.members.epoch(member) or self.boot(member)
        return self.ok(c.Login(member, epoch, user, "192.0.2.1:5000", "publickey", row.credential))["session"]

    def begin(self, session: int, name: str, **options: Any) -> dict[str, Any]:
        """BeginUpload's value."""
        return self.ok(c.BeginUpload(session, path(name), **options))

    def checkpoint(self, session: int, upload: int, size: int, seed: int = 1) -> dict[str, Any]:
        """A durable prefix."""
        return self.ok(c.Checkpoint(session, upload, content(size, seed), self.placement))

    def publish(self, session: int, upload: int, size: int = 10, seed: int = 1, **options: Any) -> dict[str, Any]:
        """Publish's value."""
        return self.ok(c.Publish(session, upload, content(size, seed), self.placement, **options))

    def put(self, session: int, name: str, size: int = 10, seed: int = 1) -> dict[str, Any]:
        """A whole upload that truncates."""
        return self.publish(session, self.begin(session, name, truncate=True)["upload"], size, seed)

    def leave_alone(self) -> None:
        """Lets the time pass after which the uploads so far are finished."""
        self.now_ms += WAIT_MS

    def stat(self, name: str, user: str = "ann") -> Any:
        """An entry, or the code of the rejection."""
        answer = self.machine.namespace.stat(user, path(name))
        return answer if isinstance(answer, dict) else answer.code

    def names(self, name: str = "", user: str = "ann") -> list[bytes]:
        """The published names in a directory."""
        answer = self.machine.namespace.list(user, path(name), None, 1000)
        assert isinstance(answer, list), answer
        return [entry["name"] for entry in answer]

    def labels(self, position: int) -> list[str]:
        """Describes the references to content at a position."""
        browser = self.machine.browser
        return [
            str(browser.label(reference))
            for at, manifest in browser.contents.manifests_since(position - 1, 1)
            if at == position
            for reference in browser.contents.references(at, manifest, 100)
        ]

    def kinds(self, **filters: Any) -> list[str]:
        """The kinds of the audit records that fit."""
        return [record["kind"] for record in self.machine.audit.query(**filters)]

    def last(self) -> dict[str, Any]:
        """The last audit record, other than those of an event's state."""
        records = self.machine.audit.query(limit=10_000)
        return next(record for record in reversed(records) if not EventChange.parse(record["target"] or ""))

    @property
    def placement(self) -> int:
        """The present placement epoch."""
        return self.machine.settings.placement


SIZE = CHUNK_SIZE
