"""Interprets gpg's status lines and key listings, as specified in GnuPG's doc/DETAILS.

The exit code does not say whether a result can be used. gpg exits with 2 after it has decrypted a message with hidden
recipients, or verified one of two signatures; it exits with 0 for some truncated messages. A result is therefore
accepted only if the status lines confirm it. A failure is final only if they show a cause in the file or in the keys.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime

from raftmft.features.rules.actions.pgp_packets import DAMAGED
from raftmft.immutable import immutable
from raftmft.node.egress.errors import Failed
from raftmft.text.display import clipped

MAX_NAMED_KEYS = 5
HIDDEN_RECIPIENT = "0" * 16
_PREFIX = "[GNUPG:] "
# Error codes of libgpg-error. The bits above _CODE_MASK name the component that reports the error.
_CODE_MASK = 0xFFFF
_SYSTEM_ERROR = 0x8000
_PASSPHRASE_ERRORS = {11, 177}  # bad, missing
_ENVIRONMENT_ERRORS = {77, 78, 16383, *range(257, 282)}  # no agent, agent error, end of file, IPC
# These have no status line. The agent reports an "unknown system error" if it has no space to store a key.
_ENVIRONMENT_TEXTS = (
    "No agent running",
    "Unknown system error",
    "End of file",
    *map(
        os.strerror,
        (errno.ENOSPC, errno.EDQUOT, errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.EROFS, errno.EIO, errno.EPIPE),
    ),
)
_MISSING_PUBLIC_KEY = "9"
_SIGNATURE_ERRORS = {
    "BADSIG": "the signature by key {} is bad, so the file may have been manipulated; ask the sender to send it again",
    "REVKEYSIG": "the signer's key {} is revoked; ask the sender for a new key, and give it as signer=",
    "EXPKEYSIG": "the signer's key {} has expired; ask the sender for the renewed key, and give it as signer=",
    "EXPSIG": "the signature by key {} has expired; ask the sender to sign the file again",
}


@immutable
class GpgReport:
    """One run of gpg: the status lines as words, the other messages, and the output unless it was streamed."""

    exit_code: int
    lines: list[list[str]]
    log: list[str]
    output: bytes

    @classmethod
    def parse(cls, exit_code: int, errors: bytes, output: bytes) -> GpgReport:
        lines = [line for line in errors.decode(errors="replace").split("\n") if line]
        return cls(
            exit_code,
            [line.removeprefix(_PREFIX).split(" ") for line in lines if line.startswith(_PREFIX)],
            [line for line in lines if not line.startswith(_PREFIX)],
            output,
        )

    def all(self, keyword: str) -> list[list[str]]:
        """The arguments of each line with this keyword."""
        return [line[1:] for line in self.lines if line[0] == keyword]

    def has(self, *keywords: str) -> bool:
        """Whether any of these keywords occurs."""
        return any(line[0] in keywords for line in self.lines)

    @property
    def error_codes(self) -> set[int]:
        numbers = [words[1].partition("_")[0] for words in self.all("ERROR") + self.all("FAILURE") if len(words) > 1]
        return {int(number) & _CODE_MASK for number in numbers if number.isdecimal()} - {_CODE_MASK}

    @property
    def has_wrong_passphrase(self) -> bool:
        return self.has("BAD_PASSPHRASE", "MISSING_PASSPHRASE") or bool(self.error_codes & _PASSPHRASE_ERRORS)


@dataclass(slots=True)
class Key:
    """A primary key with its subkeys. `usable_for` has E if it can encrypt now, and S if it can sign."""

    key_id: str
    validity: str
    usable_for: str
    fingerprint: str = ""
    user_id: str = ""
    parts: list[KeyPart] = field(default_factory=list)

    @property
    def name(self) -> str:
        return f"{self.key_id} ({clipped(self.user_id, 60)})"

    def end_s(self, capability: str) -> int:
        """The Unix time from which no part can encrypt ("e") or sign ("s") because of its expiry, or 0 for never."""
        ends = [part.expires_s for part in self.parts if capability in part.capabilities and part.validity != "r"]
        last = max(ends, default=0) if all(ends) else 0
        return min(filter(None, (last, self.parts[0].expires_s)), default=0)

    def problem(self, capability: str) -> str:
        """Why the key cannot encrypt ("e") or sign ("s"); "" if it can."""
        candidates = [part for part in self.parts if capability in part.capabilities]
        if capability.upper() in self.usable_for and self.validity not in ("e", "r"):
            has_secret = any(part.has_secret and part.validity not in ("e", "r") for part in candidates)
            return "" if capability == "e" or has_secret else "has no private signing key"
        for part in (self.parts[0], *reversed(candidates)):
            if part.validity == "r":
                return "is revoked"
            if part.validity == "e":
                return f"expired on {datetime.fromtimestamp(part.expires_s, UTC):%Y-%m-%d}"
        return "cannot encrypt" if capability == "e" else "cannot sign"


@immutable
class KeyPart:
    """The primary key itself, or one subkey."""

    key_id: str
    validity: str
    capabilities: str
    expires_s: int
    has_secret: bool


def parse_keys(listing: bytes) -> list[Key]:
    """Reads the output of --with-colons."""
    keys: list[Key] = []
    for line in listing.decode(errors="replace").split("\n"):
        record, *fields = line.split(":")
        if record in ("pub", "sec"):
            keys.append(Key(key_id=fields[3], validity=fields[0], usable_for=fields[10]))
        if record in ("pub", "sec", "sub", "ssb"):
            keys[-1].parts.append(
                KeyPart(
                    key_id=fields[3],
                    validity=fields[0],
                    capabilities=fields[10],
                    expires_s=int(fields[5] or 0),
                    has_secret=fields[13:14] == ["+"],
                )
            )
        elif record == "fpr":
            keys[-1].fingerprint = keys[-1].fingerprint or fields[8]
        elif record == "uid":
            keys[-1].user_id = keys[-1].user_id or fields[8]
    return keys


def check_environment(report: GpgReport) -> None:
    """Raises a Failed that is not final if the host, rather than the input, made gpg fail."""
    if report.exit_code < 0:
        raise Failed(f"gpg was killed by signal {-report.exit_code}; check the member's memory and system log")
    if not report.exit_code:
        return
    for text in _ENVIRONMENT_TEXTS:
        if any(line.endswith(f": {text}") for line in report.log):
            raise environment_error(text)
    for code in report.error_codes:
        if code & _SYSTEM_ERROR or code in _ENVIRONMENT_ERRORS:
            raise environment_error(f"error code {code}")


def environment_error(detail: str) -> Failed:
    """The error for a failure of the host, which is retried."""
    return Failed(
        f"gpg cannot work on this member ({detail}); check that gpg-agent is installed and that /dev/shm has "
        "free space",
        is_local=True,
    )


def imported_fingerprints(report: GpgReport, option: str) -> list[str]:
    """Returns the fingerprints of the imported keys. Raises Failed if any key was left out."""
    fingerprints = list(dict.fromkeys(words[1] for words in report.all("IMPORT_OK") if len(words) > 1))
    totals = next(iter(report.all("IMPORT_RES")), None)
    if totals is None and not report.has("NODATA"):
        raise environment_error(f"exit code {report.exit_code}")
    # The totals count keys without a user ID, keys that were not imported, and version 3 keys.
    is_incomplete = totals is None or any(count != "0" for count in (totals[1], *totals[13:15]))
    if report.exit_code or is_incomplete or not fingerprints:
        # gpg's messages may quote the key, so only key IDs are taken from them.
        mentioned = [match[1] for line in report.log if (match := re.match(r"gpg: key ([0-9A-F]{16}):", line))]
        skipped = [key_id for key_id in mentioned if not any(key_id in known for known in fingerprints)]
        which = f"key {listed(skipped)}" if skipped else "a key"
        raise Failed(
            f"gpg cannot import {which} in {option}=: it is damaged, unsupported or has no user ID; export it "
            "again with gpg --armor",
            final=True,
        )
    return fingerprints


def has_session_key(report: GpgReport) -> bool:
    """Whether gpg got as far as decrypting the data."""
    if report.has("DECRYPTION_KEY", "DECRYPTION_OKAY"):
        return True
    return report.has("DECRYPTION_INFO") and not report.has_wrong_passphrase  # encrypted with a passphrase


def check_decryption(report: GpgReport, *, is_protected: bool, needs_mdc: bool) -> None:
    """Raises Failed unless the message was decrypted completely, and its integrity check, if it has one, passed."""
    if not report.has("END_DECRYPTION"):
        raise environment_error(f"exit code {report.exit_code}")
    if needs_mdc and not is_protected:
        raise Failed(
            "the message has no integrity protection (MDC); ask the sender to enable it, or accept such "
            "messages with mdc=no",
            final=True,
        )
    # With --ignore-mdc-error, gpg reports DECRYPTION_OKAY even for a wrong MDC, and only omits GOODMDC.
    if (
        not report.has("DECRYPTION_OKAY")
        or report.has("DECRYPTION_FAILED", "BADMDC", "PLAINTEXT")
        or (is_protected and not report.has("GOODMDC"))
    ):
        raise Failed(DAMAGED, final=True)


def check_signatures(report: GpgReport, keys: Iterable[Key]) -> None:
    """Raises Failed unless one signature is good, and none is bad or made by a revoked key. gpg reports an expiry in
    place of a revocation if both apply, so `keys` must list the signers if anything has expired.
    """
    revoked = {part.key_id for key in keys for part in key.parts if "r" in (key.validity, part.validity)}
    expired = [words[0] for words in report.all("EXPKEYSIG") + report.all("EXPSIG")]
    if both := revoked.intersection(expired):
        raise Failed(_SIGNATURE_ERRORS["REVKEYSIG"].format(listed(sorted(both))), final=True)
    if report.has("GOODSIG") and not report.has("BADSIG", "REVKEYSIG"):
        return
    for keyword, text in _SIGNATURE_ERRORS.items():
        if signatures := report.all(keyword):
            raise Failed(text.format(listed(words[0] for words in signatures)), final=True)
    unchecked = report.all("ERRSIG")
    if unsupported := [words[0] for words in unchecked if words[5] != _MISSING_PUBLIC_KEY]:
        raise Failed(
            f"gpg cannot check the signature by key {listed(unsupported)}, for example because it uses MD5 or "
            "is older than the key; ask the sender to check their PGP settings",
            final=True,
        )
    if unchecked:
        raise Failed(
            f"the file is signed by the unknown key {listed(words[0] for words in unchecked)}; if that is the "
            "sender's, add it to signer=",
            final=True,
        )
    raise Failed("the file's signature is damaged; ask the sender to send it again", final=True)


def check_encryption(report: GpgReport, *, signer: Key | None) -> None:
    """Raises Failed unless the message is complete, addressed to all recipients, and signed if there is a signer."""
    if signer and report.has_wrong_passphrase:
        raise wrong_passphrase([signer])
    for keyword, option in (("INV_RECP", "key"), ("INV_SGNR", "signer")):
        if refused := report.all(keyword):
            raise Failed(
                f"gpg cannot use key {listed(words[-1] for words in refused)} in {option}=; replace it", final=True
            )
    is_complete = report.has("END_ENCRYPTION") and (signer is None or report.has("SIG_CREATED"))
    if not is_complete or report.has("FAILURE") or report.exit_code:  # a failed final write has no status line
        reason = clipped(report.log[-1], 200) if report.log else f"exit code {report.exit_code}"
        raise Failed(f"gpg did not finish encrypting: {reason}")


def wrong_passphrase(keys: Iterable[Key]) -> Failed:
    """The final error for keys that cannot be unlocked."""
    return Failed(
        f"the passphrase of key {listed(key.key_id for key in keys)} is wrong or missing; give it as passphrase=@FILE",
        final=True,
    )


def listed(names: Iterable[str]) -> str:
    """Joins distinct names for an error message, at most MAX_NAMED_KEYS of them."""
    unique = list(dict.fromkeys(names))
    omitted = len(unique) - MAX_NAMED_KEYS
    return ", ".join(unique[:MAX_NAMED_KEYS]) + (f" and {omitted} more" if omitted > 0 else "")
