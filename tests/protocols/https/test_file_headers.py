"""Conditional requests and ranges follow RFC 9110, and no name can become more than a name in a header or a zip."""

import ntpath
import posixpath
import unicodedata
from email.message import Message
from email.utils import formatdate

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmft.protocols.https.files import conditions, zip_plan
from raftmft.protocols.https.files.formats import attachment_headers, name_for_saving
from raftmft.protocols.https.http.responses import HttpError, encode_head
from tests.support import tiers

pytestmark = pytest.mark.slow

fuzzed = settings(max_examples=tiers.scaled(100, 20_000), derandomize=not tiers.IN_SOAK, deadline=None, database=None)
VERSION = 0x1F
TAG = '"1f"'
MTIME = 784_111_777
AT = "Sun, 06 Nov 1994 08:49:37 GMT"
BEFORE = "Sun, 06 Nov 1994 08:49:36 GMT"


def texts_of(*pieces):
    """Header values that consist of meaningful pieces and of any characters."""
    return st.lists(st.sampled_from(pieces) | st.characters(max_codepoint=255), max_size=8).map("".join)


def names_of(*pieces):
    return st.lists(st.sampled_from(pieces) | st.binary(max_size=2), min_size=1, max_size=5).map(b"".join).filter(bool)


def status_of(headers):
    try:
        return 304 if conditions.is_not_modified(headers, VERSION, MTIME) else 200
    except HttpError as error:
        return error.status


@pytest.mark.parametrize(
    ("status", "headers"),
    [
        (200, {"if-match": f'"a,b" , ,{TAG},'}),
        (200, {"if-match": "*"}),
        (412, {"if-match": f"W/{TAG}"}),
        (412, {"if-match": '"01f"'}),
        (412, {"if-match": ""}),
        (400, {"if-match": "1f"}),
        (400, {"if-match": f"{TAG} {TAG}"}),
        (400, {"if-none-match": ",".join([TAG] * (conditions.MAX_TAGS + 1))}),
        (304, {"if-none-match": f"W/{TAG}"}),
        (304, {"if-none-match": "*"}),
        (200, {"if-none-match": '"20"'}),
        (304, {"if-modified-since": AT}),
        (200, {"if-modified-since": BEFORE}),
        (200, {"if-modified-since": f"{AT}, {AT}"}),
        (200, {"if-unmodified-since": AT}),
        (412, {"if-unmodified-since": BEFORE}),
        (200, {"if-unmodified-since": "no"}),
        (200, {"if-match": TAG, "if-unmodified-since": BEFORE}),
        (200, {"if-none-match": '"20"', "if-modified-since": AT}),
        (412, {"if-match": '"20"', "if-none-match": TAG}),
    ],
)
def test_preconditions_are_evaluated_in_the_order_of_the_rfc(status, headers):
    assert status_of(headers) == status


@pytest.mark.parametrize(
    ("wanted", "expected"),
    [
        ("bytes=0-0", (0, 1)),
        ("BYTES=9-", (9, 10)),
        ("bytes=-3", (7, 10)),
        ("bytes=-30", (0, 10)),
        (f"bytes={'0' * 5000}2-{'9' * 5000}", (2, 10)),
        ("bytes=10-", 416),
        ("bytes=-0", 416),
        ("bytes=3-2", None),
        ("bytes=0-1,3-4", None),
        ("bytes=-", None),
        ("lines=0-1", None),
        ("bytes=\xb2-", None),
    ],
    ids=lambda x: str(x)[:16],
)
def test_one_range_is_served_and_anything_else_is_ignored(wanted, expected):
    try:
        assert conditions.range_of({"range": wanted}, VERSION, 10) == expected
    except HttpError as error:
        assert (error.status, error.headers) == (expected, {"content-range": "bytes */10"})


@pytest.mark.parametrize("validator", [f"W/{TAG}", '"20"', AT])
def test_only_the_strong_entity_tag_continues_a_download(validator):
    assert conditions.range_of({"range": "bytes=1-", "if-range": TAG}, VERSION, 10) == (1, 10)
    assert conditions.range_of({"range": "bytes=1-", "if-range": validator}, VERSION, 10) is None


def test_all_three_formats_of_a_date_are_read():
    dates = (AT, "Sunday, 06-Nov-94 08:49:37 GMT", "Sun Nov  6 08:49:37 1994", "Sun, 31 Nov 1994 08:49:37 GMT")
    assert list(map(conditions.parse_date, dates)) == [MTIME, MTIME, MTIME, None]


@fuzzed
@given(texts_of("bytes=", "-", ",", "0", "7", "9" * 30), st.integers(0, 20))
def test_any_range_is_inside_the_file(text, size):
    try:
        part = conditions.range_of({"range": f"bytes={text}"}, VERSION, size)
    except HttpError as error:
        assert error.status == 416
    else:
        assert part is None or 0 <= part.start < part.end <= size


@fuzzed
@given(texts_of('"', "W/", ",", " ", "*", TAG, f'"{"f" * 16}"'))
def test_any_list_of_tags_is_read_or_refused(text):
    try:
        versions = conditions.parse_tags(text, accepts_weak=True)
    except HttpError as error:
        assert error.status == 400
    else:
        assert all(0 < version < 1 << 63 and conditions.entity_tag(version) in text for version in versions)


@fuzzed
@given(st.integers(0, 253_402_300_799), st.integers(0, 28), texts_of("0", "9", " "))
def test_any_date_is_read_or_ignored(seconds, at, noise):
    text = formatdate(seconds, usegmt=True)
    assert conditions.parse_date(text) == seconds
    assert isinstance(conditions.parse_date(text[:at] + noise + text[at + len(noise) :]), int | None)


@fuzzed
@given(names_of(b'"', b"\r\n", b";", b"\\", b"%41", b"\xff", "\u202e".encode(), "ü".encode(), b"a"))
def test_a_name_stays_one_parameter_of_its_header(name):
    headers = attachment_headers(name)
    encode_head(200, headers, [])
    parsed = Message()
    parsed["content-disposition"] = headers["content-disposition"]
    kind, *parameters = parsed.get_params(header="content-disposition")
    assert kind == ("attachment", "") and {key for key, _ in parameters} == {"filename"}
    value = parameters[-1][1]
    assert (value if isinstance(value, str) else value[2].encode("latin-1").decode()) == name_for_saving(name)


@fuzzed
@given(
    st.lists(
        names_of(
            b".", b" ", b"\\", b"C:", b"a", b"A", b"_", b" (2)", b"nul", b"\xff", "é".encode(), "e\u0301".encode()
        ),
        max_size=8,
    )
)
def test_entry_names_are_distinct_and_stay_in_their_directory_on_any_system(names):
    entry_names = zip_plan.EntryNames()
    given_names = [entry_names.add(name) for name in names]
    assert len({unicodedata.normalize("NFC", name).lower() for name in given_names}) == len(names)
    for name in given_names:
        assert name == name.rstrip(". ") != "" and name.lower().partition(".")[0] != "nul"
        assert posixpath.split(posixpath.join("/to", name)) == ("/to", name)
        assert ntpath.split(ntpath.join("D:\\to", name)) == ("D:\\to", name)


@pytest.mark.parametrize(("name", "count"), [("a", zip_plan.MAX_ENTRIES), ("a" * 4096, 512)], ids=["many", "long"])
def test_the_entries_of_an_archive_are_bounded(name, count):
    plan = zip_plan.ZipPlan()
    entry = zip_plan.Planned(name, (), b"a", 0, 0)
    for number in range(count):
        plan.add(entry, "link" if number % 2 else "file")
    with pytest.raises(HttpError, match="select fewer"):
        plan.add(entry, "file")
