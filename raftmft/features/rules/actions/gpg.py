"""Runs the host's gpg in a temporary home directory, which is in memory where the host allows that.

gpg-agent is started by the import of a private key, and stopped before the directory is removed.
"""

from __future__ import annotations

import os
import re
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator
from contextlib import ExitStack, aclosing, asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from raftmft.features.rules.actions.gpg_status import (
    GpgReport,
    Key,
    check_environment,
    environment_error,
    imported_fingerprints,
    parse_keys,
)
from raftmft.node.egress import running
from raftmft.node.egress.errors import Failed
from raftmft.text.encodings import unquoted

MEMORY = "/dev/shm"
MAX_AGENT_STOP_S = 2.0
_BOM = "\ufeff"
_KEY_BLOCK = re.compile(
    r"-----BEGIN PGP (PUBLIC|PRIVATE) KEY BLOCK-----(.*?)(?:-----END PGP|(?=-----BEGIN PGP)|\Z)", re.DOTALL
)
# Without s2k-count, each new agent spends a second on measuring the processor.
_AGENT_CONFIGURATION = "s2k-count 65536\ndisable-scdaemon\n"


class Gpg:
    """gpg with a keyring of its own."""

    def __init__(self, home: Path) -> None:
        self._home = home

    async def run(
        self,
        *arguments: str,
        stdin: AsyncIterable[bytes] | None = None,
        sink: running.Sink | None = None,
        starts_agent: bool = False,
    ) -> GpgReport:
        """Raises a Failed that is not final if the host made gpg fail; the caller judges everything else."""
        # Status lines go to a pipe, because gpg does not notice when a full disk truncates a status file.
        # An agent that has died is not restarted, so that its death can be told from a missing key afterwards.
        ran = await running.run(
            [
                "gpg",
                "--homedir",
                str(self._home),
                "--batch",
                "--no-tty",
                "--no-options",
                "--disable-dirmngr",
                "--trust-model",
                "always",
                "--pinentry-mode",
                "loopback",
                "--passphrase-file",
                f"{self._home}/passphrase",
                "--status-fd",
                "2",
                *([] if starts_agent else ["--no-autostart"]),
                *arguments,
            ],
            stdin,
            sink=sink,
        )
        report = GpgReport.parse(ran.status, ran.errors, ran.output)
        check_environment(report)
        return report

    async def run_on_message(
        self, *arguments: str, stdin: AsyncIterable[bytes], sink: running.Sink | None = None
    ) -> GpgReport:
        """As `run`, but discards gpg's log, which quotes the sender's input and must not mix with the status lines."""
        return await self.run("--log-file", os.devnull, *arguments, stdin=stdin, sink=sink)

    async def verify(self, packets: AsyncIterable[bytes]) -> GpgReport:
        """Checks every signature of a signed message."""

        async def discard(_log: bytes) -> None:
            pass

        # In batch mode, newer versions stop at the first signature by an unknown key. Otherwise gpg 2.2 ignores
        # --log-file, so the log goes to standard output.
        return await self.run("--no-batch", "--logger-fd", "1", "--verify", stdin=packets, sink=discard)

    async def import_keys(self, option: str, text: str) -> list[str]:
        """Imports every armored key in the value of an option, and returns the fingerprints. Raises Failed."""
        armor = _key_blocks(text)
        if "\n\n-----END" in armor:  # newer versions of gpg skip it silently
            raise Failed(
                f"gpg cannot import an empty key block in {option}=; export the key again with gpg --armor", final=True
            )
        _write(self._home / option, armor)
        report = await self.run("--import", str(self._home / option), starts_agent="PRIVATE KEY" in armor)
        return imported_fingerprints(report, option)

    async def list_keys(self, fingerprints: list[str], *, private: bool = False) -> list[Key]:
        """Lists imported keys; with `private`, those that have a private part. Raises Failed if there are none."""
        report = await self.run("--with-colons", "--list-secret-keys" if private else "--list-keys")
        keys = [key for key in parse_keys(report.output) if key.fingerprint in fingerprints]
        if not keys or (not private and len(keys) < len(fingerprints)):
            raise environment_error("the imported keys have disappeared")
        return keys

    async def show_keys(self, option: str, text: str) -> list[Key]:
        """Lists the keys in the value of an option, without storing them or starting an agent. Raises Failed."""

        async def armor() -> AsyncGenerator[bytes]:
            yield _key_blocks(text).encode()

        async with aclosing(armor()) as stdin:
            report = await self.run("--with-colons", "--import-options", "show-only", "--import", stdin=stdin)
        if not (keys := parse_keys(report.output)):
            raise Failed(f"gpg finds no key in {option}=; export the key again with gpg --armor", final=True)
        return keys

    async def can_unlock(self, key: Key) -> bool:
        report = await self.run("--dry-run", "--change-passphrase", key.fingerprint)
        return not report.has_wrong_passphrase


@asynccontextmanager
async def temporary_gpg(passphrase: str) -> AsyncIterator[Gpg]:
    """Only the first line of `passphrase` counts."""
    with ExitStack() as stack:
        try:
            home = Path(
                stack.enter_context(
                    TemporaryDirectory(
                        prefix="raftmft-gpg-",
                        dir=MEMORY if os.access(MEMORY, os.W_OK) else None,
                        ignore_cleanup_errors=True,
                    )
                )
            )
        except OSError as error:
            raise _not_writable(error) from None
        _write(home / "passphrase", passphrase.removeprefix(_BOM).partition("\n")[0].removesuffix("\r"))
        _write(home / "gpg-agent.conf", _AGENT_CONFIGURATION)
        try:
            yield Gpg(home)
        finally:
            await _stop_agent(home)


async def _stop_agent(home: Path) -> None:
    """An agent normally exits when its directory is removed, but that of gpg 2.5 sometimes stays, with the keys."""
    with trio.move_on_after(MAX_AGENT_STOP_S, shield=True), suppress(OSError, trio.BrokenResourceError):
        async with await trio.open_unix_socket(home / "S.gpg-agent") as agent:
            await agent.send_all(b"KILLAGENT\n")
            async for _reply in agent:
                pass


def _write(path: Path, text: str) -> None:
    try:
        path.write_bytes(text.encode())
    except OSError as error:
        raise _not_writable(error) from None


def _not_writable(error: OSError) -> Failed:
    return environment_error(error.strerror or type(error).__name__)


def _key_blocks(text: str) -> str:
    """Returns the armored keys in a text, without what editors, mail programs and concatenation do to them."""
    blocks = []
    for kind, body in _KEY_BLOCK.findall(unquoted(text)):
        lines = [line.strip() for line in body.splitlines() if line.strip() and ":" not in line]  # headers have a colon
        blocks += [f"-----BEGIN PGP {kind} KEY BLOCK-----", "", *lines, f"-----END PGP {kind} KEY BLOCK-----", ""]
    return "\n".join(blocks)
