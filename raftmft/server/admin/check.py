"""The admin API operation that finds files, and other references to content, with missing copies."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any

from raftmft.core.fs.content_registry import PARTIAL
from raftmft.core.members.registry import MemberRow
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.chunks.health import LOST
from raftmft.node.chunks.survey import ContentSurvey, SurveyFinding, SurveyPosition
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest

LACKING = {
    "user": str,
    "path": str,
    "version": int,
    "partial": bool,
    "size": int,
    "health": str,
    "lacking": int,
    "missing_on": [str],
    "kind": str,
    "id": int,
    "what": str,
    "remedy": str,
}
PAGE = {
    "files": int,
    "of": int,
    "chunks": int,
    "silent": [str],
    "lacking": [LACKING],
    "next": (str, None),
    "differing": [str],
}
_POSITION = re.compile(r"([0-9]{1,18})\.([0-9]{1,18})\.([0-9]{1,18})")


class CheckApi:
    """`members()` returns all members, and `files()` returns the number of published files.

    `differing()` returns the members whose state is known to differ from this member's.
    """

    def __init__(
        self,
        epoch: Epoch,
        survey: ContentSurvey,
        members: Callable[[], Sequence[MemberRow]],
        files: Callable[[], int],
        differing: Callable[[], set[str]] = set,
    ) -> None:
        self._differing = differing
        self._epoch = epoch
        self._survey = survey
        self._members = members
        self._files = files

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/check",
                "Check stored content for missing copies; repeat the request until `next` is null",
                self._check,
                PAGE,
                query=(
                    Field("from", "text", "the value of `next` in the previous response; omit it to start a check"),
                    Field("known", "flag", "check only files for which members already know that copies are missing"),
                ),
            )
        ]

    async def _check(self, call: Call) -> Any:
        if (text := call.query.get("from")) is None:
            await self._epoch.barrier()
            position = self._survey.begin()
        elif (match := _POSITION.fullmatch(text)) is not None:
            position = SurveyPosition(*map(int, match.groups()))
        else:
            raise BadRequest("from must be the value of `next` in the previous response")
        page = await self._survey.look(position, owed=call.query.get("known", False))
        names = {member.id: member.name for member in self._members()}

        def named(ids: set[str]) -> list[str]:
            return sorted(names.get(member, member) for member in ids)

        def shown(found: SurveyFinding) -> dict[str, Any]:
            reference, label, health = found
            return {
                "user": label.user,
                "path": label.path,
                "version": label.version,
                "partial": reference.kind is PARTIAL,
                "size": reference.manifest.size,
                "health": health.verdict,
                "lacking": health.lacking,
                "missing_on": named(health.missing_on),
                "kind": reference.kind.name,
                "id": reference.key,
                "what": label.what,
                "remedy": reference.kind.remedy.format(key=reference.key) if health.verdict == LOST else "",
            }

        return {
            "files": page.files,
            "of": self._files(),
            "chunks": page.chunks,
            "silent": named(page.silent),
            "lacking": [shown(found) for found in page.found],
            "differing": named(self._differing()),
            "next": None if page.next is None else ".".join(map(str, page.next)),
        }
