"""Decides what a virus scanner's response means: clean, refused or inconclusive. No I/O.

RFC 3507 defines no verdicts. Scanners use extension headers, and put "nothing found" and "could not scan" into the same
headers as the name of a threat. They also answer their own failures with the same kind of page as a blocked file.

A refusal may delete an acknowledged file, and an inconclusive result only keeps it waiting. Every response that is
ambiguous or contradicts itself is therefore inconclusive.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum, auto

from raftmft.core.inspection.verdicts import ENCRYPTED, TOO_LARGE
from raftmft.immutable import immutable


class Outcome(Enum):
    """Only CLEAN publishes a file, and only REFUSED may delete it."""

    CLEAN = auto()
    REFUSED = auto()
    INCONCLUSIVE = auto()


@immutable
class ScanResult:
    """`reason` is one line for the client and the audit log; for a clean file, it is empty or a caveat."""

    outcome: Outcome
    reason: str = ""


class Body(Enum):
    """How the content that the scanner returns compares with the file."""

    SAME = auto()
    TRUNCATED = auto()
    REPLACED = auto()


@immutable
class Head:
    """The status line and the headers of an ICAP or HTTP response. Folded values keep their line breaks."""

    status: int
    phrase: str
    headers: tuple[tuple[str, str], ...]

    @classmethod
    def parse(cls, text: str, protocol: str) -> Head:
        """Raises ValueError unless the text begins with a status line of `protocol`, which is ICAP or HTTP."""
        first, *lines = re.split(r"\r\n(?![ \t])", text)
        if not (status := re.match(rf"{protocol}/1\.[01] (\d{{3}})\b(.*)", first)):
            raise ValueError(f"the response is not {protocol}; check the url")
        fields = (line.partition(":") for line in lines)
        headers = tuple((name.strip().lower(), value.strip()) for name, _, value in fields)
        return cls(int(status[1]), status[2].strip(), headers)

    def values(self, *names: str) -> list[str]:
        """Returns the values of all headers with these lower-case names."""
        return [value for name, value in self.headers if name in names]


BLOCKED = "the scanner blocks it"
BLOCKING_STATUS = (403, 451)
_CONTAINER_VIOLATION = re.compile(r"\btype\s*=\s*2\b", re.IGNORECASE)
_NAME_HEADERS = ("x-virus-id", "x-virus-name", "x-fsecure-infection-name")
_RESULT_HEADERS = ("x-response-info", "x-fsecure-scan-result")
_REASON_HEADERS = (
    "x-response-desc",
    "x-response-description",
    "x-blocked-reason",
    "x-block-reason",
    "x-mwg-block-reason",
    "x-blocked",
)
_THREAT_HEADERS = ("x-infection-found", *_NAME_HEADERS, "x-violations-found")

_NOTHING_FOUND = re.compile(
    r"|0|no|none|null|nil|n a|false|ok|passed|allowed|success|not (found|detected|infected)|"
    r"((file|content) (is )?)?clean|nothing (found|detected)|"
    r"no ?(known )?(threat|virus|viruse|malware|infection|violation|error)s?( (was|were))?( (found|detected))?"
)
_FAILURE = re.compile(
    r"\b(errors?|fail(s|ed|ures?)?|time ?out|timed out|unavailable|busy|overloaded|licen[cs]e[ds]?|unlicensed|expired|"
    r"aborted|cancell?ed|skipped|bypassed|unscann(ed|able)|not (be )?(scanned|scannable|supported|available|checked)|"
    r"(unable to|can ?not|can t|could not|couldn t) (scan|connect|process|open|read|load)|unsupported|"
    r"encrypted|password|corrupt(ed)?|malformed|exceed(s|ed)|too (large|big|many|deep)|size limit|container|"
    r"out of memory|missing|unauthori[sz]ed|authentication)\b"
)
_DETECTION = re.compile(r"(?<!no )(?<!not )\b(infect(ed|ion)|(virus|malware|threat)( was)? (found|detected))\b")
_SIGNATURE_NAME = re.compile(r"\S*\w[./!]\w\S*")
_CLAMAV_UNSCANNED = re.compile(r"Heuristics\.(Limits\.Exceeded|Encrypted)\b")
_LASTING_CAUSES = {
    ENCRYPTED: re.compile(r"\b(encrypted|password protected)\b"),
    TOO_LARGE: re.compile(
        r"\b(limits exceeded max (?!scan time)|too (large|big|deep)|size (limit|violation)|http 413)"
    ),
}
"""The failures that depend only on the file. A limit of time, connections or licenses may not apply the next time."""
_MARKUP = re.compile(r"<(style|script)\b.*?(</\1>|\Z)|<[^<>]*>", re.DOTALL | re.IGNORECASE)


def from_headers(head: Head) -> ScanResult | None:
    """Returns the threat or the scanner's failure that the headers report, or None if they report neither."""
    for name in _THREAT_HEADERS:  # the most specific header that reports anything decides
        results = [result for value in head.values(name) for result in _findings(name, value)]
        if results:
            return next((result for result in results if result.outcome is Outcome.REFUSED), results[0])
    reasons = head.values(*_RESULT_HEADERS, *_REASON_HEADERS)
    failures = [text for text in reasons if _is_failure(text)]
    failures += [f"error {code}" for code in head.values("x-error-code") if not _is_nothing(code)]
    if failures:
        return unscanned(failures[0])
    detections = [text for text in reasons if _DETECTION.search(_words(text))]
    return ScanResult(Outcome.REFUSED, _one_line(detections[0])) if detections else None


def from_status(icap: Head) -> ScanResult:
    """Judges a response that has neither a finding nor an encapsulated HTTP response."""
    if icap.status == 204:
        return _accepted(icap)
    return ScanResult(
        Outcome.INCONCLUSIVE,
        f"the scanner answered {icap.status} without a verdict; check the service "
        "name in the url and the scanner's log",
    )


def from_page(icap: Head, http: Head, body: Body, page: str) -> ScanResult:
    """Judges an encapsulated HTTP response whose headers have no finding. `page` is the beginning of its body."""
    if http.status == 200 and body is Body.SAME:
        return _accepted(icap)
    if http.status not in (200, *BLOCKING_STATUS) or _is_failure(http.phrase):
        return unscanned(f"HTTP {http.status} {http.phrase}")
    if http.status == 200 and body is Body.TRUNCATED:
        return unscanned("it returned only part of the file")
    says_clean = [
        *icap.values(*_THREAT_HEADERS),
        *http.values(*_THREAT_HEADERS),
        *filter(_is_nothing, icap.values(*_RESULT_HEADERS)),
    ]
    if any(says_clean):
        return ScanResult(
            Outcome.INCONCLUSIVE, "the scanner reported no threat, but blocked or changed the file; see its log"
        )
    text = _words(_MARKUP.sub(" ", page))
    if (failure := _FAILURE.search(text)) and not _DETECTION.search(text):
        return unscanned(f"its response page says '{failure[0]}'")
    return ScanResult(Outcome.REFUSED, BLOCKED)


def is_unscanned_by_clamav(output: str) -> bool:
    """Whether the only findings in the output of clamscan or clamdscan are files that it could not look into."""
    findings = [line for line in output.splitlines() if line.rstrip().endswith(" FOUND")]
    return bool(findings) and all(_CLAMAV_UNSCANNED.search(line) for line in findings)


def unscanned(why: str) -> ScanResult:
    """Returns the result for a scanner's own words about a failure. Its reason begins with any lasting cause."""
    for cause, pattern in _LASTING_CAUSES.items():
        if pattern.search(_words(why)):
            return ScanResult(Outcome.INCONCLUSIVE, f"{cause} ({_one_line(why)})")
    return ScanResult(Outcome.INCONCLUSIVE, f"the scanner could not scan the file ({_one_line(why)}); see its log")


def _accepted(icap: Head) -> ScanResult:
    if "blocked" in map(_words, icap.values(*_RESULT_HEADERS)):
        return ScanResult(Outcome.INCONCLUSIVE, "the scanner both accepted and blocked the file; see its log")
    return ScanResult(Outcome.CLEAN)


def _findings(header: str, value: str) -> Iterator[ScanResult]:
    is_container = header == "x-infection-found" and _CONTAINER_VIOLATION.search(value)
    for name in _threat_names(header, value):
        if is_container or _is_failure(name) or _words(name) == "unknown":
            yield unscanned(name or value)
        elif not _is_nothing(name):
            yield ScanResult(Outcome.REFUSED, _one_line(name))


def _threat_names(header: str, value: str) -> list[str]:
    if header == "x-infection-found" and "=" in value:  # Type=0; Resolution=2; Threat=NAME;
        threat = re.search(r"\bthreat\s*=([^;]*)", value, re.IGNORECASE)
        return [threat[1].strip() if threat else "a threat without a name"]
    if header == "x-violations-found" and (count := re.match(r"\d+", value)):
        if not count[0].strip("0"):
            return []
        # The count is followed by four lines for each violation: file name, description, ID and disposition.
        descriptions = [line.strip() for line in value.split("\r\n")[2::4]]
        return [text for text in descriptions if not _is_nothing(text)] or [f"violations found: {value}"]
    return [value.strip('"')]


def _is_failure(text: str) -> bool:
    """The name of a signature, such as Trojan.Encrypted.Gen, is a detection whatever words it contains."""
    if _CLAMAV_UNSCANNED.match(text):
        return True
    return not _SIGNATURE_NAME.fullmatch(text) and not _is_nothing(text) and bool(_FAILURE.search(_words(text)))


def _is_nothing(text: str) -> bool:
    return bool(_NOTHING_FOUND.fullmatch(_words(text)))


def _words(text: str) -> str:
    """Returns lower-case words with single spaces, also for ScanError and scan_error."""
    return " ".join(re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", text).lower()))


def _one_line(text: str) -> str:
    return " ".join(text.split())
