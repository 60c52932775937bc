"""The actions `decrypt` and `encrypt`, which use the host's gpg.

gpg writes output before it knows whether a message is intact. The output is therefore stored as it arrives, but the
stream ends, and the file is published, only after every check has passed.

`decrypt` is a pipeline; pgp_packets.py explains why a plain `gpg --decrypt` is not enough:

    file -> [gpg --dearmor] -> EncryptedMessage -> gpg --unwrap -> read_content -> result
                                                                                -> [gpg --verify]
"""

from __future__ import annotations

import codecs
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial

import trio

from raftmft.core.names import bytes_of
from raftmft.features.rules.actions import gpg_status, pgp_packets
from raftmft.features.rules.actions.base import ActionJob, ActionKind, Facts, Invalid, Options, is_yes
from raftmft.features.rules.actions.files import destination, probe_target, target_of
from raftmft.features.rules.actions.forms import FILE, FLAG, Form, Input
from raftmft.features.rules.actions.gpg import Gpg, kept_gpg, temporary_gpg
from raftmft.features.rules.actions.gpg_status import HIDDEN_RECIPIENT, GpgReport, Key, listed
from raftmft.features.rules.actions.pgp_packets import EncryptedMessage, MalformedMessage, Reader
from raftmft.features.rules.actions.publishing import (
    RESULT_INPUTS,
    RESULT_OPTIONS,
    check_result,
    discarding,
    publishing,
    task_group,
)
from raftmft.node.egress.errors import Failed
from raftmft.node.egress.running import Sink

TIMEOUT_S = 600
MAX_EMBEDDED_NAME_BYTES = 255
TEXT_SAMPLE_BYTES = 64


def _check(key_kind: str, signer_kind: str, switch: str, options: Options) -> None:
    check_result(options)
    is_yes(options, switch)
    for option, kind in (("key", key_kind), ("signer", signer_kind)):
        if options[option] and f"-----BEGIN PGP {kind} KEY BLOCK-----" not in options[option]:
            raise Invalid(
                f"{option} must be a {kind.lower()} key: give {option}=@FILE, made by gpg --armor "
                f"--export{'-secret-keys' * (kind == 'PRIVATE')}",
                option,
            )


def _describe(verb: str, options: Options, facts: Facts) -> str:
    return f"{verb} {facts['file']} to {target_of(options['to'], facts)}"


async def _decrypt(options: Options, job: ActionJob) -> str:
    async with kept_gpg(options["passphrase"], options["key"], options["signer"]) as gpg:
        fingerprints = await gpg.import_keys("key", options["key"])
        signers = await gpg.import_keys("signer", options["signer"]) if options["signer"] else []
        async with aclosing(job.content()) as content, publishing(options, job) as result, task_group() as tasks:
            message = Reader.of(content)
            if await message.peek(len(codecs.BOM_UTF8)) == codecs.BOM_UTF8:
                await message.read(len(codecs.BOM_UTF8))
            if not _is_binary(await message.peek(TEXT_SAMPLE_BYTES)):
                message = _start_stage(tasks, partial(_dearmor, gpg, message))
            packets = _start_stage(tasks, partial(_unwrap, gpg, message, fingerprints, is_yes(options, "mdc")))
            if signers:
                answer = f"decrypted; good signature by key {await _read_signed(gpg, packets, result, signers)}"
            else:
                is_signed = await _read(packets, result, None)
                answer = f"decrypted; {'the signature was not checked' if is_signed else 'not signed'}"
            job.set_answer(answer)
    return answer


def _is_binary(start: bytes) -> bool:
    """Text before the armor may begin with a letter that looks like a packet header, but it has no control bytes."""
    is_text = len(start) == TEXT_SAMPLE_BYTES and all(byte >= 0x20 or byte in b"\t\r\n" for byte in start)
    return pgp_packets.starts_with_packet(start) and not is_text


async def _dearmor(gpg: Gpg, text: Reader, sink: Sink) -> None:
    has_output = False

    async def forward(piece: bytes) -> None:
        nonlocal has_output
        has_output = True
        await sink(piece)

    async def blocks() -> AsyncGenerator[bytes]:
        yield b"\n"  # otherwise gpg may mistake the text for binary data
        while block := await text.read():
            yield block

    async with aclosing(blocks()) as stdin:
        report = await gpg.run_on_message("--dearmor", stdin=stdin, sink=forward)
    if not has_output and (report.has("NODATA") or not report.exit_code):
        raise MalformedMessage(pgp_packets.NOT_PGP)
    if report.exit_code:  # a wrong armor checksum has no status line
        raise MalformedMessage


async def _unwrap(gpg: Gpg, source: Reader, fingerprints: list[str], needs_mdc: bool, sink: Sink) -> None:
    message = EncryptedMessage(source)
    async with aclosing(message.packets()) as packets:
        report = await gpg.run_on_message(
            *([] if needs_mdc else ["--ignore-mdc-error"]), "--unwrap", "--decrypt", stdin=packets, sink=sink
        )
    if not gpg_status.has_session_key(report):
        raise await _explain_missing_session_key(gpg, report, fingerprints)
    gpg_status.check_decryption(report, is_protected=message.is_protected, needs_mdc=needs_mdc)


async def _explain_missing_session_key(gpg: Gpg, report: GpgReport, fingerprints: list[str]) -> Failed:
    keys = await gpg.list_keys(fingerprints, private=True)  # raises if the agent has died
    recipients = [words[0] for words in report.all("ENC_TO")]
    addressed = [key for key in keys if any(part.has_secret and part.key_id in recipients for part in key.parts)]
    # gpg 2.2 does not report a wrong passphrase while it tries keys for a hidden recipient.
    candidates = keys if HIDDEN_RECIPIENT in recipients else addressed
    if locked := [key for key in candidates if not await gpg.can_unlock(key)]:
        return gpg_status.wrong_passphrase(locked)
    if not recipients and report.has("NEED_PASSPHRASE_SYM"):
        return Failed(
            "the message is encrypted with a passphrase instead of a key, and passphrase= does not match; "
            "ask the sender to encrypt to your public key",
            final=True,
        )
    if addressed or not recipients:
        return MalformedMessage()
    wanted = listed("a hidden recipient" if key_id == HIDDEN_RECIPIENT else key_id for key_id in recipients)
    parts = [part for key in keys for part in key.parts if part.has_secret]
    available = listed(part.key_id for part in parts if "e" in part.capabilities)
    return Failed(
        f"no matching secret key: the message is encrypted to {wanted}, but key= has "
        f"{available or 'no decryption key'}; send the sender your current public key",
        final=True,
    )


async def _read(packets: Reader, result: Sink, verifier: Sink | None) -> bool:
    """Returns whether the message is signed."""
    try:
        return await pgp_packets.read_content(packets, result, verifier)
    except MalformedMessage:
        await packets.skip_rest()  # if gpg failed, its error is the real cause
        raise


async def _read_signed(gpg: Gpg, packets: Reader, result: Sink, signers: list[str]) -> str:
    """Returns the IDs of the keys whose signatures are good."""
    send, receive = trio.open_memory_channel[bytes](0)
    is_signed = False

    async def to_verifier(piece: bytes) -> None:
        with suppress(trio.BrokenResourceError):  # gpg may exit before it has read everything
            await send.send(piece)

    async def read() -> None:
        nonlocal is_signed
        is_signed = await _read(packets, result, to_verifier)
        send.close()

    async with task_group() as tasks:
        tasks.start_soon(read)
        with receive:
            report = await gpg.verify(receive)
    if not is_signed:
        raise Failed("the file is not signed, but signer= requires a signature; ask the sender to sign it", final=True)
    keys = await gpg.list_keys(signers) if report.has("EXPKEYSIG", "EXPSIG") else []
    gpg_status.check_signatures(report, keys)
    return listed(words[0] for words in report.all("GOODSIG"))


async def _encrypt(options: Options, job: ActionJob) -> str:
    async with kept_gpg(options["passphrase"], options["key"], options["signer"]) as gpg:
        name = bytes_of(job.facts["name"])[:MAX_EMBEDDED_NAME_BYTES].decode(errors="surrogateescape")
        arguments = ["--utf8-strings", "--set-filename", name, "--encrypt", *["--armor"] * is_yes(options, "armor")]
        recipients = await gpg.keys_of("key", options["key"])
        if unusable := [f"{key.name} {problem}" for key in recipients if (problem := key.problem("e"))]:
            raise Failed(f"recipient key {listed(unusable)}; renew it, or remove it from key=", final=True)
        for key in recipients:
            arguments += ["--recipient", key.fingerprint]
        signer = await _import_signer(gpg, options["signer"]) if options["signer"] else None
        if signer:
            arguments += ["--sign", "--local-user", signer.fingerprint]
        answer = f"encrypted to key {listed(key.key_id for key in recipients)}"
        answer += f"; signed with key {signer.key_id}" if signer else ""
        job.set_answer(answer)
        async with aclosing(job.content()) as content, publishing(options, job) as result:
            gpg_status.check_encryption(await gpg.run(*arguments, stdin=content, sink=result), signer=signer)
    return answer


async def _import_signer(gpg: Gpg, text: str) -> Key:
    """Returns the first private key that can sign."""
    keys = await gpg.keys_of("signer", text, private=True)
    for key in keys:
        if not key.problem("s"):
            return key
    raise Failed(f"signing key {keys[0].name} {keys[0].problem('s')}; renew or replace it in signer=", final=True)


def _start_stage(tasks: trio.Nursery, stage: Callable[[Sink], Awaitable[None]]) -> Reader:
    """Starts a stage of the pipeline and returns its output, which ends only if the stage succeeds."""
    send, receive = trio.open_memory_channel[bytes](0)

    async def run() -> None:
        await stage(send.send)
        send.close()

    tasks.start_soon(run)
    return Reader.of(receive)


async def _test_decrypt(options: Options, job: ActionJob) -> str:
    async with temporary_gpg(options["passphrase"]) as gpg:
        keys = await gpg.keys_of("key", options["key"], private=True)
        usable = [key for key in keys if any(part.has_secret and "e" in part.capabilities for part in key.parts)]
        if not usable:
            raise Failed("key= has no private key that can decrypt; export it with gpg --armor --export-secret-keys")
        if locked := [key for key in usable if not await gpg.can_unlock(key)]:
            raise gpg_status.wrong_passphrase(locked)
        text = f"can decrypt with {listed(key.name for key in usable)}"
        if options["signer"]:
            signers = await gpg.keys_of("signer", options["signer"])
            if not (valid := [key for key in signers if "S" in key.usable_for]):
                raise Failed(f"the signer's key {signers[0].name} {signers[0].problem('s')}; replace it in signer=")
            text += f", and accepts signatures by {listed(key.name for key in valid)}"
    return f"{text}; {await probe_target(options, job)}"


async def _test_encrypt(options: Options, job: ActionJob) -> str:
    answer = await _encrypt(options, discarding(job))
    return f"the sample was {answer}; {await probe_target(options, job)}"


_PASSPHRASE = Input("Passphrase", "Only if the private key has one.")
_DECRYPT_FORM = Form(
    "Decrypt with PGP",
    "Decrypts the file and stores the result as a new file.",
    {
        "key": Input("Your private key", "As exported by gpg --armor --export-secret-keys.", FILE),
        "passphrase": _PASSPHRASE,
        "signer": Input("Sender's public key", "If given, the file must be signed with this key.", FILE),
        **RESULT_INPUTS,
        "mdc": Input(
            "Require integrity protection",
            "Without it, a manipulated message may go unnoticed.",
            FLAG,
            is_advanced=True,
        ),
    },
    test="Checks the keys, the passphrase and the target. No file is changed.",
)
_ENCRYPT_FORM = Form(
    "Encrypt with PGP",
    "Encrypts the file and stores the result as a new file.",
    {
        "key": Input("Recipients' public keys", "As exported by gpg --armor --export.", FILE),
        "signer": Input("Your private key", "If given, the file is also signed with this key.", FILE),
        "passphrase": _PASSPHRASE,
        **RESULT_INPUTS,
        "armor": Input("ASCII armor", "Writes text instead of binary data.", FLAG, is_advanced=True),
    },
    test="Encrypts a sample text, discards the result, and checks the target. No file is changed.",
)
_OPTIONS = {"key": None, "signer": "", "passphrase": "", **RESULT_OPTIONS}
_kind = partial(
    ActionKind, secrets=("key", "signer", "passphrase"), timeout_s=TIMEOUT_S, needs_file=True, destination=destination
)
KINDS = {
    "decrypt": _kind(
        {**_OPTIONS, "to": "{{stem}}", "mdc": "yes"},
        partial(_check, "PRIVATE", "PUBLIC", "mdc"),
        partial(_describe, "decrypt"),
        _decrypt,
        form=_DECRYPT_FORM,
        test=_test_decrypt,
    ),
    "encrypt": _kind(
        {**_OPTIONS, "to": "{{name}}.pgp", "armor": "no"},
        partial(_check, "PUBLIC", "PRIVATE", "armor"),
        partial(_describe, "encrypt"),
        _encrypt,
        form=_ENCRYPT_FORM,
        test=_test_encrypt,
    ),
}
