"""Admin API operations for backup targets, their snapshots and their jobs.

A run, a prune and a verification are jobs: the request queues one and returns, and the caller follows it by its id. A
job continues if its caller or any node goes away.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from raftmft.cluster.keyexport import LEAST_PASSPHRASE_CHARS, MAX_PASSPHRASE_BYTES, checked_passphrase
from raftmft.core.ancestors import ancestors_of
from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.backup.commands import (
    BackupBegin,
    BackupCancel,
    BackupPassphraseChange,
    BackupTargetRemove,
    BackupTargetSet,
)
from raftmft.core.backup.jobs import PRUNE, RUN, RUNNING, VERIFY, BackupJob
from raftmft.core.backup.registry import MAX_TARGETS
from raftmft.core.backup.targets import (
    DEFAULT_VERIFY_EVERY_S,
    GENERATIONS,
    MAX_VERIFY_EVERY_S,
    NAME,
    NAME_RULE,
    BackupTarget,
    TargetSettings,
)
from raftmft.core.identity.credentials.saslprep import password_of
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.errors import ConfigError, RaftmftError
from raftmft.features.backup.agent import Agent
from raftmft.features.backup.service import CLAIM, BackupService
from raftmft.features.backup.temporary_storage import storage_warning
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.consequences.confirmation import Consequence, ConsequenceKind, Review
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime import schedules
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.repository.keys import identity_of
from raftmft.repository.storage.locations import StorageLocation
from raftmft.text.schedules import FORMS

TARGETS = f"{V1}/backup-targets"
OWNERSHIP = "raftmft.features.backup.tasks.ownership"
SNAPSHOTS = "raftmft.features.backup.tasks.snapshots"
TARGET_LIMIT_S = 180.0
"""How long a request may wait for a target."""
MIN_BANDWIDTH = 64 << 10
MAX_KEPT = 100_000
DEFAULT_SNAPSHOTS = 1000
MAX_SNAPSHOTS = 10_000
MAX_WAIT_MS = 10_000
MAX_SETTINGS_BYTES = 128 << 10

JOB = {
    "id": int,
    "target": str,
    "kind": str,
    "state": str,
    "actor": str,
    "member": str,
    "attempt": int,
    "began": str,
    "ended": (str, None),
    "error": str,
    "result": None,
    "progress": ({"phase": str, "done": int, "total": int, "unit": str}, None),
}
TARGET = {
    "name": str,
    "location": str,
    "options": None,
    "schedule": str,
    "next_run": (str, None),
    "keep": {name: int for name in GENERATIONS},
    "append_only": bool,
    "bandwidth": int,
    "added": str,
    "verify_every_s": int,
    "last_good": ({"snapshot": str, "time": str, "age_s": int}, None),
    "error": str,
    "job": (JOB, None),
    "storage_warning": str,
}
SNAPSHOT = {
    "id": str,
    "time": str,
    "state": str,
    "cluster": str,
    "cluster_id": str,
    "index": int,
    "users": int,
    "files": int,
    "file_bytes": int,
    "audit_records": int,
    "audit_head": str,
    "missing_chunks": int,
    "lost_chunks": int,
    "diverged": str,
}

_LOCATION = Field(
    "location",
    "text",
    "a directory, s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX or sftp://USER@HOST/PATH",
    most=1024,
)
_SETTINGS = (
    Field(
        "options",
        "object",
        "the options of the location: endpoint, region, addressing, sse, sse_kms_key_id, ca and "
        "credential_process for S3; tenant, client_id and ca for Azure; host_key and ssh_rsa for SFTP",
    ),
    Field(
        "credentials",
        "object",
        "access_key, secret_key and session_token for S3; secret for Azure; key, key_passphrase and password for SFTP",
    ),
    Field("schedule", "text", f"when to run: {FORMS}; empty for never", most=schedules.MAX_SCHEDULE_CHARS),
    *(
        Field(
            f"keep_{name}",
            "whole",
            f"how many {'of the latest' if name == 'last' else name} snapshots to keep; if "
            "all counts are 0, every snapshot is kept",
            high=MAX_KEPT,
        )
        for name in GENERATIONS
    ),
    Field("append_only", "flag", "never delete anything at the location; it cannot be turned off"),
    Field("bandwidth", "whole", "the limit for the whole cluster in bytes per second; 0 for none"),
    Field(
        "verify_every_s",
        "whole",
        "the period in which runs read all stored content once; 0 for never; default: 30 days",
        high=MAX_VERIFY_EVERY_S,
    ),
    Field("take_over", "flag", "claim a repository that belongs to another cluster"),
)


class BackupTargetsApi:
    """The operations behind `raftmft backup target`, `run`, `list`, `prune`, `verify`, `jobs` and `cancel`."""

    def __init__(self, machine: Machine, epoch: Epoch, service: BackupService, host: str) -> None:
        self._host = host
        self._machine = machine
        self._epoch = epoch
        self._service = service
        self._access = service.access

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        one = f"{TARGETS}/{{name}}"
        new = (
            Field("name", "text", "the target's name", required=True, most=64),
            replace(_LOCATION, required=True),
            Field(
                "passphrase",
                "text",
                "encrypts a new repository, or opens an existing one; it is not stored",
                required=True,
                most=MAX_PASSPHRASE_BYTES,
            ),
            *_SETTINGS,
        )
        return [
            ApiOperation("GET", TARGETS, "List the backup targets", self._list, {"targets": [TARGET]}),
            ApiOperation(
                "POST",
                TARGETS,
                "Add a backup target, and create its repository if there is none",
                self._add,
                {**TARGET, "is_new": bool},
                body=new,
            ),
            ApiOperation(
                "PATCH",
                one,
                "Change a backup target. A location replaces the options and credentials too",
                self._set,
                TARGET,
                body=(_LOCATION, *_SETTINGS),
            ),
            ApiOperation(
                "DELETE",
                one,
                "Remove a backup target, without deleting anything at its location",
                self._remove,
                {"name": str, "location": str},
            ),
            ApiOperation(
                "POST",
                f"{one}/passphrase",
                "Change the passphrase of a backup target; after a failure, repeat the request",
                self._change_passphrase,
                {"name": str, "location": str, "warnings": [str]},
                body=(
                    Field("passphrase", "text", "the current passphrase", required=True, most=MAX_PASSPHRASE_BYTES),
                    Field(
                        "new_passphrase", "text", "one line; it is not stored", required=True, most=MAX_PASSPHRASE_BYTES
                    ),
                ),
            ),
            ApiOperation(
                "GET",
                f"{one}/snapshots",
                "List the newest snapshots on a backup target, oldest first",
                self._snapshots,
                {"snapshots": [SNAPSHOT], "total": int, "problems": [str]},
                query=(limit_field("snapshots", DEFAULT_SNAPSHOTS, MAX_SNAPSHOTS),),
            ),
            ApiOperation("POST", f"{one}/run", "Start a backup", partial(self._begin, RUN), JOB, OPERATOR),
            ApiOperation(
                "POST",
                f"{one}/prune",
                "Start deleting the snapshots that are not kept, and their data",
                partial(self._begin, PRUNE),
                JOB,
                body=(
                    Field("dry_run", "flag", "only report what would be deleted"),
                    Field("forget", "texts", "the ids of further snapshots to delete", most=64),
                    Field(
                        "forget_diverged",
                        "flag",
                        "also delete the snapshots that are newer than a restored "
                        "state, or were made by another cluster",
                    ),
                ),
            ),
            ApiOperation(
                "POST",
                f"{one}/verify",
                "Start verifying a backup target",
                partial(self._begin, VERIFY),
                JOB,
                OPERATOR,
                body=(Field("read_percent", "whole", "the share of content to read; default: 0", high=100),),
            ),
            ApiOperation(
                "POST", f"{one}/cancel", "Cancel the unfinished jobs of a backup target", self._cancel, {"jobs": [int]}
            ),
            ApiOperation(
                "GET",
                f"{one}/jobs",
                "List the unfinished and recent jobs of a backup target",
                self._jobs,
                {"jobs": [JOB]},
            ),
            ApiOperation(
                "GET",
                f"{V1}/backup-jobs/{{id}}",
                "Show a backup job",
                self._job,
                JOB,
                where=(Field("id", "whole", "the job's id", required=True),),
                query=(Field("wait_ms", "whole", "how long to wait for the job to end; default: 0", high=MAX_WAIT_MS),),
            ),
        ]

    # --- targets ---------------------------------------------------------------------------------
    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier()
        return {"targets": [await self._shown(target) for target in self._machine.backups.targets()]}

    async def _add(self, call: Call) -> Any:
        body = call.body
        name = call.body["name"]
        location = self._location(body)
        settings = _changed(TargetSettings(location.url, location.options, verify_every_s=DEFAULT_VERIFY_EVERY_S), body)
        if len(body["passphrase"]) < LEAST_PASSPHRASE_CHARS:
            raise BadRequest(f"the passphrase must have at least {LEAST_PASSPHRASE_CHARS} characters")
        await self._epoch.barrier()
        self._check_new(name)  # before anything is written to the location
        async with self._opened(location, b"") as agent:
            keys, is_new = await agent.call(
                f"{OWNERSHIP}:initialize",
                {"passphrase": body["passphrase"], "take_over": body.get("take_over", False), **self._identity()},
                background=False,
            )
        self._check_unused(name, keys)
        if not is_new:
            call.confirmation.require(_review_of_keep(name, {}, settings.keep))
        await self._epoch.value(
            BackupTargetSet(name, 0, settings.encode(), await self._access.seal(name, location, keys), True, call.actor)
        )
        return {**await self._shown(self._access.require(name)), "is_new": is_new}

    def _check_new(self, name: str) -> None:
        backups = self._machine.backups
        if not NAME.fullmatch(name):
            raise BadRequest(NAME_RULE)
        if backups.target(name) is not None:
            raise Rejected(Code.EXISTS, f"the backup target {name} exists; change it with raftmft backup target set")
        if len(backups.targets()) >= MAX_TARGETS:
            raise BadRequest(f"a cluster can have at most {MAX_TARGETS} backup targets; remove one first")

    def _check_unused(self, name: str, keys: bytes) -> None:
        """Two targets would run their jobs on one repository at the same time, possibly with different generations."""
        for target in self._machine.backups.targets():
            try:
                is_same = identity_of(self._access.unseal(target)[1]) == identity_of(keys)
            except RaftmftError:
                continue
            if is_same and target.name != name:
                raise Rejected(
                    Code.EXISTS,
                    f"the backup target {target.name} already uses this repository, or the one "
                    "that it was copied from; use that target, or an empty location",
                )

    async def _set(self, call: Call) -> Any:
        await self._epoch.barrier()
        body = call.body
        target = self._access.require(call.path["name"])
        settings = _changed(target.settings, body)
        review = _review_of_keep(target.name, target.settings.keep, settings.keep)
        surely_kept = settings.keep.get("last") or 1  # every generation keeps the newest snapshot
        if review.consequences and (call.answer or await self._may_have_more(target, surely_kept)):
            call.confirmation.require(review)
        sealed = target.sealed
        take_over = body.get("take_over", False)
        if "location" in body:
            location = self._location(body)
            keys = self._access.unseal(target)[1]
            async with self._opened(location, keys) as agent:
                await agent.call(f"{OWNERSHIP}:check", background=False)
            settings = replace(settings, location=location.url, options=location.options)
            sealed = await self._access.seal(target.name, location, keys)
        elif "options" in body or "credentials" in body:
            raise BadRequest("options and credentials belong to a location; give the location too")
        if take_over:
            async with self._opened(*self._access.unseal(replace(target, settings=settings, sealed=sealed))) as agent:
                await agent.call(
                    CLAIM,
                    {"name": target.name, "predecessor": "", "take_over": True, **self._identity()},
                    background=False,
                )
        await self._epoch.value(
            BackupTargetSet(target.name, target.version, settings.encode(), sealed, take_over, call.actor)
        )
        return await self._shown(self._access.require(target.name))

    async def _change_passphrase(self, call: Call) -> Any:
        old = call.body["passphrase"]
        new = call.body["new_passphrase"]
        _check_new_passphrase(old, new)
        await self._epoch.barrier()
        target = self._access.require(call.path["name"])
        location, keys = self._access.unseal(target)

        async def begin() -> None:
            await self._epoch.value(BackupPassphraseChange(target.name, target.version, actor=call.actor))

        async with self._opened(location, keys) as agent:
            keys, keeps_versions = await agent.call(
                f"{OWNERSHIP}:change_passphrase",
                {"old": old, "new": new, "name": target.name, "predecessor": target.owner, **self._identity()},
                {"begin": begin},
                background=False,
            )
        sealed = await self._access.seal(target.name, location, keys)
        try:
            await self._epoch.value(BackupPassphraseChange(target.name, target.version, sealed, call.actor))
        except Rejected as error:
            raise Rejected(
                Code.CONFLICT, f"{location} has the new passphrase, but the cluster has not recorded that: {error}"
            ) from None
        warnings = (
            [
                f"{location} keeps versions, so the old passphrase still opens an earlier version of config and "
                "config.copy; delete those versions in the bucket"
            ]
            if keeps_versions
            else []
        )
        return {"name": target.name, "location": location.url, "warnings": warnings}

    async def _remove(self, call: Call) -> Any:
        await self._epoch.barrier()
        target = self._access.require(call.path["name"])
        await self._epoch.value(BackupTargetRemove(target.name, call.actor))
        return {"name": target.name, "location": target.settings.location}

    async def _snapshots(self, call: Call) -> Any:
        await self._epoch.barrier()
        return await self.listing(self._access.require(call.path["name"]), call.query.get("limit", DEFAULT_SNAPSHOTS))

    async def _may_have_more(self, target: BackupTarget, snapshots: int) -> bool:
        """Returns False only if the target answers, and has at most this many snapshots."""
        with suppress(RaftmftError):
            return bool((await self.listing(target, 1))["total"] > snapshots)
        return True

    async def listing(self, target: BackupTarget, newest: int = MAX_SNAPSHOTS) -> Any:
        """Describes the newest snapshots of a target. Raises RaftmftError."""
        async with self._opened(*self._access.unseal(target)) as agent:
            return await agent.call(
                f"{SNAPSHOTS}:listing",
                {
                    "newest": newest,
                    "damaged": target.damaged,
                    "cluster_id": self._machine.settings.cluster_id,
                    "ancestors": ancestors_of(self._machine.settings),
                },
                background=False,
            )

    def _location(self, body: dict[str, Any]) -> StorageLocation:
        options = body.get("options", {})
        credentials = body.get("credentials", {})
        if any(type(value) is not str for value in (*options.values(), *credentials.values())):
            raise BadRequest("the values of options and credentials must be strings")
        if len(json.dumps([options, credentials])) > MAX_SETTINGS_BYTES:
            raise BadRequest(f"the options and credentials are larger than {MAX_SETTINGS_BYTES >> 10} KiB")
        location = StorageLocation(body["location"], options, credentials)
        try:
            location.check()
            self._access.check_outside(location)
        except ConfigError as error:
            raise BadRequest(str(error)) from None
        return location

    def _identity(self) -> dict[str, str]:
        return {"cluster": self._machine.settings.cluster, "cluster_id": self._machine.settings.cluster_id}

    @asynccontextmanager
    async def _opened(self, location: StorageLocation, keys: bytes) -> AsyncIterator[Agent]:
        """Opens a location for one request. Its errors are the caller's to fix, so they are not reported as 503."""
        try:
            with trio.fail_after(TARGET_LIMIT_S):
                async with self._access.open_location(location, keys) as agent:
                    yield agent
        except trio.TooSlowError:
            raise Rejected(
                Code.CONFLICT,
                f"{location} did not respond within {TARGET_LIMIT_S:.0f} s; check the target and the connection to it",
            ) from None
        except RaftmftError as error:
            raise Rejected(Code.CONFLICT, str(error)) from None

    async def _shown(self, target: BackupTarget) -> dict[str, Any]:
        settings = target.settings
        now = now_ms()
        job = next((job for job in self._machine.backups.running() if job.target == target.name), None)
        good = (
            {
                "snapshot": target.good_snapshot,
                "time": iso(target.good_ms),
                "age_s": max(0, now - target.good_ms) // 1000,
            }
            if target.good_snapshot
            else None
        )
        try:
            next_ms = schedules.run_after(settings.schedule, now) if settings.schedule else 0
        except ValueError:
            next_ms = 0
        return {
            "name": target.name,
            "location": settings.location,
            "options": settings.options,
            "schedule": settings.schedule,
            "next_run": iso_or_none(next_ms),
            "keep": {name: settings.keep.get(name, 0) for name in GENERATIONS},
            "append_only": settings.append_only,
            "bandwidth": settings.bandwidth,
            "added": iso(target.added_ms),
            "verify_every_s": settings.verify_every_s,
            "last_good": good,
            "error": target.error,
            "job": await self._shown_job(job) if job else None,
            "storage_warning": storage_warning(target, self._host),
        }

    # --- jobs ------------------------------------------------------------------------------------
    async def _begin(self, kind: str, call: Call) -> Any:
        await self._epoch.barrier()
        target = self._access.require(call.path["name"])
        member = self._service.scheduler.coordinator(target.name)
        value = await self._epoch.value(BackupBegin(target.name, kind, member, json.dumps(call.body), 0, call.actor))
        return await self._shown_job(self._require_job(value["job"]), with_progress=False)

    async def _cancel(self, call: Call) -> Any:
        return await self._epoch.value(BackupCancel(call.path["name"], call.actor))

    async def _jobs(self, call: Call) -> Any:
        await self._epoch.barrier()
        target = self._access.require(call.path["name"])
        return {"jobs": [await self._shown_job(job) for job in self._machine.backups.jobs(target.name)]}

    async def _job(self, call: Call) -> Any:
        await self._epoch.barrier()
        with trio.move_on_after(call.query.get("wait_ms", 0) / 1000):
            while not self._require_job(call.path["id"]).is_over:
                await self._service.jobs.changed.wait()
        return await self._shown_job(self._require_job(call.path["id"]))

    def _require_job(self, number: int) -> BackupJob:
        if (job := self._machine.backups.job(number)) is None:
            raise Rejected(
                Code.NOT_FOUND,
                f"there is no backup job {number}, or its target has been removed; see raftmft backup jobs",
            )
        return job

    async def _shown_job(self, job: BackupJob, *, with_progress: bool = True) -> dict[str, Any]:
        row = self._machine.members.get(job.member)
        progress = await self._service.progress_of(job) if with_progress and job.state == RUNNING else None
        return {
            "id": job.id,
            "target": job.target,
            "kind": job.kind,
            "state": job.state,
            "actor": job.actor,
            "member": row.name if row else job.member,
            "attempt": job.attempt,
            "began": iso(job.began_ms),
            "ended": iso(job.ended_ms) if job.is_over else None,
            "error": job.error,
            "result": job.result,
            "progress": progress,
        }


def _check_new_passphrase(old: str, new: str) -> None:
    """Raises BadRequest. A restore reads the passphrase from a file, so a file must be able to contain it."""
    try:
        is_readable = checked_passphrase(new.encode(errors="replace") + b"\n", "the request", 0) == new
    except ConfigError:
        is_readable = False
    if not is_readable or len(new) < LEAST_PASSPHRASE_CHARS:
        raise BadRequest(
            f"the new passphrase must have at least {LEAST_PASSPHRASE_CHARS} characters and fewer than "
            f"{MAX_PASSPHRASE_BYTES} bytes, without a line ending or a byte order mark"
        )
    if password_of(old) == password_of(new):
        raise BadRequest("the new passphrase is the same as the current one; choose another")


def _review_of_keep(name: str, before: Mapping[str, int], after: Mapping[str, int]) -> Review:
    """Returns a loss if a prune would keep fewer snapshots. Without any generation, all are kept."""
    if not after or (before and all(after.get(generation, 0) >= count for generation, count in before.items())):
        return Review()
    kept = ", ".join(f"{count} {generation}" for generation, count in after.items())
    text = f"The next prune of {name} permanently deletes all snapshots but these: {kept}."
    return Review([Consequence(ConsequenceKind.LOSS, text, (name, kept))])


def _changed(settings: TargetSettings, body: dict[str, Any]) -> TargetSettings:
    """Applies the fields of a request, other than the location. Raises BadRequest."""
    counts = {name: body.get(f"keep_{name}", settings.keep.get(name, 0)) for name in GENERATIONS}
    try:
        schedule = schedules.schedule_of(body["schedule"]) if "schedule" in body else settings.schedule
    except ValueError as error:
        raise BadRequest(f"schedule: {error}") from None
    settings = replace(
        settings,
        schedule=schedule,
        keep={name: count for name, count in counts.items() if count},
        append_only=body.get("append_only", settings.append_only),
        bandwidth=body.get("bandwidth", settings.bandwidth),
        verify_every_s=body.get("verify_every_s", settings.verify_every_s),
    )
    if 0 < settings.bandwidth < MIN_BANDWIDTH:
        raise BadRequest(f"the bandwidth must be at least {MIN_BANDWIDTH >> 10} KiB per second, or 0 for no limit")
    if settings.append_only and settings.keep:
        raise BadRequest("an append-only target keeps every snapshot; omit the --keep options, or set them to 0")
    return settings
