"""Performs the action `unzip`.

A log entry can create only one file, so an archive cannot be published atomically. Instead, an attempt first does
everything that can refuse the archive, and stores nothing meanwhile: it checks the names and limits, compares them with
the target, and decompresses and inspects each file. Only then does it read the archive again and publish the files.

Each file is committed together with the number of files that are published (EventEntry). If the member dies, or another
upload takes the space or a name, the next attempt repeats the checks for the remaining files and continues with them.
The event references the archive until then, so it survives being deleted or replaced.

From feature level 16, small files travel in their log entries, and are proposed in groups. An entry applies only to the
progress that the previous one has left, so no file is published before an earlier one, or after one that has failed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from contextlib import aclosing
from dataclasses import replace
from functools import partial, reduce
from operator import or_
from typing import NamedTuple

from blake3 import blake3

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.command import RELEASE_0_7, Verdict
from raftmft.core.fs.admission import Space, check_space
from raftmft.core.fs.namespace import DIRECTORY, FILE
from raftmft.core.identity.access.fields import FOLDER, owner_of
from raftmft.core.identity.access.removed_senders import sender_of
from raftmft.core.identity.access.rights import WRITE
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import Manifest
from raftmft.core.names import bytes_of, check_path, text_of
from raftmft.core.outcome import Code, Outcome
from raftmft.core.rules.actions.commands import EventAction, EventEntry, EventEntryInline
from raftmft.core.rules.actions.files import source_of
from raftmft.core.rules.actions.targets import FAIL, NUMBER, OVERWRITE
from raftmft.core.rules.detached import is_resent
from raftmft.core.rules.events import Event
from raftmft.core.rules.file_lists import MADE_FROM, SUBDIRECTORY
from raftmft.core.state import Refuse
from raftmft.features.rules import results
from raftmft.features.rules.actions.base import Facts, Options
from raftmft.features.rules.actions.zip_paths import listing_of
from raftmft.features.rules.actions.zip_reader import BadArchive, ZipEntry, ZipReader
from raftmft.features.rules.actions.zips import directory_of
from raftmft.features.rules.inspection import Read
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.epoch import MAX_TOGETHER, Epoch
from raftmft.node.runtime.errors import Rejected, value_of
from raftmft.text.amounts import size_of, size_text
from raftmft.text.display import clipped, counted

MAX_GROUP_BYTES = 1 << 20
"""A group of small files ends when it has this much content."""
GROUP_LIMIT_S = 30.0

Files = list[tuple[bytes, ZipEntry]]
Pending = list[tuple[EventEntry, ZipEntry]]
Judge = Callable[[EventAction, Read | None], Awaitable[Verdict]]
"""Returns the verdict for the target of an action. Raises Failed if the inspection is inconclusive."""


class UnpackProgress(NamedTuple):
    """An event's progress. `key` identifies archive and target, because a retry may follow a changed rule."""

    key: str
    published: int = 0
    files: int = 0

    @property
    def text(self) -> str:
        """The form in which it is stored."""
        return f"unzip {self.key} {self.published} {self.files}"

    @classmethod
    def parse(cls, text: str) -> UnpackProgress:
        """Reads `text`. The progress of any other action is that of no archive."""
        name, *words = text.split(" ")
        return cls(words[0], int(words[1]), int(words[2])) if name == "unzip" else cls("")


def progress_text(event: Event) -> str:
    """Says how much of an event's archive is unpacked. Returns "" unless that has begun."""
    progress = UnpackProgress.parse(event.progress)
    return f"{progress.published} of {counted(progress.files, 'file')} unpacked" if progress.key else ""


async def check_rights(machine: Machine, archive: Event, usual_directory: str, targets: Iterable[str]) -> None:
    """Raises Failed if the files of an archive would get around the sender's rights. Raises Refuse for an unknown tree.

    An action needs no rights, so a rule may unpack where the sender cannot write. However, the sender chooses the
    names of the archive and its entries, and these must not lead to a path that is more restricted than that.
    """
    user = archive.facts["user"]
    if (profile := sender_of(machine.profiles, user, source_of(archive, "unzip").transfer)) is None:
        return

    def rights_at(root: int, target: str) -> int:
        paths = profile.view.paths(root, tuple(bytes_of(target).split(b"/")[2:]))
        return reduce(or_, (profile.view.rule(path).rights for path in paths), 0)

    async for target in Walk().over(targets, QUERY_COST):
        rights = rights_at(root := _root_of(machine, target), target)
        if not rights & WRITE and rights_at(root, usual_directory) & ~rights:
            raise BadArchive(
                f"user {user} may not write {clipped(target)}; ask for an archive with other names, or "
                "grant the right and retry the event"
            )


def anonymous(facts: Facts) -> Facts:
    """Returns the facts without the names that the sender has chosen."""
    return {**facts, "name": "_", "stem": "_", "sent_name": "_", SUBDIRECTORY: ""}


def _root_of(machine: Machine, path: str) -> int:
    kind, name = owner_of(path)
    machine.catalog.require(kind, name)
    query = "SELECT id FROM folders WHERE name = ?" if kind == FOLDER else "SELECT home FROM users WHERE name = ?"
    return int(machine.catalog.rows(query, name)[0][0])


class Unpacker:
    """One attempt at unpacking. `command` has the fields that all entries share, and the event's current progress."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        contents: ContentStore,
        volume: results.Volume,
        judge: Judge,
        archive: Event,
        command: EventEntry,
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._contents = contents
        self._volume = volume
        self._judge = judge
        self._archive = archive
        self._command = command
        self._source = source_of(archive, "unzip")
        self._reader = ZipReader(partial(contents.read, archive.content), archive.size)
        self._directory = self._usual_directory = ""

    async def run(self, options: Options, facts: Facts) -> str:
        """Returns the answer for the audit log. Raises Failed or RaftmftError."""
        self._directory = directory_of(options, facts)
        self._usual_directory = directory_of(options, anonymous(facts))
        async with aclosing(self._reader):
            most = int(options["entries"])
            entries = await self._reader.entries(most, options["password"])
            listing = await listing_of(entries, options["encoding"], most)
            size = sum(entry.size for entry in listing.files.values())
            if size > size_of(options["limit"]):
                raise BadArchive(
                    f"the archive's files have {size_text(size)}, which is more than {options['limit']}; "
                    "if that is expected, raise limit="
                )
            # Empty files come last, because they are often markers that announce the others (core/rules/order.py).
            files = sorted(listing.files.items(), key=lambda file: not file[1].size)
            await self._unpack(files, list(listing.directories))
        omitted = listing.metadata_files and f"; omitted {counted(listing.metadata_files, 'macOS metadata file')}"
        skipped = ", except those superseded" * (self._archive.step + 1 in self._machine.skips.steps(self._archive.id))
        return f"unpacked {counted(len(files), 'file')} ({size_text(size)}){skipped}{omitted or ''}"

    async def _unpack(self, files: Files, directories: list[bytes]) -> None:
        facts = self._archive.facts  # a private result may have other chunks after it was rebuilt
        identity = facts["digest"].encode() if MADE_FROM in facts else self._archive.ids
        key = blake3(identity + self._directory.encode()).hexdigest(8)
        saved = UnpackProgress.parse(self._command.before)
        progress = saved if saved.key == key else UnpackProgress(key, 0, len(files))
        files = files[progress.published :]
        try:
            missing = await self._check_target(files, directories)
        except Refuse as refusal:
            raise Failed(
                f"{self._directory} cannot take the archive's files: {refusal}",
                final=refusal.rejection.code == Code.NAME_TOO_LONG,
            ) from None
        targets = map(self._target, [*dict(files), *missing])
        await check_rights(self._machine, self._archive, self._usual_directory, targets)
        checked = [await self._check_content(*file) async for file in Walk().over(files, QUERY_COST)]
        for path in missing:
            await self._propose(replace(self._command, target=self._target(path)))
        pending: Pending = []
        async for command, entry in Walk().over(checked):
            before = progress.text if pending else self._command.before
            progress = progress._replace(published=progress.published + 1)
            pending.append((replace(command, before=before, after=progress.text), entry))
        await self._publish_all(pending)

    async def _publish_all(self, pending: Pending) -> None:
        """Publishes the files in order. A file that no group has published goes through the chunk store."""
        most = 1  # a group is sent in vain from its first failure on, and the first file may lack its directory
        while pending:
            group = await self._group_of(pending[:most])
            published = await self._propose_group(group) if group else 0
            del pending[:published]
            is_cut_short = published < len(group)
            most = 1 if is_cut_short else min(MAX_TOGETHER, 4 * most)
            if is_cut_short or not group:
                await self._publish(*pending.pop(0))

    async def _group_of(self, pending: Pending) -> list[EventEntryInline]:
        """Returns the commands for as many of the first files as may travel in the log."""
        group: list[EventEntryInline] = []
        if self._machine.settings.level < RELEASE_0_7:
            return group
        encoder = self._contents.inline_encoder()
        size = 0
        async for command, entry in Walk().over(pending, QUERY_COST):
            if size >= MAX_GROUP_BYTES or not encoder.admits(entry.size):
                break
            async with aclosing(self._reader.read(entry)) as pieces:
                plain = b"".join([piece async for piece in pieces])
            group.append(EventEntryInline(command, *encoder.encode(plain)))
            size += entry.size
        return group

    async def _propose_group(self, group: list[EventEntryInline]) -> int:
        """Returns how many of the files are known to be published. Raises Rejected if the next one is refused."""
        for published, end in enumerate(await self._epoch.execute_all(group, timeout_s=GROUP_LIMIT_S)):
            # An entry that has overtaken the previous one is stale, which the proposer reports as an unknown outcome.
            if not isinstance(end, Outcome) or (end.rejection and end.rejection.code == Code.UNINSPECTED):
                return published
            if value_of(end).get("again"):
                return published
        return len(group)

    def _target(self, path: bytes) -> str:
        return f"{self._directory}/{text_of(path)}"

    async def _check_target(self, files: Files, directories: list[bytes]) -> list[bytes]:
        """Returns the directories that must be created. Raises Failed or Refuse if the target cannot take everything.

        This only avoids a partial result. The state machine decides again for each file.
        """
        machine = self._machine
        walk = Walk()
        base = tuple(bytes_of(self._directory).split(b"/")[2:])
        root = _root_of(machine, self._directory)
        inode = root
        reached = "/" + self._directory.split("/")[1]
        new_directories = 0
        for name in base:
            reached += f"/{text_of(name)}"
            inode = self._subdirectory(inode, name, reached)
            new_directories += not inode
        inodes = {b"": inode}
        async for path in walk.over(directories, QUERY_COST):
            parent, _, name = path.rpartition(b"/")
            check_path((*base, *path.split(b"/"), b"_"))
            inodes[path] = self._subdirectory(inodes[parent], name, self._target(path))
        more_bytes = more_files = peak_bytes = peak_files = 0
        async for path, entry in walk.over(files, QUERY_COST):
            parent, _, name = path.rpartition(b"/")
            check_path((*base, *path.split(b"/")))
            results.check_sender(machine, self._source, text_of(path), entry.size)
            freed_bytes = self._replaced_bytes(inodes[parent], name, self._target(path))
            more_bytes = more_bytes + entry.size - (freed_bytes or 0)
            more_files = more_files + (freed_bytes is None)
            peak_bytes = max(peak_bytes, more_bytes)
            peak_files = max(peak_files, more_files)
        missing = [path for path in directories if not inodes[path]]
        tree = machine.namespace.tree_of(root)
        size = sum(entry.size for _, entry in files)
        whole_quota = results.quota_limits(machine, self._directory, self._command.exists, is_published=False)
        results.check_size(self._directory, whole_quota + results.disk_limits(self._volume), size)
        check_space(Space(machine.file_actions.admission.quota(tree), peak_bytes, peak_files), self._source.origin)
        machine.namespace.directories.check(tree, new_directories + len(missing))
        return missing

    def _subdirectory(self, parent: int, name: bytes, shown: str) -> int:
        """Returns a directory's inode, or 0 if it does not exist. Symbolic links are never followed."""
        inode, kind = (parent and self._machine.namespace.lookup(parent, name)) or (0, DIRECTORY)
        if kind != DIRECTORY:
            raise Failed(
                f"{clipped(shown)} is not a directory; remove it, or change to=", final=self._command.exists == FAIL
            )
        return inode

    def _replaced_bytes(self, parent: int, name: bytes, shown: str) -> int | None:
        """Returns the size of the file whose space a new file with this name frees, if there is one."""
        exists = self._command.exists
        if exists == NUMBER or not parent or (found := self._machine.namespace.lookup(parent, name)) is None:
            return None
        inode, kind = found
        if (exists != OVERWRITE and not is_resent(self._archive.facts)) or kind == DIRECTORY:
            raise Failed(
                f"{clipped(shown)} exists; remove it, or set exists=overwrite or exists=number", final=exists == FAIL
            )
        try:
            self._machine.namespace.gate.check(inode)
        except Refuse as refusal:
            raise Failed(f"{clipped(shown)} cannot be replaced: {refusal}") from None
        [(size, names)] = self._machine.catalog.rows("SELECT size, nlink FROM inodes WHERE id = ?", inode)
        return int(size) if kind == FILE and names == 1 else None

    async def _check_content(self, path: bytes, entry: ZipEntry) -> tuple[EventEntry, ZipEntry]:
        """Returns a file's command with its digest and verdict. A refused file goes to the quarantine, and raises."""
        digest = blake3()
        async with aclosing(self._reader.read(entry)) as pieces:
            async for piece in pieces:
                digest.update(piece)
        command = replace(self._command, target=self._target(path), digest=digest.hexdigest())
        if self._machine.inspection.scope.is_on:
            action = replace(command, content=Manifest(entry.size)).as_action()
            command = replace(command, verdict=await self._judge(action, partial(self._reader.read, entry)))
        if command.verdict.rule:
            await self._publish(command, entry)
        return command, entry

    async def _publish(self, command: EventEntry, entry: ZipEntry) -> None:
        async def commit(content: Manifest, digest: str, placement: int) -> None:
            stored = replace(command, content=content, digest=digest, placement=placement)
            try:
                await self._propose(stored)
            except Rejected as refusal:
                if refusal.code != Code.UNINSPECTED:  # the rules or the numbered name have changed since the check
                    raise
                await self._propose(replace(stored, verdict=await self._judge(stored.as_action(), None)))

        async with aclosing(self._reader.read(entry)) as pieces:
            await self._contents.store(pieces, commit)

    async def _propose(self, command: EventEntry) -> None:
        while (value := await self._epoch.value(command)).get("again"):  # once for each directory that is missing
            pass
        if "refused" in value:
            raise Failed(value["refused"], final=True)
