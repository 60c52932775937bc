"""The actions `zip` and `unzip`. The latter is only defined here; rules/unpacking.py performs it."""

from __future__ import annotations

import posixpath
import stat
import zipfile
from collections import Counter
from contextlib import aclosing
from dataclasses import replace
from datetime import datetime
from typing import IO, cast

import trio

from raftmft.core.names import bytes_of
from raftmft.core.rules.file_lists import SUBDIRECTORY
from raftmft.features.rules.actions.base import ActionJob, ActionKind, Facts, Invalid, Options
from raftmft.features.rules.actions.files import TO, destination, probe_target, target_of
from raftmft.features.rules.actions.forms import Form, Input
from raftmft.features.rules.actions.publishing import RESULT_INPUTS, RESULT_OPTIONS, check_result, publishing
from raftmft.text.file_names import name_for_saving

MAX_ENTRIES = 100_000
"""The highest value of `entries`. The list of an archive's entries is kept in memory."""
_FIRST_DOS_TIME = (1980, 1, 1, 0, 0, 0)


class _Output(bytearray):
    """The unseekable file into which zipfile writes."""

    def write(self, data: bytes) -> int:
        self.extend(data)
        return len(data)

    def flush(self) -> None:
        pass

    def take(self) -> bytes:
        data = bytes(self)
        self.clear()
        return data


async def _zip(options: Options, job: ActionJob) -> None:
    output = _Output()
    taken = Counter[str]()
    async with aclosing(job.files()) as files, publishing(options, job) as result:
        with zipfile.ZipFile(cast(IO[bytes], output), "w") as archive:
            async for facts, read in files:
                async with aclosing(read()) as content:
                    with archive.open(_entry(facts, taken), "w") as entry:
                        async for piece in content:
                            await trio.to_thread.run_sync(entry.write, piece)
                            await result(output.take())
            await trio.to_thread.run_sync(archive.close)  # this writes the list of all entries
        await result(output.take())


def _entry(facts: Facts, taken: Counter[str]) -> zipfile.ZipInfo:
    """Describes a file's entry. It gets a number if its name is already `taken`."""
    path = posixpath.join(facts.get(SUBDIRECTORY, ""), facts["name"])
    name = "/".join(map(name_for_saving, bytes_of(path).split(b"/")))
    while number := taken[name]:
        taken[name] += 1
        name = f"-{number}".join(posixpath.splitext(name))
    taken[name] = 1
    info = zipfile.ZipInfo(name, max(_FIRST_DOS_TIME, datetime.fromisoformat(facts["time"]).timetuple()[:6]))
    info.compress_type = zipfile.ZIP_DEFLATED
    info.external_attr = (stat.S_IFREG | 0o644) << 16
    info.file_size = facts["size"]  # zipfile decides by this whether the entry needs Zip64
    return info


def directory_of(options: Options, facts: Facts) -> str:
    """Returns the absolute path of the directory that `unzip` writes to. Raises Failed."""
    return posixpath.dirname(target_of(_for_one_file(options)["to"], facts))


def _for_one_file(options: Options) -> Options:
    """Returns the options with which another action would write a file into the directory `to`."""
    return {**options, "to": "{{name}}" if options["to"] in (".", "./") else options["to"].rstrip("/") + "/"}


def _check_unzip(options: Options) -> None:
    check_result(_for_one_file(options))
    if not (options["entries"].isdecimal() and 0 < int(options["entries"]) <= MAX_ENTRIES):
        raise Invalid(f"entries must be a number from 1 to {MAX_ENTRIES}", "entries")
    try:
        is_usable = b"a/.".decode(options["encoding"]) == "a/."
    except LookupError, ValueError:
        is_usable = False
    if not is_usable:
        raise Invalid("encoding must be a code page like cp437, cp850, cp866, cp932 or gbk", "encoding")


async def _test_unzip(options: Options, job: ActionJob) -> str:
    return await probe_target(_for_one_file(options), job)


_TEST = "Checks that the target's folder or user exists and that no file is in the way. No file is changed."
_ZIP_FORM = Form(
    "Pack into a zip archive", "Compresses the file and stores the archive as a new file.", RESULT_INPUTS, _TEST
)
_UNZIP_FORM = Form(
    "Unpack a zip archive",
    "Checks the whole archive, and then stores its files. Each counts as an upload for other rules.",
    {
        **RESULT_INPUTS,
        "to": replace(
            RESULT_INPUTS["to"],
            label="Target directory",
            example="/:work/{{stem}}/",
            help="/:FOLDER/path, /USER/path, or a path relative to the archive's directory. Enter a single dot "
            "for that directory itself.",
        ),
        "limit": replace(RESULT_INPUTS["limit"], help="The action fails if the unpacked files are larger in total."),
        "password": Input("Password", "For archives that are encrypted with AES. Unencrypted files are then refused."),
        "entries": Input(
            "Maximum entries", "The action fails if the archive has more files and directories.", is_advanced=True
        ),
        "encoding": Input(
            "Code page of names", "For names that are not UTF-8, such as cp850, cp866, cp932 or gbk.", is_advanced=True
        ),
    },
    _TEST,
)
KINDS = {
    "zip": ActionKind(
        {"to": "{{name}}.zip", **RESULT_OPTIONS},
        check_result,
        lambda options, facts: f"zip {facts['file']} {destination(options, facts)}",
        _zip,
        timeout_s=3600,
        needs_file=True,
        form=_ZIP_FORM,
        test=probe_target,
        destination=destination,
    ),
    "unzip": ActionKind(
        {"to": "{{stem}}/", **RESULT_OPTIONS, "entries": "10000", "encoding": "cp437", "password": ""},
        _check_unzip,
        lambda options, facts: f"unzip {facts['file']} to {directory_of(options, facts)}/",
        None,
        timeout_s=3600,
        needs_file=True,
        form=_UNZIP_FORM,
        test=_test_unzip,
        secrets=("password",),
        destination=lambda options, facts: f"{TO}{directory_of(options, facts)}/",
    ),
}
