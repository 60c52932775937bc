"""The action `convert`, which changes the character set and the line ends of a text file."""

from __future__ import annotations

from contextlib import aclosing

import trio

from raftmft.features.rules.actions.base import ActionJob, ActionKind, Invalid, Options
from raftmft.features.rules.actions.files import destination, probe_target
from raftmft.features.rules.actions.formats.charsets import NL, charset_of
from raftmft.features.rules.actions.formats.text import MAX_RECORD_CHARS, NEWLINES, TextConverter
from raftmft.features.rules.actions.forms import CHOICE, Form, Input
from raftmft.features.rules.actions.publishing import RESULT_INPUTS, RESULT_OPTIONS, check_result, publishing


def _converter(options: Options) -> TextConverter:
    """Raises ValueError if the options are invalid."""
    for option in ("from", "charset"):
        if options[option] and not charset_of(options[option]):
            raise Invalid(
                f"{option} must be a character set like utf-8, utf-16le, iso-8859-1 or windows-1252, or "
                "an EBCDIC code page like ibm037, ibm1047 or ibm1141",
                option,
            )
    for option in ("from_record", "record"):
        if options[option] and not (options[option].isdecimal() and 0 < int(options[option]) <= MAX_RECORD_CHARS):
            raise Invalid(f"{option} must be a number of characters from 1 to {MAX_RECORD_CHARS}", option)
    if (newline := NEWLINES.get(options["newline"].lower())) is None:
        raise Invalid(f"newline must be one of {', '.join(NEWLINES)}", "newline")
    source = charset_of(options["from"])
    target = charset_of(options["charset"])
    source_record = int(options["from_record"] or 0)
    target_record = int(options["record"] or 0)
    if newline == NL and not (target and target.is_ebcdic):
        raise Invalid(
            "newline=nl exists only in EBCDIC; use lf, or set charset= to a code page like ibm1047", "newline"
        )
    if target_record and newline:
        raise Invalid("record= writes no line ends; omit it or newline=", "record")
    if 0 < target_record < source_record:
        raise Invalid("record must not be less than from_record", "record")
    if not (source or target or newline or source_record or target_record):
        raise Invalid("nothing would change; set from=, charset= or newline=", "charset")
    return TextConverter(source, target, newline, source_record, target_record)


def _check(options: Options) -> None:
    if not {"/", "."} & set(options["to"]) and charset_of(options["to"]):
        raise Invalid(f"to= is the path of the result; for its character set, write charset={options['to']}", "to")
    check_result(options)
    _converter(options)


async def _convert(options: Options, job: ActionJob) -> None:
    converter = await trio.to_thread.run_sync(_converter, options)  # this may import codecs
    async with aclosing(job.content()) as content, publishing(options, job) as result:
        async for piece in content:
            for at in range(0, len(piece), converter.step_bytes):
                await result(await trio.to_thread.run_sync(converter.convert, piece[at : at + converter.step_bytes]))
        await result(converter.convert(b"", is_last=True))


_FORM = Form(
    "Convert text",
    "Changes the character set or the line ends, and stores the result as a new file.",
    {
        "from": Input(
            "Character set of the file",
            "Such as windows-1252, utf-16le or the EBCDIC code page ibm1141. If "
            "empty, it is UTF-8 unless the file has a byte order mark.",
        ),
        "charset": Input(
            "Character set of the result",
            "Such as iso-8859-1, utf-8-bom or ibm037. If empty, it is UTF-8. "
            "Leave both empty to change only the line ends.",
        ),
        "newline": Input(
            "Line ends",
            "The line ends of the result.",
            CHOICE,
            {"keep": "Keep", "lf": "LF (Unix)", "crlf": "CR LF (Windows)", "cr": "CR", "nl": "NL (EBCDIC 0x15)"},
        ),
        "from_record": Input(
            "Record length of the file", "For a file of fixed-length records without line ends.", is_advanced=True
        ),
        "record": Input(
            "Record length of the result",
            "Pads each line with spaces to this length, and writes no line ends.",
            is_advanced=True,
        ),
        **RESULT_INPUTS,
    },
    "Checks that the target's folder or user exists and that no file is in the way. No file is changed.",
)
KIND = ActionKind(
    {
        "from": "",
        "charset": "",
        "newline": "keep",
        "from_record": "",
        "record": "",
        "to": "{{stem}}.converted.{{ext}}",
        **RESULT_OPTIONS,
    },
    _check,
    lambda options, facts: f"convert {facts['file']} {destination(options, facts)}",
    _convert,
    timeout_s=3600,
    needs_file=True,
    form=_FORM,
    test=probe_target,
    destination=destination,
    private_to="{{name}}",
)
