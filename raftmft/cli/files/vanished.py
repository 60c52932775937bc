"""Finds the imported entries that the source no longer has, and removes them (core/imports/removal.py).

An entry whose kind has changed counts too, and is removed before the copying begins. The records arrive in descending
order, so each directory follows its entries. Only what was found, and shown, is removed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

from raftmft.cli.files.importer import KINDS, STAYS, Importer, Notes
from raftmft.core.imports.stamps import CLUSTER, Stamp
from raftmft.core.names import bytes_of, text_of
from raftmft.text.display import counted

AT_ONCE = 200
GONE = "it is no longer in the source"
UNKNOWN_SOURCE = "an older version did not record its source; if that was this directory, use --sync --any-source"
_WORDS = {0: "directory", 1: "file", 2: "link", None: "special file"}


class Vanished:
    """`counts` has the number of each kind of entry that can be removed, and their `bytes`."""

    def __init__(self, importer: Importer) -> None:
        self._importer = importer
        self._source = importer.source
        self._options = importer.options
        self._found = Notes()
        self._has_survivor = False
        self._foreign = 0
        self._example = b""
        self.counts: Counter[str] = Counter()
        self.replaced: set[bytes] = set()
        """The paths that can be removed, and at which the source has another kind of entry."""

    def find(self, show: Callable[[str], None]) -> None:
        """Compares all records with the source, and changes nothing. Raises RaftmftError if the cluster fails."""
        candidates = self._candidates(show)
        leaving: Counter[bytes] = Counter()
        while batch := list(islice(candidates, AT_ONCE)):
            for entry, answer in zip(batch, self._send(batch, is_dry=True), strict=True):
                path = entry.pop("local")
                result = answer["result"]
                reason = answer["reason"]
                if answer["entries"] > leaving.pop(path, 0):
                    result = "kept"
                    reason = "it contains entries that stay"
                elif result == "removed" and not (Stamp.parse(entry["stamp"]).source or self._options.any_source):
                    result = "left_out"
                    reason = UNKNOWN_SOURCE
                if result == "removed":
                    leaving[path.rpartition(b"/")[0]] += 1
                    self.counts.update({_WORDS[entry["kind"]]: 1, "bytes": entry["size"]})
                    if entry["detail"] != GONE:
                        self.replaced.add(path)
                if result != "absent":
                    self._found.add(path, reason, result=result, **entry)

    def is_source_empty(self) -> bool:
        """Returns whether entries would be removed although the source has no file and nothing that was imported."""
        return bool(self.counts) and not self._has_survivor and not self._source.has_files()

    def warnings(self) -> list[str]:
        """Returns what the user should know about the entries of other sources."""
        return [
            f"the destination has {counted(self._foreign, 'entry', 'entries')} from another directory or host, or "
            f"from a file system that is not mounted now, such as {text_of(self._example)}; --sync keeps these "
            "unless you add --any-source"
        ] * bool(self._foreign)

    def report(self, run: Importer) -> None:
        """Adds what was found to the results of a run, and removes nothing."""
        for entry in self._found.read():
            self._report(run, entry, "pending")

    def remove(self, show: Callable[[str], None]) -> None:
        """Removes what was found, unless it has returned to the source. Raises like `find`."""
        run = self._importer
        entries = self._found.read()
        while batch := list(islice(entries, AT_ONCE)):
            batch = [one for one in batch if self._difference(bytes_of(one["path"]), one["kind"])]
            run.ids.read_mounts()  # a file system may have been unmounted since the start
            batch = [one for one in batch if self._is_own(bytes_of(one["path"]), one)]
            sent = [one for one in batch if one["result"] == "removed"]
            for entry, answer in zip(sent, self._send(sent, is_dry=False), strict=True):
                if answer["result"] != "absent":  # as after a repeated request
                    entry.update(answer)
            for entry in batch:
                self._report(run, entry, "applied")
            show(f"{run.counts['removed']} removed")

    def close(self) -> None:
        """Discards what was found."""
        self._found.close()

    def _candidates(self, show: Callable[[str], None]) -> Iterator[dict[str, Any]]:
        for number, record in enumerate(self._importer.records()):
            if not number % 1000:
                show(f"{number} imported entries checked")
            path = self._importer.local(record["key"])
            if not self._source.selects(path, is_directory=record["kind"] == 0):
                continue
            if not (detail := self._difference(path, record["kind"])):
                self._has_survivor |= path.rpartition(b"/")[2] != b"lost+found"
            elif self._is_own(path, record):
                yield {**record, "local": path, "detail": detail}

    def _difference(self, path: bytes, kind: int | None) -> str:
        """Returns why an entry of this kind does not belong at a path, or "" if it does or that is unknown."""
        if not (file_type := self._source.type_at(path)):
            return "" if file_type is None else GONE
        now = KINDS.get(file_type)
        return "" if kind in (now, None) else f"the {_WORDS[kind]} is now a {_WORDS[now]} in the source"

    def _is_own(self, path: bytes, record: dict[str, Any]) -> bool:
        """Returns whether a record may be from this source. It counts the existing entries of the others."""
        source = Stamp.parse(record["stamp"]).source
        if self._options.any_source or source in ("", self._importer.ids.of(path)):
            return True
        if source != CLUSTER and record["kind"] is not None:
            self._foreign += 1
            self._example = path
        return False

    def _send(self, entries: list[dict[str, Any]], *, is_dry: bool) -> Any:
        return self._importer.post(
            "remove", dry_run=is_dry, paths=[one["key"] for one in entries], stamps=[one["stamp"] for one in entries]
        )["results"]

    def _report(self, run: Importer, entry: dict[str, Any], state: str) -> None:
        path = bytes_of(entry["path"])
        result = entry["result"]
        run.differences.add(
            path,
            entry["reason"],
            change="removed",
            detail=entry["detail"],
            state=state if result == "removed" else "kept",
        )
        if not self._options.syncs:
            run.counts["removable"] += result == "removed"
            if entry["detail"] == GONE:
                run.noted.add(path, STAYS)
        elif result == "removed":
            run.counts["removed"] += 1
        elif result == "left_out":
            run.left_out.add(path, f"it is not removed: {entry['reason']}")
