"""Creates content that only one kind of reference keeps, and moves it from one kind to another."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable
from typing import Any

from raftmft.core import commands as c
from raftmft.core.audit.commands import AuditPack
from raftmft.core.audit.proofs import draft
from raftmft.core.command import RELEASE_0_5, Proof, Verdict
from raftmft.core.fs.resumable import KEY_BYTES
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.inspection.commands import HeldDecide, ScreenedPublish
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import Manifest
from raftmft.core.old_logs.commands import EventStep
from raftmft.core.retention.commands import FileRestore, RetentionSet
from raftmft.core.rules.actions.commands import EventAction
from raftmft.core.rules.commands import EventRetry, RuleSet
from raftmft.core.rules.registry import READ_HERE
from tests.support.core.machine_world import TRASH_OFF

USERS = ("plain", "kept", "ruled", "scanned")
Step = Callable[[], object]


def tables_with_manifests(db: sqlite3.Connection) -> set[str]:
    """Tables with a column that may hold chunk ids, judged by the schema alone. The log only mirrors the others."""
    return {
        table
        for table, column, kind in db.execute(
            "SELECT m.name, c.name, c.type FROM sqlite_master m, pragma_table_info(m.name) c WHERE m.type = 'table' "
            "AND m.name != 'reference_log'"
        )
        if column.endswith("depth")
        or (kind == "BLOB" and any(word in column for word in ("ids", "manifest", "chunk", "content")))
    }


def referenced(db: sqlite3.Connection) -> dict[bytes, str]:
    """Maps the ids of every manifest to one of its tables, without using the registry."""
    return {
        ids: table
        for table in sorted(tables_with_manifests(db))
        for (ids,) in db.execute(f"SELECT ids FROM {table} WHERE ids != x''")
    }


class Scenes:
    """`ok` commits a command and returns its value; `store` returns new, stored content of one chunk.

    Each method in `all` leaves content that only one kind references, and returns a step that moves or frees it.
    """

    def __init__(
        self, machine: Machine, member: str, ok: Callable[[c.Command], dict[str, Any]], store: Callable[[], Manifest]
    ) -> None:
        self.machine = machine
        self.member = member
        self.ok = ok
        self.store = store
        self.sessions = {}
        if machine.settings.level >= RELEASE_0_5:
            ok(TRASH_OFF)  # a trash would reference the content of every scene
        for user in USERS:
            ok(c.UserAdd(user))
            self.sessions[user] = ok(
                c.Login(
                    member,
                    machine.members.epoch(member),
                    user,
                    "192.0.2.1:5000",
                    "publickey",
                    machine.users.get(user).credential,
                )
            )["session"]
        ok(RetentionSet("/kept", versions=1, trash_s=86_400))
        for name, on, user, more in (("pass", "upload", "ruled", {}), ("scan", "inspect", "scanned", {"hold": True})):
            spec = {**READ_HERE, "on": [on], "users": [user], "actions": [{"line": "one"}, {"line": "two"}], **more}
            ok(RuleSet(name, json.dumps(spec), 0))
        self.all: dict[str, Callable[[str], Step]] = {
            "file": self.file,
            "held": self.held,
            "removed": self.removed,
            "partial": self.partial,
            "source": self.source,
            "version": self.version,
            "trash": self.trash,
            "event": self.event,
            "result": self.result,
            "tombstone": self.tombstone,
            "audit-pack": self.audit_pack,
        }
        if machine.settings.level >= RELEASE_0_5:
            self.all["as2-evidence"] = self.as2_evidence

    @property
    def placement(self) -> int:
        return self.machine.settings.placement

    def begin(self, user: str, name: str) -> tuple[int, int]:
        session = self.sessions[user]
        return session, self.ok(c.BeginUpload(session, (name.encode(),), truncate=True))["upload"]

    def put(self, user: str, name: str) -> Manifest:
        self.ok(c.Publish(*self.begin(user, name), content := self.store(), self.placement, "d"))
        return content

    def remove(self, user: str, name: str) -> None:
        self.ok(c.Remove(self.sessions[user], (name.encode(),)))

    def open(self, name: str) -> int:
        return self.ok(c.OpenRead(self.sessions["plain"], (name.encode(),)))["open"]

    def close(self, handle: int) -> None:
        self.ok(c.ReadEnd(((self.sessions["plain"], handle, 0, True),)))

    def act(self, event: int, verb: str, target: str = "", **fields: Any) -> None:
        self.ok(EventAction(event, self.machine.events.get(event).turn, verb, target, **fields))

    def finish(self, event: int, error: str = "") -> None:
        self.ok(EventStep(event, self.machine.events.get(event).turn, error))

    def new_event(self, name: str) -> int:
        self.put("ruled", name)
        return self.machine.events.page(limit=1)[0].id

    def file(self, name: str) -> Step:
        self.put("plain", name)
        return lambda: self.remove("plain", name)

    def held(self, name: str) -> Step:
        self.ok(
            ScreenedPublish(
                *self.begin("scanned", name), self.store(), self.placement, "d", c.Attrs(), 0, False, Verdict()
            )
        )
        number = self.machine.applied
        return lambda: self.ok(HeldDecide(number, True))

    def removed(self, name: str) -> Step:
        self.put("plain", name)
        handle = self.open(name)
        self.remove("plain", name)
        return lambda: self.close(handle)

    def partial(self, name: str) -> Step:
        upload = self.begin("plain", name)
        self.ok(c.Checkpoint(*upload, self.store(), self.placement))
        return lambda: self.ok(c.EndUpload(*upload, keep=False))

    def replaced(self, name: str) -> Step:
        """A file that an FTP upload in blocks is replacing, until its second block fails."""
        self.put("plain", name)
        self.ok(c.Arrange(encode([Change("set", "user", "plain", {"protocols": "sftp,ftps"})]), ""))
        session = self.ok(
            c.FtpLogin(
                self.member,
                self.machine.members.epoch(self.member),
                "plain",
                "192.0.2.1:5000",
                "password",
                self.machine.users.get("plain").credential,
                protocol="ftps",
                is_tls=True,
            )
        )["session"]
        upload = self.ok(c.BeginUpload(session, (name.encode(),), truncate=True, append=True))["upload"]
        self.ok(c.Publish(session, upload, self.store(), self.placement, "d"))
        self.ok(c.BeginUpload(session, (name.encode(),)))
        return lambda: self.ok(c.Logout(session))

    def continued(self, name: str) -> Step:
        """A partial upload with two checkpoints, which is then published, linked and overwritten."""
        upload = self.begin("plain", name)
        for _ in range(2):
            self.ok(c.Checkpoint(*upload, content := self.store(), self.placement))

        def publish() -> None:
            self.ok(c.Publish(*upload, content, self.placement, "d"))
            self.ok(c.Link(upload[0], (name.encode(),), (f"{name}.link".encode(),)))
            self.put("plain", name)
            self.remove("plain", name)

        return publish

    def resumable(self, name: str) -> Step:
        session = self.sessions["plain"]
        key = name.encode().ljust(KEY_BYTES, b"-")
        spec = c.ResumableSpec(key, (name.encode(),), 10, True, None, "")
        upload = session, self.ok(c.ResumableCreate(session, spec, True))["upload"]
        self.ok(c.Checkpoint(*upload, Manifest(5, 0, self.store().ids), self.placement))
        whole = self.store()
        return lambda: self.ok(c.Publish(*upload, whole, self.placement, "d"))

    def source(self, name: str) -> Step:
        content = self.put("plain", name)
        handle = self.open(name)
        upload = self.begin("plain", f"{name}.copy")
        self.ok(c.CopyData(*upload, handle, content, content.size))
        self.close(handle)
        self.remove("plain", name)
        return lambda: self.ok(c.EndUpload(*upload, keep=False))

    def version(self, name: str) -> Step:
        self.put("kept", name)
        self.put("kept", name)
        return lambda: self.remove("kept", name)

    def trash(self, name: str) -> Step:
        self.put("kept", name)
        self.remove("kept", name)
        return lambda: self.ok(FileRestore(f"/kept/{name}"))

    def event(self, name: str) -> Step:
        number = self.new_event(name)
        self.finish(number, "the target is full")
        self.remove("ruled", name)

        def retry() -> None:
            self.ok(EventRetry((number,)))
            self.act(number, "copy", f"/plain/{name}")
            self.finish(number)

        return retry

    def result(self, name: str) -> Step:
        number = self.new_event(name)
        self.act(number, "write", f"/plain/{name}", content=self.store(), digest="d", placement=self.placement)
        self.remove("plain", name)
        return lambda: self.act(number, "copy", f"/plain/{name}", result=1)

    def private_result(self, name: str) -> Step:
        """Needs feature level 14."""
        number = self.new_event(name)
        self.ok(c.EventResult(number, 0, 1, 0, 0, 0, f"/ruled/{name}.zip", self.store(), "d", self.placement))
        return lambda: self.finish(number, "the receiver has refused it")

    def tombstone(self, name: str) -> Step:
        number = self.new_event(name)
        self.act(number, "delete")
        self.finish(number)
        return lambda: None

    def as2_message(self, name: str, partner: str = "acme") -> int:
        """Sends a new file, and returns the message's id."""
        event = self.machine.events.get(self.new_event(name))
        sent = self.ok(
            c.As2Sending(
                event.id,
                event.turn,
                event.member,
                0,
                partner,
                "US",
                "THEM",
                f"{name}@us",
                "mic",
                name,
                "signed",
                Proof(name.encode()),
            )
        )
        self.finish(event.id)
        self.finish(event.id)
        return sent["message"]

    def as2_evidence(self, name: str) -> Step:
        message = self.machine.as2.messages.get(self.as2_message(name))
        self.remove("ruled", name)
        return lambda: self.ok(c.As2Pack(message.signed, self.store(), self.placement))

    def audit_pack(self, name: str) -> Step:
        self.ok(c.Mkdir(self.sessions["plain"], (name.encode(),)))  # so that there is a record to pack
        made = draft(self.machine.audit, 1)
        self.ok(AuditPack(made.records, made.head, made.root, made.bloom, self.store(), self.placement))
        return lambda: None
