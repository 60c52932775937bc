"""Admin API operations for retention: policies, legal holds, keepers, former versions and the trash."""

from __future__ import annotations

import json
from dataclasses import replace
from functools import partial
from typing import Any

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.core.retention import commands as c
from raftmft.core.retention.enforcement.policies import OFF, TreePolicy
from raftmft.core.retention.enforcement.removed_trees import IS_REMOVED, former_path
from raftmft.core.retention.expiry import no_version
from raftmft.core.retention.trash import ORDERS
from raftmft.core.state import Refuse
from raftmft.features.retention.file_restore.execution import COMMAND_LIMIT_S
from raftmft.features.retention.impact import hold_release, review_of_release
from raftmft.features.retention.model import RetentionPolicy, at_level
from raftmft.features.retention.reuse import checked_restore, unavailable
from raftmft.node.api.fields import Field, fields_of, from_body, limit_field, sort_fields
from raftmft.node.api.operations import ADMIN, OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.paging import PagedList
from raftmft.node.chunks.presence import ContentLost, Presence
from raftmft.node.config.impact import SHAPE, Amount, Impact
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.consequences.gate import ChangeGate
from raftmft.node.runtime.epoch import MAX_TOGETHER, Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected, value_of
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.wording import reworded

MAX_LISTED = 1000
DONE = {"done": bool}
POLICY = {
    "path": str,
    **{term: type(off) for term, off in OFF.items()},
    **dict.fromkeys(("holds", "kept_files", "kept_bytes", "overdue", "default_trash_s"), int),
    "removed": bool,
}
UNLISTED = dict.fromkeys(("trees", "kept_files", "kept_bytes"), int)
TREE_OF_TRASH = {"trash_s": int, "versions": int, "removed": bool, "namesakes": [str]}
HOLD = dict.fromkeys(("name", "path", "reason", "by", "since"), str)
REQUEST = {"id": int, "what": str, "by": str, "since": str}
KEPT = {
    "version": int,
    "path": str,
    "state": str,
    "cause": str,
    "until": (str, None),
    "kept_because": str,
    "index": int,
    "since": str,
    "size": int,
    "digest": str,
    "replaced": bool,
    "removed_by": (str, None),
    "reason": str,
}
TREE = Field("path", "text", "/:FOLDER for a shared folder, or /USER for a home", required=True)
_PATH = Field("path", "text", "/:FOLDER/path or /USER/path, escaped as in the audit log", required=True)
_TO = Field("to", "text", "restore to this path instead of the original one")
_ONE_OF_SEVERAL = (_PATH, Field("version", "whole", "the version", required=True, low=1), _TO)
RESTORED = {"path": str, "version": int}
MAX_RESTORE_BYTES = 16 << 20
"""The size of a request with MAX_TOGETHER files, whose paths are as long as possible and escaped throughout."""
POLICY_TERMS = fields_of(RetentionPolicy)
_PAGE = (
    _PATH,
    Field("after", "whole", "only entries after this version"),
    limit_field("entries", MAX_LISTED, high=MAX_LISTED),
    Field("contains", "text", "only entries with this text in their path"),
    *sort_fields(ORDERS),
)
_HAS_TERMS = " OR ".join(f"{term} != {value!r}" for term, value in OFF.items())
_IS_LISTED = f"holds OR {_HAS_TERMS} OR {IS_REMOVED}"
_POLICIES = PagedList(
    "policies",
    f"(SELECT * FROM policies WHERE {_IS_LISTED})",
    {"kept_bytes": "kept_bytes"},
    key="path",
)


class RetentionApi:
    """The retention operations. A response with "done": false means that a second keeper must repeat the request."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, presence: Presence) -> None:
        self._machine = state.machine
        self._presence = presence
        self._path = state.machine.path
        self._retention = state.machine.retention
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        top = f"{V1}/retention"
        holds = f"{V1}/holds"
        return [
            ApiOperation(
                "GET",
                top,
                "List the retention policies and removed trees; `unlisted` sums up the other trees",
                self._policies,
                {"policies": [POLICY], "unlisted": UNLISTED},
                query=_POLICIES.fields,
            ),
            ApiOperation(
                "PATCH",
                top,
                "Create a retention policy or change the given fields; `done` is false if a second "
                "keeper must repeat the request",
                self._set,
                DONE,
                body=(TREE, *POLICY_TERMS),
            ),
            ApiOperation(
                "DELETE",
                top,
                "Remove a retention policy; the default trash then applies",
                self._remove,
                DONE,
                query=(TREE,),
            ),
            ApiOperation(
                "GET",
                f"{top}/keepers",
                "List the keepers, who approve changes under the two-person rule",
                self._keepers,
                {"keepers": [{"name": str, "counts": bool}]},
            ),
            ApiOperation(
                "PUT",
                f"{top}/keepers",
                "Replace the list of keepers; `done` is false if a second keeper must repeat the request",
                self._set_keepers,
                DONE,
                body=(
                    Field("keepers", "texts", "names of administrators, and admin tokens as token:NAME", required=True),
                ),
            ),
            ApiOperation(
                "GET",
                f"{top}/requests",
                "List the requests that are waiting for a second keeper",
                self._requests,
                {"requests": [REQUEST]},
            ),
            ApiOperation(
                "DELETE",
                f"{top}/requests/{{request}}",
                "Cancel a request that is waiting for a second keeper",
                partial(self._do, c.RequestCancel),
                {},
                where=(Field("request", "whole", "the request's id"),),
            ),
            ApiOperation("GET", holds, "List the legal holds", self._holds, {"holds": [HOLD]}),
            ApiOperation(
                "POST",
                holds,
                "Place a legal hold on a path",
                partial(self._do, c.HoldAdd),
                {},
                body=(
                    Field("name", "text", "the new legal hold's name", required=True),
                    _PATH,
                    Field("reason", "text", "the reason for the hold", most=256),
                ),
            ),
            ApiOperation(
                "DELETE",
                f"{holds}/{{name}}",
                "Release a legal hold; `done` is false until two keepers have made this request",
                self._release,
                DONE,
            ),
            ApiOperation(
                "GET",
                f"{V1}/versions",
                "List the retained versions of a file",
                partial(self._kept, "versions"),
                {"versions": [KEPT]},
                query=_PAGE,
            ),
            ApiOperation(
                "DELETE",
                f"{V1}/versions/{{version}}",
                "Give up a version or trash entry whose content is lost",
                self._drop,
                {"path": str},
                where=(Field("version", "whole", "the version"),),
            ),
            ApiOperation(
                "GET",
                f"{V1}/impact/file-drop",
                "Preview the effects of `raftmft file drop`, without changing anything",
                self._preview_drop,
                SHAPE,
                ADMIN,
                query=(Field("version", "whole", "the version", required=True),),
            ),
            ApiOperation(
                "GET",
                f"{V1}/trash",
                "List the files in the trash at and below a path; `namesakes` are removed trees of that name",
                self._trash,
                {"trash": [KEPT], "tree": TREE_OF_TRASH},
                query=_PAGE,
            ),
            ApiOperation(
                "POST",
                f"{V1}/file/restore",
                "Restore a former version, or a file from the trash",
                self._restore,
                RESTORED,
                OPERATOR,
                body=(
                    _PATH,
                    Field("version", "whole", "the version; default: the one deleted or replaced last"),
                    _TO,
                    Field("overwrite", "flag", "replace a file that exists at the destination"),
                ),
            ),
            ApiOperation(
                "POST",
                f"{V1}/trash/restore",
                "Restore several files; after an error, some may have been restored",
                self._restore_several,
                {"restored": [RESTORED], "refused": [{"path": str, "code": str, "error": str}]},
                OPERATOR,
                body=(Field("files", "objects", f"at most {MAX_TOGETHER} of {{path, version, to}}", required=True),),
                most_bytes=MAX_RESTORE_BYTES,
            ),
        ]

    async def _do(self, command: Any, call: Call) -> Any:
        return await self._epoch.value(command(**call.path, **call.query, **call.body, actor=call.actor))

    async def _restore(self, call: Call) -> Any:
        await self._epoch.barrier()
        command = self._restore_command(call.body, call.actor)
        return await self._epoch.value(await checked_restore(self._machine, self._presence, command))

    def _restore_command(self, fields: dict[str, Any], actor: str) -> c.FileRestore:
        try:
            to = self._retention.trash_store.destination(fields["path"], fields.get("to", ""))
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
        return replace(c.FileRestore(**fields, actor=actor), to=to)

    async def _restore_several(self, call: Call) -> Any:
        """A conflict concerns only its file, so that one lost file does not keep the others in the trash."""
        if len(call.body["files"]) > MAX_TOGETHER:
            raise BadRequest(f"give at most {MAX_TOGETHER} files")
        await self._epoch.barrier()
        commands = [
            self._restore_command(from_body(_ONE_OF_SEVERAL, file), call.actor)
            async for file in Walk().over(call.body["files"], QUERY_COST // 4)
        ]
        errors = await unavailable(self._machine, self._presence, commands)
        available = [command for position, command in enumerate(commands) if position not in errors]
        ends = iter(await self._epoch.execute_all(available, timeout_s=COMMAND_LIMIT_S))
        restored = []
        refused = []
        for position, command in enumerate(commands):
            try:
                if not isinstance(end := errors.get(position) or next(ends), Outcome):
                    raise end
                restored.append(value_of(end))
            except Rejected as refusal:
                if refusal.code not in (Code.EXISTS, Code.CONFLICT):
                    raise
                refused.append({"path": command.path, "code": refusal.code, "error": reworded(str(refusal))})
        return {"restored": restored, "refused": refused}

    async def _drop(self, call: Call) -> Any:
        version = call.path["version"]
        return await self._epoch.value(c.KeptDrop(version, await self._lost_content(version), call.actor))

    async def _preview_drop(self, call: Call) -> Any:
        impact = Impact(warnings=["If a backup has its content, a later prune deletes that too."])
        impact.lose("versions", Amount(1, (await self._lost_content(call.query["version"])).size), "Gives up")
        return impact.document()

    async def _lost_content(self, version: int) -> Manifest:
        """Raises Rejected unless the version is kept, and no member has its content."""
        await self._epoch.barrier()
        if (content := self._retention.trash_store.content_of(version)) is None:
            raise Rejected(Code.NOT_FOUND, no_version(version))
        try:
            await self._presence.require(content, f"version {version}")
        except ContentLost:
            return content
        raise Rejected(
            Code.CONFLICT,
            f"version {version} is not lost, so only its retention policy removes it; see raftmft file list --damaged",
        )

    async def _set(self, call: Call) -> Any:
        if not call.body.keys() & OFF.keys():
            raise BadRequest("nothing to set; give at least one period or number")
        terms = at_level(call.body, self._machine.settings.level)
        return await self._change(call, c.RetentionSet(**terms, actor=call.actor))

    async def _remove(self, call: Call) -> Any:
        return await self._change(call, c.RetentionSet(**call.query, **OFF, actor=call.actor))

    async def _change(self, call: Call, command: c.RetentionSet) -> Any:
        return await ChangeGate(self._machine, self._epoch, call.confirmation).value(command)

    async def _release(self, call: Call) -> Any:
        await self._epoch.barrier(timed=True)
        name = call.path["name"]
        time_ms = self._machine.now_ms
        audit_period_s = self._machine.audit_expiry.period_s
        try:
            impact = await read_view(self._path, lambda view: hold_release(view, name, time_ms, audit_period_s))
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
        call.confirmation.require(review_of_release(name, impact))
        return await self._do(c.HoldRelease, call)

    async def _set_keepers(self, call: Call) -> Any:
        return await self._epoch.value(c.KeepersSet(tuple(call.body["keepers"]), call.actor))

    async def _policies(self, call: Call) -> Any:
        await self._epoch.barrier()
        paths = await _POLICIES.names(self._path, call.query)
        return await read_view(
            self._path, lambda view: {"policies": _policies(paths, view), "unlisted": _unlisted(view)}
        )

    async def _keepers(self, _: Call) -> Any:
        await self._epoch.barrier()
        return {"keepers": [{"name": name, "counts": counts} for name, counts in self._retention.keepers.all().items()]}

    async def _requests(self, _: Call) -> Any:
        await self._epoch.barrier()
        return {"requests": _dated(REQUEST, self._retention.keepers.requests())}

    async def _holds(self, _: Call) -> Any:
        await self._epoch.barrier()
        return {"holds": await read_view(self._path, lambda view: _dated(HOLD, view.retention.holds()))}

    async def _trash(self, call: Call) -> Any:
        listing = await self._kept("trash", call)
        try:
            return listing | {"tree": await read_view(self._path, partial(_tree_of_trash, call.query["path"]))}
        except Refuse as refusal:  # its last entry has just been purged
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None

    async def _kept(self, what: str, call: Call) -> Any:
        await self._epoch.barrier()
        query: dict[str, Any] = {"after": 0, "limit": MAX_LISTED, **call.query}
        found = await read_view(
            self._path, lambda view: view.retention.trash_store.kept(query.pop("path"), trash=what == "trash", **query)
        )
        if isinstance(found, Rejection):
            raise Rejected(found.code, found.text)
        return {
            what: [
                {
                    **{key: row[key] for key in KEPT if key in row},
                    "index": row["at"],
                    "state": "version" if row["file"] else "trash",
                    "since": iso(row["time_ms"]),
                    "until": iso_or_none(row["purge_ms"]),
                }
                for row in found
            ]
        }


def _tree_of_trash(path: str, view: ConfigView) -> dict[str, Any]:
    location = view.retention.trash_store.locate(path)
    policy = view.policies.get(location.tree) or TreePolicy(location.tree, location.root, 0)
    namesakes = view.fs.namespace.removed_trees.named(former_path(location.root))
    return {
        "trash_s": policy.trash_period_s,
        "versions": policy.versions,
        "removed": policy.is_removed,
        "namesakes": [one.path for one in namesakes if one.tree != location.tree],
    }


def _policies(paths: list[str], view: ConfigView) -> list[dict[str, Any]]:
    rows = view.policies.rows(
        "SELECT * FROM policies WHERE path IN (SELECT value FROM json_each(?))", json.dumps(paths)
    )
    policies = {one.path: one for one in (TreePolicy(*row) for row in rows)}
    overdue = view.retention.overdue()
    return [
        {
            "path": one.path,
            **one.terms,
            "holds": one.holds,
            "kept_files": one.kept_files,
            "kept_bytes": one.kept_bytes,
            "overdue": overdue.get(one.tree, 0),
            "default_trash_s": one.default_trash_s,
            "removed": one.is_removed,
        }
        for one in filter(None, map(policies.get, paths))
    ]


def _unlisted(view: ConfigView) -> dict[str, int]:
    (totals,) = view.policies.rows(
        f"SELECT count(*), total(kept_files), total(kept_bytes) FROM policies WHERE NOT ({_IS_LISTED})"
    )
    return dict(zip(UNLISTED, map(int, totals), strict=True))


def _dated(shape: dict[str, Any], rows: list[Any]) -> list[dict[str, Any]]:
    return [dict(zip(shape, (*row[:-1], iso(row[-1])), strict=True)) for row in rows]
