"""Reads and writes the configuration file as YAML.

An alias costs a few bytes and stands for its whole anchor, so a small file can stand for more than memory holds. The
file is therefore measured from the parser's events before anything is built from it.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Any

import yaml

from raftmft.text.display import clipped, one_line
from raftmft.text.encodings import text_of_bytes

MAX_FILE_BYTES = 24 << 20
MAX_DEPTH = 32
MAX_GROWTH = 1000
"""Aliases may multiply the size of a file by this factor."""
LEAST_LIMIT_BYTES = 1 << 20
"""Aliases may always bring a file to this size."""
_SYNTAX_HINT = "; indent with spaces, and put quotes around text that begins with * or !"
_TOO_DEEP = f"this is nested more than {MAX_DEPTH} levels deep, counting what its aliases stand for"
_BYTES_PER_VALUE = 4
"""What JSON adds to a value: quotes or brackets, and a separator."""
_SafeLoader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_SafeDumper: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)
_FRAGILE = re.compile("[\x7f-\xa0\u2028\u2029\ufeff\ufffe\uffff]")
"""Characters that would not be read back as they are, unless they are escaped."""


class _Loader(_SafeLoader):
    """Leaves text as it is: the user `no` is not False, nor `007` seven. The node knows what each field is."""

    yaml_implicit_resolvers = {
        first: [one for one in resolvers if one[0].endswith((":merge", ":null"))]
        for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }


class _Dumper(_SafeDumper):
    def ignore_aliases(self, data: Any) -> bool:
        return True

    def represent_text(self, text: str) -> Any:
        style = '"' if _FRAGILE.search(text) else "|" if "\n" in text else None
        return self.represent_scalar("tag:yaml.org,2002:str", text, style)


_Dumper.add_representer(str, _Dumper.represent_text)


@dataclass(slots=True)
class _Value:
    """A value as it is with all aliases written out. `text` is a scalar's. `keys` are a mapping's, so far."""

    size: int = _BYTES_PER_VALUE
    depth: int = 0
    anchor: str | None = None
    text: str | None = None
    keys: set[str] | None = None
    children: int = 0


def read_document(data: bytes, name: str) -> dict[str, Any]:
    """Parses the file. Raises ValueError with one line that begins with `name`."""
    try:
        if len(data) > MAX_FILE_BYTES:
            raise ValueError(f"it is over {MAX_FILE_BYTES >> 20} MiB; apply it in parts")
        text = text_of_bytes(data).replace("\u00a0", " ")  # as copied from a web page
        _measure(text)
        document = yaml.load(text, _Loader)
        if not isinstance(document, dict):
            raise ValueError("it has no sections such as 'users:'; raftmft export shows the format")
        if len(json.dumps(document)) > MAX_FILE_BYTES:
            raise ValueError(f"written out it is over {MAX_FILE_BYTES >> 20} MiB; apply it in parts")
        return document
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        hint = "" if error.context is None or "nesting" in str(error.problem) else _SYNTAX_HINT
        raise ValueError(f"{name}, line {line}: {error.problem}{hint}") from None
    except (yaml.YAMLError, ValueError, TypeError) as error:
        raise ValueError(f"{name}: {clipped(' '.join(str(error).split()))}") from None
    except LookupError, AttributeError:  # PyYAML's constructors, for "!!bool maybe" and the like
        raise ValueError(f"{name}: a value does not match its !!tag; remove the tag") from None


def yaml_text(document: dict[str, Any]) -> str:
    """Returns YAML that `read_document` reads back."""
    return _escaped(yaml.dump(document, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=1 << 20))


def export_text(document: dict[str, Any], left_out: list[str]) -> str:
    """Returns the file that `raftmft export` prints. Comments list what it does not contain."""
    return "\n".join(["# Not in this file:", *(f"# - {one_line(line)}" for line in left_out), yaml_text(document)])


def json_text(document: dict[str, Any]) -> str:
    """Returns one line of JSON that `read_document` reads back."""
    return _escaped(json.dumps(document, ensure_ascii=False))


def _escaped(text: str) -> str:
    """All fragile characters are between double quotes, where YAML and JSON have the same escape."""
    return _FRAGILE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def _measure(text: str) -> None:
    """Raises MarkedYAMLError for a file that is too large or deep with its aliases written out, or has a wrong key."""
    limit = min(MAX_FILE_BYTES, max(LEAST_LIMIT_BYTES, MAX_GROWTH * len(text)))
    anchors: dict[str, _Value] = {}
    parents = [_Value()]
    total = 0
    for event in yaml.parse(text, _Loader):
        if isinstance(event, yaml.CollectionStartEvent):
            if len(parents) > MAX_DEPTH:
                raise _problem(event, _TOO_DEEP)
            keys = set[str]() if isinstance(event, yaml.MappingStartEvent) else None
            parents.append(_Value(anchor=event.anchor, keys=keys))
            continue
        if isinstance(event, yaml.CollectionEndEvent):
            value = parents.pop()
            total += _BYTES_PER_VALUE
        elif isinstance(event, yaml.ScalarEvent):
            value = _Value(_BYTES_PER_VALUE + len(event.value), anchor=event.anchor, text=event.value)
            total += value.size
        elif isinstance(event, yaml.AliasEvent):
            if event.anchor not in anchors:
                raise _problem(
                    event,
                    f"*{clipped(str(event.anchor), 64)} is not an alias of an earlier, complete "
                    "value; put quotes around text that begins with *",
                )
            value = anchors[event.anchor]
            total += value.size
        else:
            continue
        if total > limit:
            raise _problem(
                event,
                f"with its aliases written out, the file is over {limit >> 20} MiB; use fewer "
                "aliases, or apply it in parts",
            )
        if value.anchor is not None:
            anchors[value.anchor] = value
        _add_child(parents[-1], value, event)


def _add_child(parent: _Value, child: _Value, event: yaml.Event) -> None:
    if child.depth > MAX_DEPTH:
        raise _problem(event, _TOO_DEEP)
    if parent.keys is not None and parent.children % 2 == 0:
        if child.text is None:
            raise _problem(event, "a key must be a name, not a list or a mapping")
        if child.text in parent.keys:
            raise _problem(event, f"{clipped(child.text, 64)} is given twice")
        parent.keys.add(child.text)
    parent.children += 1
    parent.size += child.size
    parent.depth = max(parent.depth, child.depth + 1)


def _problem(event: Any, problem: str) -> yaml.MarkedYAMLError:
    return yaml.MarkedYAMLError(problem=problem, problem_mark=event.start_mark)
