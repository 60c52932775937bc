"""A pull job: which files to fetch from a partner's server, when, and as whose uploads."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, ClassVar, Literal

from pydantic import Field

from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.pulls.jobs import (
    DEFAULT_MAX_WAIT_S,
    DEFAULT_STABLE_FOR_S,
    MAX_FORMER_ARCHIVES,
    MAX_TEXT_CHARS,
    MOVE,
    InvalidSetting,
    JobSettings,
)
from raftmft.node.config.common import spelling, values
from raftmft.node.config.common.form import ADVANCED, REQUIRED, Form, picker
from raftmft.node.config.common.model import Fields, Resource
from raftmft.node.config.common.values import Flag
from raftmft.node.config.schedule import ScheduleText
from raftmft.node.config.selection import Exclusions, mistaken_exclusions
from raftmft.text.schedules import FORMS

_SETTING_OF = {"from": "source", "to": "target", "names": "patterns"}
"""The fields that have another name in JobSettings."""
_FIELD_OF = {setting: field for field, setting in _SETTING_OF.items()}


def _remote_directory(text: str) -> str:
    """Returns "" for the connection's own directory."""
    if "://" in text:
        raise ValueError("give only a directory, like out; the server belongs to the connection")
    if re.search(r"[*?]|\{\{", text):
        raise ValueError("a directory has no wildcards or placeholders; select files with --names, like '*.csv'")
    tidy = spelling.tidy_path(text)
    return tidy if text.startswith("/") else tidy[1:]


def _move_directory(text: str) -> str:
    return "" if text.lower() in ("", "none") else _remote_directory(text) or "."


def _target_directory(text: str) -> str:
    path = spelling.tidy_path(text)
    if path.startswith("/:"):
        raise ValueError(
            "give the directory as the user sees it, without the colon; raftmft user show lists where "
            "the user's folders are"
        )
    if "{{" in path:
        raise ValueError("a directory has no placeholders; to sort files by date, add a rule with the action move")
    return path


def _marker(text: str) -> str:
    if text.lower() == "none":
        return ""
    if re.fullmatch(r"\*?\.\w+", text):
        suffix = text.removeprefix("*")
        raise ValueError(
            f"write {{{{name}}}}{suffix} if a.csv has the marker a.csv{suffix}, or {{{{stem}}}}{suffix} "
            f"if it has a{suffix}"
        )
    return re.sub(r"\{\{\s*(\w+)\s*\}\}", lambda match: "{{" + match[1].lower() + "}}", text)


def _names(text: str) -> str:
    if "{{" in text:
        raise ValueError("a job's patterns have no placeholders; write * for the part that changes, like orders-*.csv")
    return "*" if text.lower() in ("", "none") else spelling.patterns_of(text)


def _text(read: Callable[[str], str]) -> values.Conversion:
    return values.from_text(read, values.SCALAR)


_Text = Annotated[str, Field(max_length=MAX_TEXT_CHARS)]


class PullJob(Resource):
    """The files to fetch from a partner's server."""

    unknown: ClassVar[str] = "a job has no field"

    connection: Annotated[_Text, _text(composed), picker("connections"), REQUIRED] = Field(
        "", description="the connection to the partner's server"
    )
    source: Annotated[_Text, _text(_remote_directory), Form(emptied=".")] = Field(
        "",
        alias="from",
        description="the directory on the server; a relative path begins at the connection's "
        "directory, which is the default",
    )
    names: Annotated[_Text, values.from_text(_names, values.STRINGS), Form(emptied="none")] = Field(
        "*", description="the file names, like *.xml,!test*; default: any name that is not a temporary one"
    )
    exclude: Exclusions = Field(
        [], description="the files and whole directories to leave out, like archive, .* or /eu/old"
    )
    user: Annotated[_Text, _text(composed), picker("users"), REQUIRED] = Field(
        "", description="the user whose uploads the files become"
    )
    to: Annotated[_Text, _text(_target_directory), Form(emptied="/")] = Field(
        "/", description="the target directory, as the user sees it; default: /"
    )
    schedule: ScheduleText = Field("", description=f"{FORMS}; default: the job runs only on request")
    after: Annotated[Literal["keep", "delete", "move"], _text(str.lower)] = Field(
        "keep", description="what happens to the remote file once it is stored here; default: keep"
    )
    move_to: Annotated[_Text, _text(_move_directory), Form(emptied="none")] = Field(
        "", description="if after is move: the directory on the server that files are moved to"
    )
    former_archives: Annotated[
        list[str],
        values.from_texts(lambda texts: [*filter(None, map(_move_directory, texts))]),
        Form(option="--former-archive {}", emptied="none"),
        ADVANCED,
    ] = Field(
        [], description="earlier values of move_to, which a recursive job does not enter; apply only adds to them"
    )
    recursive: Annotated[Flag, ADVANCED] = Field(False, description="also take the files in subdirectories")
    stable_for_s: Annotated[
        int,
        Field(ge=0),
        values.from_text(spelling.or_no_limit(spelling.seconds_in, 0)),
        Form("duration", option="--stable-for {}"),
        ADVANCED,
    ] = Field(
        DEFAULT_STABLE_FOR_S,
        description=f"seconds for which a file must be unchanged before it is taken; default: {DEFAULT_STABLE_FOR_S}",
    )
    marker: Annotated[_Text, _text(_marker), Form(emptied="none"), ADVANCED] = Field(
        "", description="take a file once this file exists beside it, like {{name}}.done or {{stem}}.ok"
    )
    max_wait_s: Annotated[
        int,
        Field(ge=0),
        values.from_text(spelling.or_no_limit(spelling.seconds_in, 0)),
        Form("duration", option="--max-wait {}"),
        ADVANCED,
    ] = Field(
        DEFAULT_MAX_WAIT_S,
        description="seconds after which a file that is still not ready needs attention, or 0 for "
        f"no limit; default: {DEFAULT_MAX_WAIT_S}",
    )
    if_exists: Annotated[Literal["rename", "replace", "skip"], _text(str.lower), ADVANCED] = Field(
        "rename",
        description="what happens if the target directory has a file of that name; default: rename, which keeps both",
    )
    if_unchanged: Annotated[Literal["skip", "take"], _text(str.lower), ADVANCED] = Field(
        "skip",
        description="what happens if a taken file gets a new time or path on the server, but keeps its "
        "content; default: skip",
    )
    enabled: Annotated[Flag, Form(otherwise="--disabled")] = Field(
        True, description="whether the job runs on its schedule; default: true"
    )


def fields_in(settings: JobSettings) -> Fields:
    """Returns stored settings as the fields of PullJob."""
    fields = {field: getattr(settings, _SETTING_OF.get(field, field)) for field in PullJob.fields()}
    return {field: list(value) if isinstance(value, tuple) else value for field, value in fields.items()}


def changed(before: JobSettings | None, given: Fields, *, is_complete: bool = False) -> JobSettings:
    """Returns the settings that result from giving fields to a job, or to a new one. Raises ValueError.

    With `is_complete`, the other fields get their defaults. Former archives stay, because a file does not know of them.
    """
    fields = PullJob.read(given)
    resets = {"move_to": ""} if fields.get("after", MOVE) != MOVE else {}
    spec: Fields = (PullJob.defaults() if before is None or is_complete else fields_in(before)) | resets | fields
    if not spec["connection"]:
        raise ValueError("a job needs a connection (--connection); see raftmft connection list")
    if not spec["user"]:
        raise ValueError("a job needs the user whose uploads the files become (--user); see raftmft user list")
    if spec["after"] == MOVE and not spec["move_to"]:
        raise ValueError("--after move needs --move-to, the directory on the server that files are moved to")
    if spec["after"] != MOVE and spec["move_to"]:
        raise ValueError(f"--move-to needs --after move, but after is {spec['after']}; give both, or omit --move-to")
    for text in mistaken_exclusions(spec["from"], spec["names"], spec["exclude"]):
        raise ValueError(text)
    settings = JobSettings.of({_SETTING_OF.get(field, field): value for field, value in spec.items()})
    if before is not None:
        known = (*(before.former_archives if is_complete else ()), *settings.former_archives, before.move_to)
        former = tuple(one for one in dict.fromkeys(known) if one not in ("", settings.move_to))
        settings = replace(settings, former_archives=former if settings.recursive else former[-MAX_FORMER_ARCHIVES:])
    try:
        settings.check()
    except InvalidSetting as error:
        raise ValueError(f"{_FIELD_OF.get(error.field, error.field)}: {error}") from None
    return settings
