"""Builds the body of a webhook or queue message: the event's facts as JSON, or a `template` of a media `type`."""

from __future__ import annotations

import html
import json
import re
from collections.abc import Callable
from urllib.parse import quote_plus

from raftmft.core.rules.file_lists import BATCH_FACTS, SENDERS, has_other_senders
from raftmft.core.rules.store import FAILURE_FACTS
from raftmft.features.rules.actions.base import PLACEHOLDERS, Facts, Invalid, Options, check_template, fill
from raftmft.features.rules.actions.formats.dates import SAMPLE_TIME
from raftmft.features.rules.actions.forms import LINES, Input
from raftmft.text.display import one_line

OPTIONS = {"template": "", "type": "application/json"}
INPUTS = {
    "template": Input(
        "Body",
        "If empty, the body is a JSON object with the facts of the event.",
        LINES,
        example='{"text": "{{name}} has arrived"}',
        has_placeholders=True,
        is_advanced=True,
    ),
    "type": Input(
        "Content type",
        "application/json, application/xml, application/x-www-form-urlencoded, text/csv or "
        "text/plain. It determines how placeholders are escaped.",
        is_advanced=True,
    ),
}
_NOT_IN_XML = re.compile(r"[\ud800-\udfff\ufffe\uffff]")
_SAMPLE: Facts = {
    **dict.fromkeys(PLACEHOLDERS, "x"),
    "index": 1,
    "size": 1,
    "count": 1,
    "name": "x.x",
    "time": SAMPLE_TIME,
}


def _in_json(text: str) -> str:
    return json.dumps(text)[1:-1]


def _in_xml(text: str) -> str:
    """Escapes text for an element or an attribute. Characters that XML forbids are written like control characters."""
    return html.escape(_NOT_IN_XML.sub(lambda match: f"\\u{ord(match[0]):04x}", one_line(text)))


def _in_csv(text: str) -> str:
    """Returns a complete CSV field that spreadsheets do not interpret as a formula."""
    return '"' + "'" * text.lstrip().startswith(tuple("=+-@")) + one_line(text).replace('"', '""') + '"'


_QUOTES: dict[str, Callable[[str], str]] = {
    "json": _in_json,
    "xml": _in_xml,
    "x-www-form-urlencoded": quote_plus,
    "csv": _in_csv,
    "plain": one_line,
}


def _quote_for(media_type: str) -> Callable[[str], str]:
    match = re.fullmatch(r"[a-z]+/(?:[a-z0-9.-]+\+)?([a-z-]+)(?:; ?charset=utf-8)?", media_type.lower())
    if not match or match[1] not in _QUOTES:
        raise Invalid(
            "type must be application/json, application/xml, application/x-www-form-urlencoded, text/csv or text/plain",
            "type",
        )
    return _QUOTES[match[1]]


def check(options: Options) -> None:
    """Validates the options `template` and `type`. Raises ValueError."""
    check_template(options["template"])
    if _quote_for(options["type"]) is _in_json:
        try:
            json.loads(body(options, _SAMPLE))
        except ValueError, RecursionError:
            raise Invalid(
                'template is not JSON; put text in quotes, like {"file": "{{name}}"}, or set another type=', "template"
            ) from None
    elif not options["template"]:
        raise Invalid("this type needs template=", "template")


def body(options: Options, facts: Facts) -> bytes:
    """Returns the body for an event, in UTF-8."""
    if options["template"]:
        return fill(options["template"], facts, _quote_for(options["type"])).encode()
    # A receiver may refuse unknown keys.
    omitted = FAILURE_FACTS * (not facts["failed_rule"]) + BATCH_FACTS * (not facts["batch"])
    if not has_other_senders(facts):
        omitted += (SENDERS,)
    return json.dumps({name: facts[name] for name in PLACEHOLDERS if name not in omitted}).encode()
