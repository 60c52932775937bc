"""raftmft event"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import combined
from raftmft.cli.common.output import exit_if_json, print_list, print_table, say, second
from raftmft.cli.common.terms import given, print_terms
from raftmft.cli.rules.rule import subject
from raftmft.text.display import counted

_ID = click.IntRange(min=1)
LIMIT_S = 120.0
_which = combined(
    click.argument("id", type=_ID, required=False),
    click.option("--rule", metavar="NAME", help="Select all failed events of this rule."),
    click.option("--waiting", is_flag=True, help="With --rule: include events that have not failed yet."),
    click.option("--held", is_flag=True, help="With --rule: only the events that wait for a decision."),
)


@click.group(cls=NodeGroup, epilog="Example: raftmft event list --failed")
def event() -> None:
    """List, retry and drop the events of rules.

    An event is one run of a rule's actions, such as for one uploaded file. The cluster's own messages are the
    events of the rule :mail, and its asynchronous AS2 receipts (MDNs) those of :mdn.
    """


@event.command("list", epilog="Example: raftmft event list --rule orders --waiting")
@click.option(
    "--failed", "state", flag_value="failed", help="Only events that have failed and are not retried automatically."
)
@click.option("--waiting", "state", flag_value="waiting", help="Only events that are queued or being retried.")
@click.option("--held", "state", flag_value="held", help="Only events that wait for your decision: held and unknown.")
@click.option("--rule", metavar="NAME", help="Only events of this rule.")
@click.option("--before", type=_ID, metavar="ID", help="Only events older than the one with this ID.")
@click.option(
    "--limit", type=click.IntRange(1, 10_000), default=100, show_default=True, help="Maximum number of events to list."
)
def list_events(client: Client, output: str, **query: Any) -> None:
    """List events, newest first.

    If an event is blocked, the list shows what it is waiting for. The last 10,000 completed events are kept. For an
    event that blocks others, it counts up to 1,000 of them.
    """
    value = client.get("/api/v1/events", **{name: one or None for name, one in query.items()})
    print_list(
        output,
        value["events"],
        ("id", "time", "rule", "state", "of", "error"),
        _row,
    )
    if value["more"]:
        click.echo(f"there are more: add --before {value['events'][-1]['id']}", err=True)
    if value["missed"]:
        click.echo(
            f"{counted(value['missed'], 'event')} missed because of a full queue; see raftmft rule list", err=True
        )


@event.command(epilog="Example: raftmft event show 17")
@click.argument("number", metavar="ID", type=_ID)
def show(client: Client, output: str, number: int) -> None:
    """Show an event's details, member, progress and attempts.

    ID is a number from 'raftmft event list'. Up to 200 attempts are listed. A busy cluster may show only the first and
    the recent ones.
    """
    value = client.get(f"/api/v1/events/{number}")
    while value.get("next_file"):
        page = client.get(f"/api/v1/events/{number}", start=value["next_file"])
        value |= {"files": value["files"] + page["files"], "next_file": page["next_file"]}
    exit_if_json(output, value)
    facts = value["facts"]
    omitted = ("facts", "date", "stem", "name", "history") + ("sent_name",) * (facts.get("sent_name") == facts["name"])
    omitted += tuple(name for name in ("request", "progress", "superseded", "hold") if not value.get(name))
    omitted += ("files", "next_file") + ("names",) * bool(value.get("files"))
    if batch := value.pop("batch", None):
        facts |= {"count": batch["count"], "size": batch["size"], "names": facts["names"].replace("\n", ", ")}
    elif not facts.get("batch"):
        omitted += ("batch", "count", "names", "senders")
    print_terms({**value, **facts, "error": value["error"], "owner": value["member"]}, omitted)
    if files := value.get("files"):
        click.echo()
        print_table(
            ("file", "size", "user"),
            [(one["file"] + " (marker)" * one["marker"], one["size"], one["user"]) for one in files],
        )
    if history := value["history"]:
        click.echo()
        print_table(
            ("time", "step", "attempt", "action", "state", "answer"),
            [
                (second(one["time"]), one["step"], one["attempt"], one["action"], one["state"], one["answer"] or None)
                for one in history
            ],
        )


@event.command(cls=PreviewedCommand, epilog="Example: raftmft event retry --rule orders --dry-run")
@_which
@click.option(
    "--delivered",
    is_flag=True,
    help="The receiver that the event names has the file whose outcome is unknown. Go on after that action. With "
    "--rule, this omits pushes that got no answer.",
)
def retry(client: Client, output: str, preview: Preview, delivered: bool, **which: Any) -> None:
    """Retry events now.

    Select one event by its ID, or the failed events of a rule with --rule, which omits held ones unless you add --held.
    They run with the rule's current actions,
    and do not repeat a delivery that is finished and unchanged. Unfinished failure actions on the file are canceled,
    and all run again after another failure. A mail goes to its deferred recipients, or else to the refused ones.
    Private results are rebuilt, and delivery continues with the file that failed, or with the first if the destination
    has changed.
    """
    _check(which)
    if not delivered:
        preview.confirm("event retry", "Retry these events?", **which)
    elif preview.dry_run:
        raise click.UsageError("--delivered has no preview; omit one of the two options.")
    _ask(client, output, "retry", which | {"delivered": delivered or None}, "queued for retry")


@event.command(epilog="Example: raftmft event close 17")
@click.argument("number", metavar="ID", type=_ID)
def close(client: Client, output: str, number: int) -> None:
    """Run a batch or a withheld marker with the files that it has.

    The batch with this ID stops waiting for its marker, its scheduled time or missing files. If it has a marker, that
    is delivered too. It still follows the earlier batches of its directory. The missing files withhold no further
    markers.
    """
    _ask(client, output, "close", {"id": number}, "closed")


@event.command(cls=PreviewedCommand, epilog="Example: raftmft event drop 17")
@_which
def drop(client: Client, output: str, preview: Preview, **which: Any) -> None:
    """Delete events without running their remaining actions.

    Select one event by its ID, or the failed events of a rule with --rule. Events that wait for a decision need --held
    or --waiting. This cannot be undone. Dropping a batch also stops the failure actions on its remaining files. The
    audit log names the administrator.
    """
    _check(which)
    preview.confirm("event drop", "Drop these events?", **which)
    _ask(client, output, "drop", which, "dropped")


def _row(event: dict[str, Any]) -> tuple[Any, ...]:
    state = event.get("hold") or event["state"]
    return event["id"], second(event["facts"]["time"]), event["rule"], state, _subject(event), _remark(event)


def _subject(event: dict[str, Any]) -> str:
    if batch := event.get("batch"):
        return f"batch of {counted(batch['count'], 'file')} in {batch['directory']}"
    return subject(event["facts"])


def _remark(event: dict[str, Any]) -> str:
    if event["waits_for"]:
        return f"waits for {event['waits_for']}"
    blocks = event["blocks"] and f"blocks {counted(event['blocks'], 'later event')}"
    return "; ".join(filter(None, (blocks, *map(event.get, ("request", "progress", "superseded", "error")))))


def _check(which: dict[str, Any]) -> None:
    if (which["id"] is None) == (which["rule"] is None):
        raise click.UsageError("give either an ID or --rule.")


def _ask(client: Client, output: str, verb: str, which: dict[str, Any], done: str) -> None:
    value = client.call("POST", f"/api/v1/events/{verb}", given(which), timeout_s=LIMIT_S)
    if held := value.get("held"):
        done += f"; {held} still held for the next action, see raftmft event list --held"
    say(output, value, f"{counted(value['events'], 'event')} {done}")
