"""Admin API operations for expected files and their misses."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

import trio

from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.expectations.collection import MAX_UNCOLLECTED
from raftmft.core.expectations.commands import ExpectationSet, MissDismiss
from raftmft.core.expectations.records import MISS_STATES, ExpectationProgress, Miss, StoredExpectation, Terms
from raftmft.core.expectations.registry import missing
from raftmft.core.identity.access import catalog
from raftmft.core.identity.access.fields import FOLDER
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.mail.server import stored_server
from raftmft.core.names import bytes_of
from raftmft.core.outcome import Code
from raftmft.features.expectations import holiday_report, model, references
from raftmft.features.expectations.of_user import expectations_of
from raftmft.features.expectations.schedule import Schedule, set_command
from raftmft.node.api.attention import command_for
from raftmft.node.api.fields import Field, fields_of, limit_field, validating
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.paging import IS_TROUBLED, PagedList
from raftmft.node.config import selection
from raftmft.node.config.common.model import Fields
from raftmft.node.config.impact import SHAPE, Amount, Impact
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.amounts import duration_text
from raftmft.text.display import counted
from raftmft.text.holiday_files import HolidayFile, read_holiday_file
from raftmft.text.holidays import WEEKDAYS, holidays_of

MAX_HOLIDAY_FILE_CHARS = 2 << 20
MAX_FILTERS = 100
MAX_SHOWN_DEADLINES = 5
MAX_SHOWN_FILES = 20
WAITING = "waiting"
ARRIVED = "arrived"
MISSED = "missed"
COLLECTED = "collected"
DISABLED = "disabled"

_FILTER = "one of these texts; summary:, description:, category:, location: or kind: before a text searches only there"
_IMPORT_FIELDS = (
    Field(
        "holiday_file",
        "text",
        "further holidays: the text of an iCalendar file, or one holiday on each line",
        most=MAX_HOLIDAY_FILE_CHARS,
    ),
    Field("holiday_include", "texts", f"take only the entries of holiday_file that contain {_FILTER}"),
    Field("holiday_exclude", "texts", "leave out the entries of holiday_file that contain one of these texts"),
)
_BODY = (
    *fields_of(model.Expectation),
    *_IMPORT_FIELDS,
    Field("dry_run", "flag", "only check the request and describe its result"),
)
MISS = {
    "id": int,
    "name": str,
    "user": str,
    "deadline": str,
    "text": str,
    "state": str,
    "resolved": (str, None),
    "resolution": str,
    "file": str,
}
EXPECTATION = {
    "name": str,
    **{name: [str] if value == [] else type(value) for name, value in model.Expectation.defaults().items()},
    "when": str,
    "state": str,
    "files": int,
    "expected_names": str,
    "opens": (str, None),
    "deadline": (str, None),
    "deadline_local": str,
    "last_file": str,
    "last_arrival": (str, None),
    "open_misses": int,
    "missed": int,
    "problems": [str],
}
_DETAILS = {
    "next_deadlines": [{"time": str, "local": str}],
    "current_files": [{"file": str, "size": int, "time": str}],
    "business_days": [str],
    "warnings": [str],
}
_SET = {
    "warnings": [str],
    "deadline": (str, None),
    "deadline_local": str,
    "expected_names": str,
    "holiday_import": (holiday_report.IMPORT, None),
}
_LIST = PagedList(
    "expectations",
    "expectation_progress",
    of_user=expectations_of,
    orders={"state": f"NOT (name IN (SELECT name FROM misses WHERE state = 'open') OR {IS_TROUBLED})"},
)


class ExpectationsApi:
    """The operations behind `raftmft expect`. `clock` returns the Unix time in milliseconds."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        clock: Callable[[], int] = now_ms,
        troubled: Callable[[], Collection[str]] = tuple,
    ) -> None:
        self._troubled = troubled
        self._machine = state.machine
        self._epoch = epoch
        self._clock = clock
        self._expectations = state.machine.expectations

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        every = f"{V1}/expectations"
        one = f"{V1}/expectations/{{name}}"
        most_bytes = 4 * MAX_HOLIDAY_FILE_CHARS
        return [
            ApiOperation(
                "GET",
                every,
                "List the expectations with their states",
                self._list,
                {"expectations": [EXPECTATION]},
                query=_LIST.fields,
            ),
            ApiOperation(
                "POST",
                every,
                "Add an expectation",
                self._set,
                _SET,
                OPERATOR,
                most_bytes=most_bytes,
                body=(Field("name", "text", "the new expectation's name", required=True), *_BODY),
            ),
            ApiOperation(
                "GET",
                one,
                "Show an expectation with its next deadlines and current files",
                self._show,
                EXPECTATION | _DETAILS,
            ),
            ApiOperation(
                "PATCH",
                one,
                "Change the given fields of an expectation",
                self._set,
                _SET,
                OPERATOR,
                body=_BODY,
                most_bytes=most_bytes,
            ),
            ApiOperation("DELETE", one, "Remove an expectation and its misses", self._remove, {}, OPERATOR),
            ApiOperation(
                "GET",
                f"{V1}/impact/expect-remove",
                "Preview `raftmft expect remove`: the records of missed files that it would delete",
                self._preview,
                SHAPE,
                OPERATOR,
                query=(Field("name", "text", "the expectation's name", required=True),),
            ),
            ApiOperation(
                "GET",
                f"{V1}/misses",
                "List the misses of expected files, newest first",
                self._misses,
                {"misses": [MISS], "more": bool},
                query=(
                    Field("state", "text", "only misses in this state", choices=MISS_STATES),
                    Field("name", "text", "only misses of this expectation"),
                    Field("user", "text", "only misses that concern this user"),
                    Field("since", "time", "only misses whose deadline is at or after this time"),
                    Field("until", "time", "only misses whose deadline is before this time"),
                    Field("before", "whole", "only misses before this id"),
                    limit_field("misses", 100),
                ),
            ),
            ApiOperation(
                "POST",
                f"{V1}/misses/dismiss",
                "Close misses whose files are no longer expected",
                self._dismiss,
                {"dismissed": int},
                OPERATOR,
                body=(
                    Field("id", "whole", "the id of a miss", low=1),
                    Field("name", "text", "instead of id: select all open misses of this expectation"),
                ),
            ),
        ]

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier()
        store = self._expectations.store
        exists = self._machine.catalog.has
        names = await _LIST.names(self._machine.path, call.query, troubled=self._troubled())
        return await listing("expectations", names, lambda name: (one := store.get(name)) and self._shown(one, exists))

    async def _show(self, call: Call) -> Any:
        expectation = await self._known(call.path["name"])
        progress = self._expectations.store.progress(expectation.name)
        upcoming = []
        warnings = []
        business_days = []
        if progress.deadline_ms and not _zone_problems(expectation.spec):
            schedule = Schedule(expectation.spec)
            upcoming = [
                {"time": iso(moment), "local": schedule.label(moment)}
                for moment in schedule.upcoming(progress.deadline_ms - 1, MAX_SHOWN_DEADLINES)
            ]
            warnings = holiday_report.warnings(expectation.spec, self._clock())
            if "offset_days" in expectation.spec:
                business_days = [WEEKDAYS[day] for day in sorted(schedule.business_days())]
        files = self._expectations.collection.waiting(expectation.name, MAX_SHOWN_FILES) or [
            (one.file, one.size, one.time_ms) for one in self._expectations.deadlines.counted(progress, MAX_SHOWN_FILES)
        ]
        return self._shown(expectation, self._machine.catalog.has) | {
            "next_deadlines": upcoming,
            "business_days": business_days,
            "warnings": [*self._alert_warnings(expectation.name, expectation.spec), *warnings],
            "current_files": [{"file": file, "size": size, "time": iso(time_ms)} for file, size, time_ms in files],
        }

    async def _set(self, call: Call) -> Any:
        await self._epoch.barrier()
        before = await self._known(call.path["name"]) if call.path else None
        name = before.name if before else composed(call.body.pop("name"))
        is_dry_run = call.body.pop("dry_run", False)
        with validating():
            spec, file = await trio.to_thread.run_sync(_spec, before.spec if before else {}, call.body, self._clock())
            command = set_command(name, spec, before.version if before else 0, self._clock(), call.actor)
        terms = Terms.of(spec)
        exists = self._machine.catalog.has
        for kind, called in references.references(terms):  # not users: an LDAP directory may create them later
            if kind == FOLDER and (before is None or before.terms.folder != terms.folder) and not exists(kind, called):
                raise BadRequest(catalog.missing(kind, called))
        if is_dry_run and before is None and self._expectations.store.get(name):
            raise Rejected(Code.EXISTS, f"the expectation {name} already exists")
        if not is_dry_run and (before is None or spec != before.spec):
            await self._epoch.value(command)
        return {
            "warnings": [
                *references.problems(terms, exists),
                *self._warnings(terms),
                *holiday_report.warnings(spec, self._clock(), file),
                *self._alert_warnings(name, spec),
            ],
            "deadline": iso_or_none(command.deadline_ms),
            "deadline_local": command.label,
            "expected_names": command.names or terms.names,
            "holiday_import": file and holiday_report.described(file),
        }

    async def _remove(self, call: Call) -> Any:
        expectation = await self._known(call.path["name"])
        return await self._epoch.value(ExpectationSet(expectation.name, "", expectation.version, actor=call.actor))

    async def _preview(self, call: Call) -> Any:
        name = (await self._known(call.query["name"])).name
        impact = Impact()
        if misses := len(self._expectations.history.page(name=name)):
            impact.count("misses", Amount(misses))
            impact.lines.append(
                f"Deletes its history of {counted(misses, 'miss', 'misses')} "
                f"({self._expectations.history.open_count(name)} open). The audit log keeps them."
            )
        return impact.document()

    async def _misses(self, call: Call) -> Any:
        await self._epoch.barrier()
        query = call.query
        limit = call.query.pop("limit", 100)
        if "name" in query:
            query["name"] = (await self._known(query["name"])).name
        if "user" in query:
            query["user"] = composed(query["user"])
        times = {f"{end}_ms": query.pop(end) for end in ("since", "until") if end in query}
        misses = self._expectations.history.page(**query, **times, limit=limit + 1)
        return {"misses": [shown_miss(miss) for miss in misses[:limit]], "more": len(misses) > limit}

    async def _dismiss(self, call: Call) -> Any:
        if len(call.body) != 1:
            raise BadRequest("give either the id of a miss or the name of an expectation")
        if "id" in call.body:
            return await self._epoch.value(MissDismiss((call.body["id"],), "", call.actor))
        return await self._epoch.value(MissDismiss((), (await self._known(call.body["name"])).name, call.actor))

    async def _known(self, name: str) -> StoredExpectation:
        await self._epoch.barrier()
        if (expectation := self._expectations.store.get(composed(name))) is None:
            raise Rejected(Code.NOT_FOUND, missing(name))
        return expectation

    def _warnings(self, terms: Terms) -> list[str]:
        """Returns lines about what is valid but probably not meant."""
        is_temporary = self._machine.namespace.fresh.is_temporary
        patterns = [one for one in terms.names.split(",") if not one.startswith("!") and "\\" not in one]
        lines = [
            f"{one} is a temporary name (see the option upload.temporary_names), and such files never count"
            for one in patterns
            if is_temporary(bytes_of(one))
        ]
        if terms.user and terms.folder.startswith("/:") and (profile := self._machine.profiles.get(terms.user)):
            folder = terms.folder[2:].partition("/")[0]
            if all(mount.folder != folder for mount in profile.view.mounts.values()):
                lines.append(
                    f"{terms.user} has no access to the folder {folder}, so only files that a rule delivers "
                    "there can count"
                )
        folders, users = ([one] if one else [] for one in (terms.folder, terms.user))
        return [*lines, *selection.warnings(terms.path, folders, users, self._machine.namespace)]

    def _alert_warnings(self, name: str, spec: Fields) -> list[str]:
        """Returns a line if nobody would learn of a miss."""
        if "notify" in spec:
            return [] if stored_server(self._machine.settings) else [model.NO_MAIL_SERVER]
        if not spec["enabled"] or self._expectations.history.has_rule(Terms.of(spec)):
            return []
        notify = f"{command_for('expect set', name)} --notify ADDRESS"
        return [f"nobody will be told of a miss; add an address to notify ({notify}), or add a rule on file-missed"]

    def _shown(self, expectation: StoredExpectation, exists: Callable[[str, str], bool]) -> dict[str, Any]:
        name = expectation.name
        spec = expectation.spec
        terms = expectation.terms
        progress = self._expectations.store.progress(name)
        open_misses = self._expectations.history.open_count(name)
        problems = [*references.problems(terms, exists), *_zone_problems(spec)]
        if terms.collect_s and progress.dropped_ms > self._clock() - 1000 * terms.collect_s:
            problems.append(f"more than {MAX_UNCOLLECTED} files were waiting, so some are not tracked")
        deadline_ms = progress.deadline_ms
        label = progress.label
        for _, _, deadline_ms in self._expectations.collection.waiting(name, 1):
            label = iso(deadline_ms) if _zone_problems(spec) else Schedule(spec).label(deadline_ms)
        return {
            "name": name,
            **model.Expectation.defaults(),
            **spec,
            "when": deadlines_text(spec),
            "state": state_of(terms, progress, open_misses),
            "files": progress.files,
            "expected_names": progress.names or terms.names,
            "opens": iso_or_none(progress.opens_ms),
            "deadline": iso_or_none(deadline_ms),
            "deadline_local": label,
            "last_file": progress.last_file,
            "last_arrival": iso_or_none(progress.last_ms),
            "open_misses": open_misses,
            "missed": progress.missed,
            "problems": problems,
        }


def shown_miss(miss: Miss) -> dict[str, Any]:
    """Returns a miss in the form MISS."""
    return {
        "id": miss.id,
        "name": miss.name,
        "user": miss.user,
        "deadline": iso(miss.deadline_ms),
        "text": miss.text,
        "state": miss.state,
        "resolved": iso_or_none(miss.resolved_ms),
        "resolution": miss.resolution,
        "file": miss.file,
    }


def _spec(before: Fields, body: Fields, moment_ms: int) -> tuple[Fields, HolidayFile | None]:
    """Returns the stored spec `before`, changed by the body of a request, and its holiday file. Raises ValueError."""
    fields = dict(body)
    text, include, exclude = (fields.pop(field.name, ()) for field in _IMPORT_FIELDS)
    spec = model.changed(before, fields)
    if not text:
        if include or exclude:
            raise ValueError("a holiday filter applies only while a file is imported; give --holiday-file too")
        return spec, None
    if len(include) + len(exclude) > MAX_FILTERS:
        raise ValueError(f"give at most {MAX_FILTERS} holiday filters")
    schedule = Schedule(spec)
    try:
        file = read_holiday_file(str(text), schedule.zone, schedule.day_of(moment_ms), include, exclude)
    except ValueError as error:
        raise ValueError(f"holiday file: {error}") from None
    return model.changed(spec, {"holidays": holidays_of([*spec["holidays"], *file.taken])}), file


def state_of(terms: Terms, progress: ExpectationProgress, open_misses: int) -> str:
    """Returns the state that lists show."""
    if open_misses or not terms.enabled:
        return MISSED if open_misses else DISABLED
    if terms.collect_s:
        return COLLECTED if progress.last_ms and not progress.files else WAITING
    return ARRIVED if progress.files >= terms.min_count else WAITING


def deadlines_text(spec: Fields) -> str:
    """Describes when the files are due."""
    if spec["collect_s"]:
        return f"collected within {duration_text(spec['collect_s'])}"
    deadlines = spec["schedule"] or f"by {spec['by']} {spec['days'] or 'daily'}"
    return f"{deadlines} {spec['zone']}"


def _zone_problems(spec: Fields) -> list[str]:
    try:
        Schedule(spec)
    except ValueError as error:
        return [str(error)]
    return []
