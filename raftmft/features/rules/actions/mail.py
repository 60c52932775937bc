"""The action `mail`: sends a text by SMTP. Each attempt has the same Message-ID and goes to the pending recipients."""

from __future__ import annotations

import hashlib
import re
from contextlib import suppress
from email.header import Header
from email.message import Message
from email.mime.text import MIMEText
from email.utils import formatdate
from functools import partial
from typing import Any

import trio

from raftmft.errors import RaftmftError
from raftmft.features.rules.actions.base import PLACEHOLDERS, Facts, Job, Kind, Options, check_template, fill
from raftmft.features.rules.actions.forms import CA, CHOICE, LINES, Form, Input
from raftmft.features.rules.actions.recipients import Recipients, is_permanent, reply_text
from raftmft.node.egress import allowed_addresses, asyncio_bridge
from raftmft.node.egress.errors import Failed
from raftmft.text.display import clipped, one_line

MAX_RECIPIENTS = 50
MAX_SUBJECT_CHARS = 400
MAX_QUIT_S = 1.0
MAX_SAVE_ATTEMPTS = 10
SAVE_AGAIN_S = 1.0
MAX_SUMMARY_CHARS = 360
_PORTS = {"starttls": 587, "implicit": 465, "no": 25}
_ADDRESS = re.compile(r"[\w.!#$%&'*+/=?^`|~-]{1,64}@[\w.-]{1,253}", re.ASCII)


def _recipients(options: Options) -> list[str]:
    return re.findall(r"[^,;\s]+", options["to"])


def _subject(options: Options, facts: Facts) -> str:
    return clipped(fill(options["subject"], facts, str).strip(), MAX_SUBJECT_CHARS)


def _check(options: Options) -> None:
    if options["tls"] not in _PORTS:
        raise ValueError("tls must be starttls (port 587), implicit (port 465) or no")
    allowed_addresses.server_of(options["server"], _PORTS[options["tls"]])
    allowed_addresses.check_ca(options["ca"], options["tls"] != "no")
    to = _recipients(options)
    if not _ADDRESS.fullmatch(options["from"]):
        raise ValueError("from must be a bare address like files@example.org, without placeholders")
    if not 1 <= len(to) <= MAX_RECIPIENTS or not all(map(_ADDRESS.fullmatch, to)):
        raise ValueError(f"to must be 1 to {MAX_RECIPIENTS} bare addresses like ops@example.org, separated by commas "
                         "and without placeholders")
    if bool(options["user"]) != bool(options["password"]) or (options["user"] and options["tls"] == "no"):
        raise ValueError("give user and password together, and only with TLS")
    check_template(options["subject"])
    check_template(options["body"])


def _describe(options: Options, facts: Facts) -> str:
    return f"mail to {options['to']} via {options['server']}: {_subject(options, facts)}"


def _destination(options: Options, _facts: Facts) -> str:
    first, *others = _recipients(options)
    return f"to {first}{f' and {len(others)} more' if others else ''} via {options['server']}"


def _with_headers(options: Options, job: Job, subject: str, message: Message) -> bytes:
    # Always encoded, or readers would decode a name that looks like an encoded word (RFC 2047).
    message["Subject"] = Header(subject, "utf-8", header_name="Subject").encode()
    message["From"], message["To"] = options["from"], ",\n ".join(_recipients(options))
    message["Date"], message["Auto-Submitted"] = formatdate(usegmt=True), "auto-generated"
    message["Message-ID"] = f"<{hashlib.sha256(job.key.encode()).hexdigest()[:32]}@{options['from'].split('@')[1]}>"
    return message.as_bytes()


async def _send(options: Options, message: bytes, host: str, port: int, recipients: Recipients) -> None:
    """Runs one SMTP session and records the replies in `recipients`. Raises if it fails for all of them."""
    import aiosmtplib

    class Client(aiosmtplib.SMTP):
        last_reply: aiosmtplib.SMTPResponse | None = None

        async def execute_command(self, *arguments: bytes, **more: Any) -> aiosmtplib.SMTPResponse:
            self.last_reply = await super().execute_command(*arguments, **more)
            return self.last_reply

    def refusal(code: int, message: str) -> Failed:
        hint = "fix the cause and run raftmft event retry" if is_permanent(code) else "see its log"
        return Failed(f"{host} answered {reply_text(code, message)}; {hint}", final=is_permanent(code))

    tls = options["tls"]
    client = Client(
        hostname=host, port=port, use_tls=tls == "implicit", start_tls=tls == "starttls", timeout=None,
        tls_context=None if tls == "no" else allowed_addresses.tls_context(options["ca"]),
        username=options["user"] or None,
        password=options["password"].rstrip("\r\n") or None, local_hostname=options["from"].split("@")[1])
    try:
        await client.connect()
        await client.mail(options["from"])
    except aiosmtplib.SMTPResponseException as error:
        raise refusal(error.code, error.message) from None
    except aiosmtplib.SMTPServerDisconnected:
        # After a refused EHLO or AUTH the library tries an alternative, and so loses the reply if the server hangs up.
        if client.last_reply and client.last_reply.code >= 400:
            raise refusal(client.last_reply.code, client.last_reply.message) from None
        raise
    envelope = []
    for address in recipients.pending():
        try:
            await client.rcpt(address)
            envelope.append(address)
        except aiosmtplib.SMTPRecipientRefused as error:
            recipients.reject([address], error.code, error.message)
    if envelope:
        try:
            reply = await client.data(message)
            recipients.accept(envelope, reply.code, reply.message)
        except aiosmtplib.SMTPDataError as error:
            recipients.reject(envelope, error.code, error.message)
    with suppress(aiosmtplib.SMTPException, OSError):
        await client.quit(timeout=MAX_QUIT_S)


async def _save(job: Job, progress: str) -> bool:
    """Returns whether `progress` was saved. Waits out an election, because lost progress means duplicate mails."""
    for attempt in range(MAX_SAVE_ATTEMPTS):
        if attempt:
            await trio.sleep(SAVE_AGAIN_S)
        with suppress(RaftmftError):
            await job.save_progress(progress)
            return True
    return False


async def _perform(options: Options, job: Job) -> str:
    body = options["body"] or "".join(f"{name}: {{{{{name}}}}}\n" for name in PLACEHOLDERS if job.facts[name] != "")
    text = MIMEText(fill(body, job.facts, one_line), "plain", "utf-8")
    return await deliver(options, job, _subject(options, job.facts), text)


async def deliver(options: Options, job: Job, subject: str, content: Message) -> str:
    """Mails the content to the recipients who do not have it yet, and returns the server's reply. Raises Failed."""
    host, port = allowed_addresses.server_of(options["server"], _PORTS[options["tls"]])
    recipients = Recipients(_recipients(options), job.progress)
    session_error, is_final = "", False
    if recipients.pending():
        send = partial(_send, options, _with_headers(options, job, subject, content), host, port, recipients)
        try:
            await asyncio_bridge.run(job.machine, job.settings, "aiosmtplib", host, send)
        except Failed as failure:
            session_error, is_final = str(failure), failure.final
    if not recipients.pending() and not recipients.refused:
        return f"SMTP {recipients.confirmation}" if recipients.confirmation else "accepted in an earlier attempt"
    is_final = is_final or not recipients.pending()
    problems = [session_error] if session_error else []
    if summary := recipients.summary():
        problems.append(f"{host} {clipped(summary, MAX_SUMMARY_CHARS)}")
    if is_final and not session_error:
        problems.append("fix the cause and run raftmft event retry")
    progress = recipients.progress(keep_refusals=not is_final)
    if progress != job.progress and not await _save(job, progress):
        problems.append("the result could not be saved, so a retry may send duplicates")
    raise Failed("; ".join(problems), final=is_final)


async def _test(options: Options, job: Job) -> str:
    return await _perform({**options, "subject": "[Test] " + options["subject"]}, job)


FORM = Form("Send an email", "Sends a text about the event through an SMTP server. The file is not attached.", {
    "server": Input("SMTP server", "HOST or HOST:PORT.", example="smtp.example.com"),
    "tls": Input("Encryption", "STARTTLS never falls back to an unencrypted connection.", CHOICE,
                 {"starttls": "STARTTLS (port 587)", "implicit": "Implicit TLS (port 465)", "no": "None (port 25)"}),
    "from": Input("From", "An address without a display name.", example="files@example.com"),
    "to": Input("To", f"Up to {MAX_RECIPIENTS} addresses, separated by commas.", example="ops@example.com"),
    "user": Input("User", "Only if the server requires a login, which needs encryption."),
    "password": Input("Password", "The password of that user."),
    "subject": Input("Subject", "One line of text.", has_placeholders=True),
    "body": Input("Text", "If empty, the text lists the details of the event.", LINES, has_placeholders=True,
                  is_advanced=True),
    "ca": CA,
}, test="Sends one email to all recipients. Its subject begins with [Test].")
KIND = Kind({"server": None, "from": None, "to": None, "subject": "{{rule}}: {{event}} {{path}}", "body": "",
             "tls": "starttls", "user": "", "password": "", "ca": ""}, _check, _describe, _perform,
            secrets=("password",), timeout_s=60, form=FORM, test=_test, destination=_destination)
