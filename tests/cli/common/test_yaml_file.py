"""A small YAML file cannot stand for a huge one, while ordinary anchors and merges work."""

from __future__ import annotations

import tracemalloc

import click
import pytest

from raftmft.cli.cluster.apply import read_document

MAX_MEMORY_BYTES = 2 << 20


def chain(link: str, first: str = "[x]", length: int = 12) -> str:
    """Each anchor is `link`, in which * is an alias of the anchor before."""
    return f"a0: &a0 {first}\n" + "".join(f"a{n}: &a{n} {link.replace('*', f'*a{n - 1}')}\n" for n in range(1, length))


NINE = ", ".join("*" * 9)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        pytest.param(chain(f"[{NINE}]"), "aliases written out", id="values"),
        pytest.param(chain(f"[{NINE}]") + "? *a11\n: x", "aliases written out", id="key"),
        pytest.param(chain("{? [*, *, *] : x}"), "key must be a name", id="keys"),
        pytest.param(chain(f"{{<<: [{NINE}]}}", "{k: v}"), "aliases written out", id="merges"),
        pytest.param(
            f"a: &a {'x' * 2000}\nb: &b [{'*a, ' * 99}]\nc: [{'*b, ' * 99}]", "aliases written out", id="text"
        ),
        pytest.param(chain("[*]", length=5000), "nested more than", id="depth by aliases"),
        pytest.param("a: " + "[" * 100_000, "nest", id="flow depth"),
        pytest.param("- " * 100_000 + "x", "nested more than", id="block depth"),
        pytest.param("a: &a {<<: *a}", "not an alias of an earlier", id="circle"),
        pytest.param("a: &a x\nb: {*a : 1, x: 2}", "x is given twice", id="twice by alias"),
        pytest.param("a: !!bool maybe", "tag", id="tag"),
    ],
)
def test_a_hostile_file_gets_a_one_line_error_with_little_memory(text: str, says: str) -> None:
    data = text.encode()
    tracemalloc.start()
    try:
        with pytest.raises(click.UsageError, match=says) as caught:
            read_document(data, "f")
        assert tracemalloc.get_traced_memory()[1] < MAX_MEMORY_BYTES
    finally:
        tracemalloc.stop()
    assert "\n" not in caught.value.message and len(caught.value.message) < 200


def test_anchors_and_merges_work() -> None:
    text = (
        "users:\n  a: &plain {note: &name x, max_files: 1}\n  b: &more {<<: *plain, max_files: 2}\n"
        "  *name : {<<: [*more, *plain], enabled: no}\n" + "".join(f"  u{n}: *more\n" for n in range(1000))
    )
    users = read_document(text.encode(), "f")["users"]
    assert users["x"] == {"note": "x", "max_files": "2", "enabled": "no"} and users["u999"] == users["b"]
