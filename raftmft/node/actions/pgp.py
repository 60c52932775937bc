"""The actions `decrypt` and `encrypt`, by the host's gpg.

gpg gives out plain text before it knows whether the message is whole. So its output is stored as it comes, and gets its
end, and with that a name, only after gpg has ended well. Each run has a home of its own, in memory where the host has
that; gpg's agent ends when the home is removed.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import aclosing, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from raftmft.core.amounts import size_of
from raftmft.node.actions import running
from raftmft.node.actions.base import Facts, Failed, Job, Kind, Options, is_yes
from raftmft.node.actions.files import TARGET_OPTIONS, check_target, target_of

MEMORY = "/dev/shm"
MAX_STATUS_BYTES = 1 << 20
TIMEOUT_S = 600
_LACKS = {b"DECRYPTION_OKAY": "the file is not encrypted", b"GOODSIG": "the file has no valid signature by the signer",
          b"END_ENCRYPTION": "gpg did not finish"}


def _check(key: str, signer: str, options: Options) -> None:
    check_target(options)
    is_yes({"armor": "no", **options}, "armor")
    if not size_of(options["limit"]):
        raise ValueError("limit is the largest result, like 10GiB")
    for option, kind in (("key", key), ("signer", signer)):
        if options[option] and f"-----BEGIN PGP {kind} KEY BLOCK-----" not in options[option]:
            raise ValueError(f"{option} is a {kind.lower()} key: give {option}=@FILE, made by gpg --armor "
                             f"--export{'-secret-keys' * (kind == 'PRIVATE')}")


def _describe(verb: str, options: Options, facts: Facts) -> str:
    return f"{verb} {facts['file']} to {target_of(options['to'], facts)}"


async def _decrypt(options: Options, job: Job) -> None:
    with _home(options) as home:
        await _import(home, "key")
        if options["signer"]:
            await _import(home, "signer")
            await _convert(home, ["--decrypt"], [b"DECRYPTION_OKAY", b"GOODSIG"], options, job)
        else:  # a signature by an unknown key would be an error
            await _convert(home, ["--skip-verify", "--decrypt"], [b"DECRYPTION_OKAY"], options, job)


async def _encrypt(options: Options, job: Job) -> None:
    with _home(options) as home:
        words = ["--recipient-file", f"{home}/key", "--encrypt", *["--armor"] * is_yes(options, "armor")]
        if options["signer"]:
            await _import(home, "signer")
            words.append("--sign")
        await _convert(home, words, [b"END_ENCRYPTION"], options, job)


@contextmanager
def _home(options: Options) -> Iterator[Path]:
    with TemporaryDirectory(prefix="raftmft-gpg-", dir=MEMORY if os.access(MEMORY, os.W_OK) else None,
                            ignore_cleanup_errors=True) as folder:
        home = Path(folder)
        for option in ("key", "signer", "passphrase"):
            (home / option).write_bytes(options[option].encode())
        # Otherwise each new agent spends a second on measuring the processor.
        (home / "gpg-agent.conf").write_text("s2k-count 65536\ndisable-scdaemon\n")
        yield home


def _gpg(home: Path, *words: str) -> list[str]:
    return ["gpg", "--homedir", str(home), "--batch", "--quiet", "--no-options", "--disable-dirmngr", "--trust-model",
            "always", "--pinentry-mode", "loopback", "--passphrase-file", f"{home}/passphrase", *words]


async def _import(home: Path, option: str) -> None:
    if (await running.run(_gpg(home, "--import", f"{home}/{option}"))).status:  # what it says may quote the key
        raise Failed(f"gpg cannot import {option}=; export it anew, and see that gpg-agent is installed")


async def _convert(home: Path, words: list[str], wanted: list[bytes], options: Options, job: Job) -> None:
    """`wanted`: the words that gpg must report, in a file of their own, where no message can forge them."""
    target, left = target_of(options["to"], job.facts), size_of(options["limit"])
    send, receive = trio.open_memory_channel[bytes](0)

    async def take(piece: bytes) -> None:
        nonlocal left
        if (left := left - len(piece)) < 0:
            raise Failed(f"the result is larger than {options['limit']}; if that is meant, raise limit=", final=True)
        await send.send(piece)

    try:
        async with trio.open_nursery() as nursery, aclosing(job.content()) as content:
            nursery.start_soon(job.write, target, receive)
            ran = await running.run(_gpg(home, "--status-file", f"{home}/status", *words), content, sink=take)
            if ran.status:
                raise Failed(ran.last_line or f"gpg ended with {ran.status}", final=ran.status > 0)
            with (home / "status").open("rb") as status:
                said = b"\n" + status.read(MAX_STATUS_BYTES)
            for word in wanted:
                if b"\n[GNUPG:] " + word not in said:
                    raise Failed(_LACKS[word], final=True)
            send.close()
    except ExceptionGroup as group:
        raise group.exceptions[0] from None


_OPTIONS = {"key": None, "signer": "", "passphrase": "", **TARGET_OPTIONS, "limit": "10GiB"}
_kind = partial(Kind, secrets=("key", "signer", "passphrase"), timeout_s=TIMEOUT_S, needs_file=True)
KINDS = {
    "decrypt": _kind({**_OPTIONS, "to": "{{stem}}"}, partial(_check, "PRIVATE", "PUBLIC"),
                     partial(_describe, "decrypt"), _decrypt),
    "encrypt": _kind({**_OPTIONS, "to": "{{name}}.pgp", "armor": "no"}, partial(_check, "PUBLIC", "PRIVATE"),
                     partial(_describe, "encrypt"), _encrypt),
}
