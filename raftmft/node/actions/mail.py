"""The action `mail`: one text by SMTP. Each attempt has the same Message-ID."""

from __future__ import annotations

import hashlib
import re
from contextlib import suppress
from email.header import Header
from email.mime.text import MIMEText
from email.utils import formatdate

from raftmft.core.names import clipped, one_line
from raftmft.node.actions import foreign, reach
from raftmft.node.actions.base import PLACEHOLDERS, Facts, Failed, Job, Kind, Options, check_template, fill

MAX_RECIPIENTS = 50
MAX_SUBJECT_CHARS = 400
MAX_QUIT_S = 1.0
_PORTS = {"starttls": 587, "implicit": 465, "no": 25}
_ADDRESS = re.compile(r"[\w.!#$%&'*+/=?^`|~-]{1,64}@[\w.-]{1,253}", re.ASCII)


def _recipients(options: Options) -> list[str]:
    return re.findall(r"[^,;\s]+", options["to"])


def _subject(options: Options, facts: Facts) -> str:
    return clipped(fill(options["subject"], facts, str).strip(), MAX_SUBJECT_CHARS)


def _check(options: Options) -> None:
    if options["tls"] not in _PORTS:
        raise ValueError("tls is starttls (port 587), implicit (port 465) or no")
    reach.server_of(options["server"], _PORTS[options["tls"]])
    reach.check_ca(options["ca"], options["tls"] != "no")
    to = _recipients(options)
    if not 1 <= len(to) <= MAX_RECIPIENTS or not all(map(_ADDRESS.fullmatch, [options["from"], *to])):
        raise ValueError(f"from is a bare address like files@example.org, and to is 1 to {MAX_RECIPIENTS} of them with "
                         "commas, without placeholders")
    if bool(options["user"]) != bool(options["password"]) or (options["user"] and options["tls"] == "no"):
        raise ValueError("give user and password together, and only with TLS")
    check_template(options["subject"])
    check_template(options["body"])


def _describe(options: Options, facts: Facts) -> str:
    return f"mail to {options['to']} by {options['server']}: {_subject(options, facts)}"


def _message(options: Options, job: Job) -> bytes:
    body = options["body"] or "".join(f"{name}: {{{{{name}}}}}\n" for name in PLACEHOLDERS if job.facts[name] != "")
    message = MIMEText(fill(body, job.facts, one_line), "plain", "utf-8")
    # Always encoded, or readers would decode a name that looks like an encoded word (RFC 2047).
    message["Subject"] = Header(_subject(options, job.facts), "utf-8", header_name="Subject").encode()
    message["From"], message["To"] = options["from"], ",\n ".join(_recipients(options))
    message["Date"], message["Auto-Submitted"] = formatdate(usegmt=True), "auto-generated"
    message["Message-ID"] = f"<{hashlib.sha256(job.key.encode()).hexdigest()[:32]}@{options['from'].split('@')[1]}>"
    return message.as_bytes()


async def _perform(options: Options, job: Job) -> None:
    tls = options["tls"]
    host, port = reach.server_of(options["server"], _PORTS[tls])

    async def send() -> None:
        import aiosmtplib

        client = aiosmtplib.SMTP(
            hostname=host, port=port, use_tls=tls == "implicit", start_tls=tls == "starttls", timeout=None,
            tls_context=None if tls == "no" else reach.tls_context(options["ca"]), username=options["user"] or None,
            password=options["password"].rstrip("\r\n") or None, local_hostname=options["from"].split("@")[1])
        try:
            await client.connect()
            refused, _ = await client.sendmail(options["from"], _recipients(options), _message(options, job))
        except aiosmtplib.SMTPRecipientsRefused as error:
            refused = {one.recipient: aiosmtplib.SMTPResponse(one.code, one.message) for one in error.recipients}
        except aiosmtplib.SMTPResponseException as error:
            raise Failed(f"{host} answered {error.code} {clipped(error.message, 160)}") from None
        with suppress(aiosmtplib.SMTPException, OSError):
            await client.quit(timeout=MAX_QUIT_S)
        if refused:
            told = ", ".join(f"{to} ({answer.code} {answer.message})" for to, answer in refused.items())
            raise Failed(f"{host} refused {clipped(told)}", final=all(one.code >= 500 for one in refused.values()))

    await foreign.run(job, "aiosmtplib", host, send)


KIND = Kind({"server": None, "from": None, "to": None, "subject": "{{rule}}: {{event}} {{path}}", "body": "",
             "tls": "starttls", "user": "", "password": "", "ca": ""}, _check, _describe, _perform,
            secrets=("password",), timeout_s=60)
