"""Runs the actions of rules on a real state machine, with content in memory."""

import json
import os
from dataclasses import asdict
from types import SimpleNamespace
from unittest.mock import AsyncMock

from blake3 import blake3

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.levels import CURRENT
from raftmft.core.manifest import Manifest
from raftmft.features.rules.actions.push import NO_PIN, remote_path
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.attempt import Services
from raftmft.features.rules.delivery import Delivery
from raftmft.features.rules.inspection import InspectionRunner
from raftmft.node.chunks.contents import InlineEncoder
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from raftmft.outbound.push_link import PushProgress
from raftmft.store.contentkeys import ContentKeys
from tests.support.node.api_world import Client, World

RULES = "/api/v1/rules"
PUSH = f"push server=bank.invalid user=us password=secret host_key={NO_PIN}"


class Node(World):
    """`before_entry` is called before each file of an archive is committed."""

    def __init__(self, folder, level=CURRENT.newest):
        super().__init__(folder)
        self.rise(level)
        self.ok(c.UserAdd("ann"))
        self.session = self.login("ann")
        self.stored = {b"": b""}
        self.may_log_content = True
        self.before_entry = lambda command: None
        vault = Vault(self.state, self, lambda: bytes(32))
        settings = Settings("a", "a", commands=("/bin/",), command_user=str(os.geteuid()))
        contents = SimpleNamespace(
            store=self.store,
            read=self.read,
            require=AsyncMock(),
            inline_encoder=lambda: InlineEncoder(ContentKeys(), lambda is_encrypted, size: self.may_log_content),
        )
        runner = InspectionRunner("id-n1", self.state, self, vault, contents, settings, list)
        self.api = Client(RulesApi(self.state, self, vault, None).operations())
        self.delivery = Delivery("id-n1", self.state, Services(self.machine, self, vault, contents, runner, settings))

    async def execute(self, command):
        if isinstance(command, c.EventEntry) and command.content:
            self.before_entry(command)
        elif isinstance(command, c.EventEntryInline):
            self.stored[command.manifest.ids] = command.stored
            self.before_entry(command.entry)
        return await super().execute(command)

    def manifest(self, data):
        self.stored[ids := blake3(data).digest() * bool(data)] = data
        return Manifest(len(data), 0, ids)

    async def store(self, pieces, commit):
        data = b"".join([piece async for piece in pieces])
        await commit(self.manifest(data), blake3(data).hexdigest(), self.machine.settings.placement)

    async def read(self, manifest, skip=0):
        yield self.stored[manifest.ids]

    def upload(self, path, data):
        begun = self.ok(c.BeginUpload(self.session, tuple(path.split(b"/")), truncate=True))
        self.ok(c.Publish(self.session, begun["upload"], self.manifest(data), begun["placement"]))

    def set(self, kind="user", name="ann", **terms):
        self.ok(c.Arrange(encode([Change("set", kind, name, terms)])))

    async def rule(self, *actions, name="r", **fields):
        return await self.api.do("POST", RULES, {"name": name, "on": ["upload"], "actions": actions, **fields})

    async def attempt(self, number=1):
        """Runs the event's steps until one fails."""
        while True:
            await self.delivery._report(event := self.machine.events.get(number), await self.delivery._attempt(event))
            if (event := self.machine.events.get(number)).error or event.state != "waiting":
                return event

    async def unzip(self, data, options=""):
        await self.rule(f"unzip {options}", "delete", names="*.zip")
        self.upload(b"in.zip", data)
        return await self.attempt()

    def files(self, path=()):
        """Maps the paths in ann's home to their content, or to None for anything but a file."""
        found = {}
        for entry in self.machine.namespace.list("ann", path):
            content = self.machine.namespace.content(entry["id"])
            below = (*path, entry["name"])
            found[b"/".join(below).decode()] = content and self.stored[content[1].ids]
            found |= self.files(below) if entry["kind"] == "dir" else {}
        return found

    def events_of(self, rule):
        return [event.facts["file"] for event in self.machine.events.page(rule=rule)[::-1]]


class PushingNode(Node):
    """The receiver refuses each path in `refused` once."""

    def __init__(self, folder, level=CURRENT.newest):
        super().__init__(folder, level)
        self.sent = []
        self.keys = []
        self.refused = set()
        self.is_final = True

    async def push(self, options, job):
        self.keys.append(job.key)
        if (path := remote_path(options["to"], job.facts).decode()) in self.refused:
            self.refused.remove(path)
            raise Failed("refused", final=self.is_final)
        assert not job.progress
        await job.save_progress(json.dumps([path, asdict(PushProgress())]))
        self.sent.append((path, b"".join([piece async for piece in job.content()])))
