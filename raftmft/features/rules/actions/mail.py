"""The action `mail`: sends a text by SMTP. Each attempt has the same Message-ID and goes to the pending recipients."""

from __future__ import annotations

import re
from contextlib import suppress
from email.message import Message
from email.mime.text import MIMEText

import trio

from raftmft.core.rules.destinations.mail import PORTS
from raftmft.errors import RaftmftError
from raftmft.features.mail import render, smtp
from raftmft.features.mail.mailer import site_of
from raftmft.features.mail.recipients import Recipients
from raftmft.features.rules.actions import notification
from raftmft.features.rules.actions.base import (
    ActionJob,
    ActionKind,
    Facts,
    Invalid,
    Options,
    about,
    check_template,
    fill,
)
from raftmft.features.rules.actions.forms import CA, CHOICE, LINES, Form, Input
from raftmft.node.egress import allowed_addresses
from raftmft.node.egress.errors import Failed
from raftmft.text.display import clipped, one_line
from raftmft.text.mail_addresses import address_of

MAX_RECIPIENTS = 50
MAX_SAVE_ATTEMPTS = 10
SAVE_AGAIN_S = 1.0
MAX_SUMMARY_CHARS = 360
_OWN_SERVER = {"tls": "starttls", "user": "", "password": "", "ca": ""}
"""The options that apply only to a server of the action's own, with their defaults."""
_ADDRESS = re.compile(r"[\w.!#$%&'*+/=?^`|~-]{1,64}@[\w.-]{1,253}", re.ASCII)


def _address(text: str) -> str:
    """Returns a bare address as SMTP needs it, or "" if it is invalid."""
    if _ADDRESS.fullmatch(re.sub(r"[^\x00-\x7f]", "x", text)):
        with suppress(ValueError):
            return text if text.isascii() else address_of(text)
    return ""


def _recipients(options: Options) -> list[str]:
    return [_address(word) for word in re.findall(r"[^,;\s]+", options["to"])]


def _subject(options: Options, facts: Facts) -> str:
    subject = fill(options["subject"], facts, str) if options["subject"] else render.plain(notification.headline(facts))
    return clipped(subject.strip(), render.MAX_SUBJECT_CHARS)


def _check(options: Options) -> None:
    if options["tls"] not in PORTS:
        raise Invalid("tls must be starttls (port 587), implicit (port 465) or no", "tls")
    if options["server"]:
        with about("server"):
            allowed_addresses.server_of(options["server"], PORTS[options["tls"]])
    elif surplus := [name for name, default in _OWN_SERVER.items() if options[name] != default]:
        raise Invalid(f"{surplus[0]} needs server=; omit it to use the cluster's mail server", surplus[0])
    with about("ca"):
        allowed_addresses.check_ca(options["ca"], options["tls"] != "no")
    to = _recipients(options)
    if (options["server"] or options["from"]) and not _address(options["from"]):
        raise Invalid("from must be a bare address like files@example.org, without placeholders", "from")
    if not 1 <= len(to) <= MAX_RECIPIENTS or not all(to):
        raise Invalid(
            f"to must be 1 to {MAX_RECIPIENTS} bare addresses like ops@example.org, separated by commas "
            "and without placeholders",
            "to",
        )
    if bool(options["user"]) != bool(options["password"]) or (options["user"] and options["tls"] == "no"):
        raise Invalid("give user and password together, and only with TLS", "user")
    check_template(options["subject"])
    check_template(options["body"])


def server_text(options: Options) -> str:
    """Names the action's server."""
    return options["server"] or "the cluster's mail server"


def _describe(options: Options, facts: Facts) -> str:
    return f"mail to {options['to']} via {server_text(options)}: {_subject(options, facts)}"


def _destination(options: Options, _facts: Facts) -> str:
    first, *others = _recipients(options)
    return f"to {first}{f' and {len(others)} more' if others else ''} via {server_text(options)}"


async def _save(job: ActionJob, progress: str) -> bool:
    """Returns whether `progress` was saved. Waits out an election, because lost progress means duplicate mails."""
    for attempt in range(MAX_SAVE_ATTEMPTS):
        if attempt:
            await trio.sleep(SAVE_AGAIN_S)
        with suppress(RaftmftError):
            await job.save_progress(progress)
            return True
    return False


async def _perform(options: Options, job: ActionJob) -> str:
    subject = _subject(options, job.facts)
    if options["body"]:
        text = fill(options["body"], job.facts, one_line)
        return await deliver(options, job, subject, MIMEText(text, "plain", "utf-8"))
    letter = notification.letter_of(subject, job.facts)
    return await deliver(options, job, subject, render.content_of(letter, site_of(job.machine), ""))


async def _transmit(options: Options, job: ActionJob, subject: str, content: Message, recipients: Recipients) -> None:
    to = _recipients(options)
    options = {**options, "from": _address(options["from"])}
    if options["server"]:
        message = render.with_headers(content, job.key, subject, options["from"], to)
        await smtp.send(job.machine, job.settings, smtp.SmtpServer.of(options), message, recipients)
        return
    assert job.mailer is not None, "every job of a rule's action has the mailer"
    server = job.mailer.cluster_server(options["from"])
    name = render.plain(site_of(job.machine))
    message = render.with_headers(content, job.key, subject, server["from"], to, name=name)
    await job.mailer.transmit(server, message, recipients)


async def deliver(options: Options, job: ActionJob, subject: str, content: Message) -> str:
    """Mails the content to the recipients who do not have it yet, and returns the server's reply. Raises Failed."""
    host = smtp.SmtpServer.of(options).endpoint[0] if options["server"] else server_text(options)
    recipients = Recipients(_recipients(options), job.progress, job.connected)
    session_error = ""
    is_final = False
    cause: Failed | None = None
    if recipients.pending():
        try:
            await _transmit(options, job, subject, content, recipients)
        except smtp.SessionRefused as refusal:
            hint = "fix the cause and run raftmft event retry" if refusal.final else "see its log"
            session_error = f"{refusal}; {hint}"
            is_final = refusal.final
            cause = refusal
        except Failed as failure:
            session_error = str(failure)
            is_final = failure.final
            cause = failure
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
    raise Failed("; ".join(problems), final=is_final).caused_by(cause)


async def _test(options: Options, job: ActionJob) -> str:
    return await _perform({**options, "subject": "[Test] " + (options["subject"] or notification.TEST_SUBJECT)}, job)


FORM = Form(
    "Send an email",
    "Sends a short message about the event. The file is not attached.",
    {
        "to": Input("To", f"Up to {MAX_RECIPIENTS} addresses, separated by commas.", example="ops@example.com"),
        "subject": Input("Subject", "If empty, the subject says what happened.", has_placeholders=True),
        "body": Input(
            "Text", "If empty, the text describes the event.", LINES, has_placeholders=True, is_advanced=True
        ),
        "server": Input(
            "SMTP server",
            "HOST or HOST:PORT. If empty, the cluster's mail server is used.",
            example="smtp.example.com",
            is_advanced=True,
        ),
        "from": Input(
            "From",
            "An address without a display name. The cluster's mail server has a default.",
            example="files@example.com",
            is_advanced=True,
        ),
        "tls": Input(
            "Encryption",
            "STARTTLS never falls back to an unencrypted connection.",
            CHOICE,
            {"starttls": "STARTTLS (port 587)", "implicit": "Implicit TLS (port 465)", "no": "None (port 25)"},
            is_advanced=True,
        ),
        "user": Input("User", "Only if this SMTP server requires a login, which needs encryption.", is_advanced=True),
        "password": Input("Password", "The password of that user.", is_advanced=True),
        "ca": CA,
    },
    test="Sends one email to all recipients. Its subject begins with [Test].",
)
KIND = ActionKind(
    {"server": "", "from": "", "to": None, "subject": "", "body": "", **_OWN_SERVER},
    _check,
    _describe,
    _perform,
    secrets=("password",),
    timeout_s=60,
    form=FORM,
    test=_test,
    destination=_destination,
)
