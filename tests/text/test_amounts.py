"""Sizes, durations, times and addresses as people write them: the one value that is meant, or both that can be."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from raftmft.text.addresses import network_text, networks_text
from raftmft.text.amounts import duration_of, duration_text, moment_of, size_of

NOW = datetime(2026, 12, 21, 7, tzinfo=UTC)
GIB = 1 << 30
H = 3600
D = 86_400


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("50GiB", 50 * GIB),
        ("500MB", 500_000_000),
        ("1048576", 1 << 20),
        ("1.5 TiB", 1536 * GIB),
        ("0", 0),
        ("50G", 50 * GIB),
        ("50 GB", 50 * 10**9),
        ("50gib", 50 * GIB),
        ("50Gi", 50 * GIB),
        ("50,5 GiB", 101 * GIB // 2),
        ("1.5T", 1536 * GIB),
        ("1.500.000", 1_500_000),
        ("1,500,000", 1_500_000),
        ("1 500 000 kB", 1_500_000_000),
        ("1'000'000", 1_000_000),
        ("1.500,5 MB", 1_500_500_000),
        ("1,500.5 MB", 1_500_500_000),
        ("0.500 GiB", GIB // 2),
        ("\u00a050\u00a0GiB\n", 50 * GIB),
    ],
)
def test_sizes(text: str, size: int) -> None:
    assert size_of(text) == size


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90s", 90),
        ("30m", 1800),
        ("12h", 12 * H),
        ("7d", 7 * D),
        ("0s", 0),
        ("30 d", 30 * D),
        ("30days", 30 * D),
        ("1w", 7 * D),
        ("1h30m", 5400),
        ("90 min", 5400),
        ("1 day, 12 hours", 36 * H),
        ("1.5h", 5400),
        ("1,5 h", 5400),
        ("12H", 12 * H),
        ("6m", 360),
        ("6mo", 184 * D),
        ("6 Months", 184 * D),
        ("1 month", 31 * D),
        ("1yr", 366 * D),
        ("12 months", 366 * D),
        ("7y", 2557 * D),
        ("7 years", 2557 * D),
        ("1y6mo", 550 * D),
        ("1.5y", 550 * D),
        ("0.5mo", 16 * D),
        ("1 month, 2 weeks", 45 * D),
    ],
)
def test_durations(text: str, seconds: int) -> None:
    assert duration_of(text) == seconds


def test_a_duration_in_months_covers_the_longest_calendar_span_with_at_most_one_extra_day() -> None:
    firsts = [datetime(2024 + month // 12, month % 12 + 1, 1) for month in range(48 + 120)]
    for months in range(1, 121):
        longest_s = max(firsts[start + months] - firsts[start] for start in range(48)).total_seconds()
        assert 0 <= duration_of(f"{months}mo") - longest_s <= D, months


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("6m", "6 minutes"),
        ("90m", "1 hour 30 minutes"),
        ("180d", "180 days"),
        ("6mo", "184 days (6 months)"),
        ("7y", "2557 days (7 years)"),
        ("0s", "0 seconds"),
    ],
)
def test_durations_are_formatted_in_words(text: str, words: str) -> None:
    assert duration_text(duration_of(text)) == words


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2027-03-01T18:00:00Z", "2027-03-01T18:00:00+00:00"),
        ("2027-03-01T18:00:00+01:00", "2027-03-01T18:00:00+01:00"),
        ("2027-03-01 18:00", "2027-03-01T18:00:00+00:00"),
        ("20270301T180000Z", "2027-03-01T18:00:00+00:00"),
        ("1.3.2027 8:30", "2027-03-01T08:30:00+00:00"),
        ("2027/3/1 18:00 UTC", "2027-03-01T18:00:00+00:00"),
        ("30d", "2027-01-20T07:00:00+00:00"),
        ("1 week", "2026-12-28T07:00:00+00:00"),
        *[
            (day, "2027-03-01T23:59:59+00:00")
            for day in ("2027-03-01", "2027-3-1", "01.03.2027", "1.3.2027", "2027/03/01", "20270301", "2027-W09-1")
        ],
        ("13/04/2027", "2027-04-13T23:59:59+00:00"),
        ("04/13/2027", "2027-04-13T23:59:59+00:00"),
        ("3/3/2027", "2027-03-03T23:59:59+00:00"),
    ],
)
def test_an_end_time_is_parsed_and_a_date_includes_its_whole_day(text: str, expected: str) -> None:
    """A day without an hour counts to its end."""
    assert moment_of(text, NOW, day=timedelta(days=1, seconds=-1)).isoformat() == expected


def test_a_start_time_is_a_date_or_a_duration_before_now() -> None:
    assert moment_of("2h", NOW, back=True) == NOW - timedelta(hours=2)
    assert moment_of("2026-12-01", NOW, back=True) == datetime(2026, 12, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("read", "text", "one", "other"),
    [
        (size_of, "1.500 GiB", "1.5 GiB", "1500 GiB"),
        (size_of, "1,500", "1.5", "1500"),
        (duration_of, "1.500d", "1.5d", "1500d"),
        (duration_of, "1M", "1 minute", "1 month"),
        (lambda text: moment_of(text, NOW), "03/04/2027", "2027-04-03", "2027-03-04"),
        (lambda text: moment_of(text, NOW), "3-4-2027", "2027-04-03", "2027-03-04"),
    ],
)
def test_an_ambiguous_value_is_refused_with_both_interpretations(read: Any, text: str, one: str, other: str) -> None:
    with pytest.raises(ValueError) as refusal:
        read(text)
    assert f"'{text}' can be {one} or {other}" in str(refusal.value)


@pytest.mark.parametrize("text", ["", " ", "many", "-5GiB", "5 XiB", "NaN", "1.", "5..5", "1.5.2", "12%", "9" * 400])
def test_invalid_sizes_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not a size; write"):
        size_of(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "90",
        "1h30",
        "soon",
        "2 moons",
        "-5d",
        "1.3.27",
        "31.02.2027",
        "2027-13-01",
        "2027",
        "99999999w",
        "9" * 400 + "d",
        "2027-03-01 6pm",
    ],
)
def test_invalid_times_and_durations_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not a time; write"):
        moment_of(text, NOW)
    with pytest.raises(ValueError):
        duration_of(text if text != "99999999w" else "")


@pytest.mark.parametrize(
    ("text", "network"),
    [
        ("[2001:db8::1]", "2001:db8::1"),
        ("[2001:db8::1]:50122", "2001:db8::1"),
        ("[2001:db8::]/32", "2001:db8::/32"),
        ("[2001:db8::/32]", "2001:db8::/32"),
        ("192.0.2.7:50122", "192.0.2.7"),
        (" '192.0.2.0 / 24' ", "192.0.2.0/24"),
        ("2001:db8::1", "2001:db8::1"),
        ("gate:22", "gate:22"),
        ("", ""),
    ],
)
def test_pasted_addresses_are_normalized(text: str, network: str) -> None:
    assert network_text(text) == network


def test_network_lists_are_normalized() -> None:
    assert networks_text("10.0.0.0/8; [2001:db8::]/32\n!10.1.2.3, ! 10.1.2.4") == (
        "10.0.0.0/8,2001:db8::/32,!10.1.2.3,!10.1.2.4"
    )
    assert networks_text(" , ;") == ""
