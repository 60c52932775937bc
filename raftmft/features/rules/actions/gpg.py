"""Runs the host's gpg in a temporary home directory, which is in memory where the host allows that.

gpg-agent is started by the import of a private key, and stopped before the directory is removed. Setting up a
keyring costs more than a small file does, so it is kept for the next file that needs exactly the same keys.

A shell removes the keyring when its input ends, and so also if the node is killed. If the shell is killed too, as by
systemd, the next start of the node removes the directories that are not locked.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import subprocess
import time
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, asynccontextmanager, suppress
from functools import partial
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
from raftmft.node.egress.idle_pool import IdlePool
from raftmft.text.encodings import unquoted

MEMORY = "/dev/shm"
MAX_AGENT_STOP_S = 2.0
MAX_IDLE_KEYRINGS = 16
KEYRING_LIFETIME_S = 60.0
_PREFIX = "raftmft-gpg-"
# An agent normally exits when its directory is removed, but that of gpg 2.5 sometimes stays, with the keys.
_REMOVE_AT_END_OF_INPUT = """exec > /dev/null 2>&1; read -r _
test -d "$1/private-keys-v1.d" && gpgconf --homedir "$1" --kill gpg-agent; rm -rf "$1" """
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
        self._imported: dict[tuple[str, str], list[str]] = {}
        self._listed: dict[tuple[str, bool], tuple[list[Key], float]] = {}

    def is_intact(self) -> bool:
        """Whether the imported keys still exist. A cleanup such as systemd's RemoveIPC may have removed them."""
        return any(self._home.glob("pubring.*"))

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
        if (option, text) in self._imported:
            return self._imported[option, text]
        armor = _key_blocks(text)
        if "PRIVATE KEY" in armor:
            _require_memory(self._home)
        if "\n\n-----END" in armor:  # newer versions of gpg skip it silently
            raise Failed(
                f"gpg cannot import an empty key block in {option}=; export the key again with gpg --armor", final=True
            )
        _write(self._home / option, armor)
        report = await self.run("--import", str(self._home / option), starts_agent="PRIVATE KEY" in armor)
        self._imported[option, text] = imported_fingerprints(report, option)
        return self._imported[option, text]

    async def keys_of(self, option: str, text: str, *, private: bool = False) -> list[Key]:
        """Imports and lists the keys of an option. The list is reused until a key or subkey expires. Raises Failed."""
        keys, listed_s = self._listed.get((text, private), ([], 0.0))
        now_s = time.time()
        # gpg counts whole seconds, so a list from the second of an expiry may not show it.
        if not keys or any(listed_s - 2 <= part.expires_s <= now_s + 1 for key in keys for part in key.parts):
            keys = await self.list_keys(await self.import_keys(option, text), private=private)
            self._listed[text, private] = keys, now_s
        return keys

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


_KEYRINGS = IdlePool[Gpg](MAX_IDLE_KEYRINGS, Gpg.is_intact)


def kept_gpg(passphrase: str, *keys: str) -> AbstractAsyncContextManager[Gpg]:
    """Like `temporary_gpg`, but reuses a keyring after a success. The caller must import `keys`, and no others."""
    return _KEYRINGS.borrowed((passphrase, *keys), partial(temporary_gpg, passphrase), KEYRING_LIFETIME_S)


@asynccontextmanager
async def temporary_gpg(passphrase: str) -> AsyncIterator[Gpg]:
    """Only the first line of `passphrase` counts."""
    async with AsyncExitStack() as stack:
        try:
            parent = MEMORY if os.access(MEMORY, os.W_OK) else None
            home = Path(stack.enter_context(TemporaryDirectory(prefix=_PREFIX, dir=parent, ignore_cleanup_errors=True)))
            lock = stack.enter_context((home / "lock").open("wb", buffering=0))
            fcntl.flock(lock, fcntl.LOCK_EX)
            lock.write(b".")
            remover = await trio.lowlevel.open_process(
                ["/bin/sh", "-c", _REMOVE_AT_END_OF_INPUT, "sh", home],
                stdin=subprocess.PIPE,
                env=running.ENVIRONMENT,
                start_new_session=True,
            )
        except OSError as error:
            raise _not_writable(error) from None
        stack.push_async_callback(_finish, remover)
        if passphrase:
            _require_memory(home)
        _write(home / "passphrase", passphrase.removeprefix(_BOM).partition("\n")[0].removesuffix("\r"))
        _write(home / "gpg-agent.conf", _AGENT_CONFIGURATION)
        yield Gpg(home)


async def _finish(remover: trio.Process) -> None:
    assert remover.stdin
    with trio.move_on_after(MAX_AGENT_STOP_S, shield=True):
        await remover.stdin.aclose()
        await remover.wait()


def remove_abandoned_keyrings() -> None:
    """Removes this user's keyrings that no process uses any more."""
    for home in Path(MEMORY).glob(f"{_PREFIX}*"):
        with suppress(OSError):
            if home.lstat().st_uid == os.geteuid():
                with (home / "lock").open("rb") as lock:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    if lock.read():  # An empty file is about to be locked.
                        shutil.rmtree(home)


def _require_memory(home: Path) -> None:
    if not home.is_relative_to(MEMORY):
        raise Failed(f"private keys are kept only in memory, but {MEMORY} is not writable; mount it", is_local=True)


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
