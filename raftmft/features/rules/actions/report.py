"""The action `report`: mails one partner's daily, weekly or monthly report.

The period is the last one that had ended at the event's time, so a retry sends the same report, however late it is.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from email.mime.multipart import MIMEMultipart
from email.mime.text import MIMEText

from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.rules.triggers import SCHEDULE
from raftmft.features.mail.render import MAX_SUBJECT_CHARS
from raftmft.features.rules.actions import mail
from raftmft.features.rules.actions.base import ActionJob, ActionKind, Facts, Invalid, Options, about, fill
from raftmft.features.rules.actions.forms import CHOICE, LINES, Form, Input
from raftmft.features.transfers.reports import formats
from raftmft.features.transfers.reports.periods import DAY, MONTH, PERIODS, WEEK, period_of, zone_of
from raftmft.features.transfers.reports.totals import connection_report, report_of
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime import schedules
from raftmft.node.runtime.errors import Rejected
from raftmft.text.display import clipped, one_line

TIMEOUT_S = 300
_CONNECTION = "connection:"
"""Begins a `partner` that is a connection. In all actions, the option `connection` would be where the action goes."""


def _check(options: Options) -> None:
    mail.KIND.check(options)
    if "{{" in options["partner"]:
        raise Invalid("partner must be the name of one user, or connection:NAME, without placeholders", "partner")
    if options["period"] not in PERIODS:
        raise Invalid(f"period must be {DAY}, {WEEK} or {MONTH}", "period")
    if options["zone"]:
        with about("zone"):
            zone_of(options["zone"])


def _describe(options: Options, _facts: Facts) -> str:
    return (
        f"mail the report of the last {options['period']} on {options['partner']} to {options['to']} via "
        f"{mail.server_text(options)}"
    )


def _destination(options: Options, facts: Facts) -> str:
    return f"on {options['partner']} {mail.KIND.destination(options, facts)}"


def _zone(options: Options, job: ActionJob) -> str:
    """The default is the schedule's zone. In another one, the last day may not have ended yet when the rule runs."""
    rule = job.machine.rules.all.get(job.facts["rule"])
    return options["zone"] or schedules.split_zone(rule.spec["schedule"] if rule else "")[1] or "UTC"


def _time_ms(facts: Facts) -> int:
    """After an outage, an event is created later than it was scheduled. Its detail is the scheduled time."""
    return int(datetime.fromisoformat(facts["detail" if facts["event"] == SCHEDULE else "time"]).timestamp()) * 1000


async def _send(options: Options, job: ActionJob, prefix: str) -> str:
    assert job.transfers is not None, "every job of a rule's action has the index"
    partner = composed(options["partner"])
    try:
        period = period_of(options["period"], _zone(options, job), _time_ms(job.facts))
        if partner.startswith(_CONNECTION):
            partner = partner.removeprefix(_CONNECTION)
            report = await connection_report(job.machine, job.transfers, period, partner)
        else:
            report = await report_of(job.machine, job.transfers, period, user=partner)
    except ValueError as error:  # this host does not know the zone
        raise Failed(str(error)) from None
    except Rejected as refusal:
        raise Failed(str(refusal), final=True) from None
    message = MIMEMultipart()
    note = fill(options["body"], job.facts, one_line)
    message.attach(
        MIMEMultipart(
            "alternative",
            None,
            [
                MIMEText((note and f"{note}\n\n") + formats.as_text(report), "plain", "utf-8"),
                MIMEText(formats.as_html(report, note), "html", "utf-8"),
            ],
        )
    )
    table = MIMEText(formats.as_csv(report), "csv", "utf-8")
    table.add_header("Content-Disposition", "attachment", filename=formats.filename_of(report, partner, "csv"))
    message.attach(table)
    subject = fill(options["subject"], job.facts, str).strip() or f"{formats.title_of(report)}: {partner}"
    return await mail.deliver(options, job, clipped(prefix + subject, MAX_SUBJECT_CHARS), message)


async def _perform(options: Options, job: ActionJob) -> str:
    return await _send(options, job, "")


async def _test(options: Options, job: ActionJob) -> str:
    return await _send(options, job, "[Test] ")


_MAIL = mail.FORM.inputs
FORM = Form(
    "Mail a partner's report",
    "Sends one partner's volumes, failures and misses of the last day, week or month. It needs the trigger schedule.",
    {
        "partner": Input("Partner", "The user whom the report is about, or connection:NAME.", example="acme"),
        "period": Input(
            "Period",
            "The last one that has ended when the rule runs.",
            CHOICE,
            {DAY: "Day", WEEK: "Week (Monday to Sunday)", MONTH: "Calendar month"},
        ),
        "zone": Input("Time zone", "Where days begin. If empty, the zone of the schedule.", example="Europe/Berlin"),
        **_MAIL,
        "subject": replace(
            _MAIL["subject"], help="If empty, the subject names the period and the partner.", is_advanced=True
        ),
        "body": Input("Introduction", "A text above the report.", LINES, has_placeholders=True, is_advanced=True),
    },
    test="Sends the latest report to all recipients. Its subject begins with [Test].",
)
KIND = ActionKind(
    {"partner": None, "period": DAY, "zone": "", **mail.KIND.options, "subject": ""},
    _check,
    _describe,
    _perform,
    secrets=mail.KIND.secrets,
    timeout_s=TIMEOUT_S,
    form=FORM,
    test=_test,
    destination=_destination,
)
