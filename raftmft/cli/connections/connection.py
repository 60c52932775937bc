"""raftmft connection"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.backup.credentials import azure_defaults
from raftmft.cli.common import exit_codes
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import Duration, is_interactive
from raftmft.cli.common.output import exit_if_json, print_json, print_table, print_warnings, progress, say, second
from raftmft.cli.common.terms import print_problems, print_terms
from raftmft.cli.connections.options import body_of, connection_options, prompted, s3_defaults
from raftmft.core.as2.terms import NONE, Terms
from raftmft.errors import ConfigError
from raftmft.outbound.remote.endpoint import AS2, AZURE, DIRECTORY, S3, SFTP
from raftmft.text.addresses import address_text
from raftmft.text.display import counted, one_line

ROUTE = "/api/v1/connections"
_EVENT_STATES = ("waiting", "held", "failed")
TEST_LIMIT_S = 100.0
_HEADINGS = {
    "Older servers": "--ssh-rsa --legacy-algorithms --implicit-tls",
    "TLS certificates": "--ca-file --fingerprint --client-certificate-file",
    "S3": "--s3-*",
    "Azure": "--azure-*",
    "AS2": "--as2-*",
}


@click.group(
    cls=NodeGroup,
    epilog="Example: raftmft connection add bank sftp://acme@sftp.example.com/outbox "
    "--key-file bank.key --host-key bank.pub",
)
def connection() -> None:
    """Manage connections to partners' servers.

    A connection is an SFTP, FTPS or AS2 server, an S3 bucket or an Azure container, with its login and the keys or CAs
    that identify it. It can also be a mounted directory, such as an NFS or SMB share.
    Jobs fetch files through it, and the action 'push' of a rule sends files through it.

    The secrets survive a rotation of the cluster key, and a restore with that key. The audit log records each change
    and test, without the secrets. An AS2 connection cannot be used by a job.
    """


@connection.command(
    headings=_HEADINGS,
    epilog="Example: raftmft connection add bank ftps://acme@ftp.example.com/outbox --password-file "
    "bank.password --ca-file bank-ca.pem",
)
@click.argument("name")
@click.argument("url")
@connection_options
def add(client: Client, output: str, name: str, url: str, dry_run: bool, **values: Any) -> None:
    """Add a connection.

    NAME identifies it in rules and jobs. URL is sftp://USER@HOST[:PORT]/PATH, ftps://USER@HOST[:PORT]/PATH,
    s3://BUCKET/PREFIX or azure://ACCOUNT/CONTAINER/PREFIX. A PATH that begins with /~/ is relative to the login
    directory, which is also the default. A bucket can also be given as https://HOST/BUCKET/PREFIX.

    For AS2, give --as2-partner and a URL like https://HOST/PATH, or https://USER@HOST/PATH for a Basic login.

    For a mounted directory, URL is its absolute path. The setting 'directories' in raftmft.toml must list the mount
    point, which must contain a file .raftmft-mount.

    An SFTP connection needs the server's host key. Without --host-key, the command shows the fingerprint that the
    server presents, so that you can confirm it with the server's operator. It sends no secrets before that. Secrets
    cannot be part of the URL. On a terminal, the command asks for a missing password.

    If a client certificate lacks the usage clientAuth, the command warns. Then use one from a private CA, or ask the
    partner to accept yours.
    """
    from raftmft.features.connections.urls import kind_of

    try:
        kind = kind_of(url.strip(), values["as2_partner"])
    except ValueError as error:
        raise click.UsageError(f"{error}.") from None
    body = {"name": name, "url": url, **body_of(values)}
    if kind == S3:
        body |= s3_defaults(url.strip(), body)
    if kind == AZURE and "azure_secret" not in body:
        body |= azure_defaults(body)
    if kind == SFTP and not body.get("host_key") and not dry_run:
        body["host_key"] = _confirmed_host_key(client, body)
    if (
        kind not in (S3, AZURE, DIRECTORY, AS2)
        and not body.get("password")
        and not body.get("key")
        and is_interactive()
    ):
        body["password"] = prompted("Password")
    _save(client, output, "POST", ROUTE, body, dry_run, f"connection {name} added")


@connection.command(
    "set", headings=_HEADINGS, epilog="Example: raftmft connection set bank --password-file new.password"
)
@click.argument("name")
@click.option("--url", metavar="URL", help="The server and the directory on it.")
@connection_options
def set_connection(client: Client, output: str, name: str, dry_run: bool, **values: Any) -> None:
    """Change a connection.

    NAME is the connection. Settings that you omit are kept, and 'none' removes one. If you change the server, the port,
    the user or the trusted keys, CAs or algorithms, give the secrets again. The change applies to the next attempt of
    each push and job. After a change of the URL, a job's run in progress starts again, including a partly fetched file.
    """
    if not (body := body_of(values)):
        raise click.UsageError("nothing to set: give at least one option.")
    _save(client, output, "PATCH", _route(name), body, dry_run, f"connection {name} changed")


@connection.command("list", epilog="Example: raftmft connection list")
def list_connections(client: Client, output: str) -> None:
    """List the connections, with their use and undelivered events."""
    found = client.get(ROUTE)["connections"]
    exit_if_json(output, found)
    print_table(
        ("name", "url", "used by", *_EVENT_STATES, "last use", "result"),
        [
            (
                one["name"],
                one["url"],
                _used_by(one),
                *(one.get(state, 0) for state in _EVENT_STATES),
                _time(one["last_use"]),
                "paused" if one["paused"] else _result(one["last_use"]),
            )
            for one in found
        ],
    )
    print_problems("connection", "cannot be used", *found)


@connection.command(epilog="Example: raftmft connection show bank")
@click.argument("name")
def show(client: Client, output: str, name: str) -> None:
    """Show a connection, without its secrets.

    NAME is the connection.
    """
    one = client.get(_route(name))
    exit_if_json(output, one)
    use = one["last_use"]
    down = one["down"]
    print_terms(
        {
            "name": one["name"],
            "url": one["url"],
            "protocol": one["protocol"],
            "server": one["host"] and address_text(one["host"], one["port"]),
            "region": one["s3_region"],
            "file_mode": one["file_mode"],
            **_as2_terms(Terms.of(one)),
            "addressing": one["s3_addressing"],
            "trusts": "; ".join(one["trusts"]),
            "accepts_ssh-rsa": one["ssh_rsa"],
            "encryption": one["s3_sse"],
            "kms_key": one["s3_sse_kms_key_id"],
            "legacy_algorithms": one["legacy_algorithms"] and "allowed",
            "client_certificate": one["client_certificate"]
            and counted(one["client_certificate"].count("-----BEGIN"), "certificate"),
            "credential_process": one["s3_credential_process"],
            "tenant": one["azure_tenant"],
            "client_id": one["azure_client_id"],
            "secrets": ", ".join(one["secrets"]).replace("_", " "),
            "note": one["note"],
            "used_by": _used_by(one) or "nothing",
            "parallel": one["parallel"] or None,
            "paused": _pause_text(one),
            **{f"{state}_events": one.get(state) or None for state in _EVENT_STATES},
            "down": down and f"since {second(down['since'])}; next probe at {second(down['next_probe'])}",
            "last_use": f"{_time(use)} on {use['member']}: {_result(use)}" if use else "none since it was last changed",
            "last_error": use and use["error"],
        }
    )
    print_problems("connection", "cannot be used", one)


@connection.command(epilog="Example: raftmft connection test bank")
@click.argument("name")
@click.option(
    "--send-test-file",
    is_flag=True,
    help="AS2: deliver the file raftmft-test.txt. The partner processes it like any other, so ask first.",
)
def test(client: Client, output: str, name: str, send_test_file: bool) -> None:
    """Test a connection step by step.

    NAME is the connection. The node that gets this command resolves the host, connects, verifies the server, logs in
    and lists the directory. Nothing is written, so the permission to write is not tested. The exit code is 1 if a step
    fails. A mounted directory is tested from every member, and must work on all that allow it.

    An AS2 partner gets a message that nobody can decrypt, so no file is delivered. Its refusal shows whether the AS2
    IDs and the partner's signing certificate are right. --send-test-file also checks our certificate and encryption.
    Neither test uses asynchronous receipts. A step that cannot be checked is shown as skipped.
    """
    with progress(f"testing {name}"):
        report = client.call(
            "POST", f"{_route(name)}/test", {"send_test_file": True} if send_test_file else None, timeout_s=TEST_LIMIT_S
        )
    _finish_test(output, report, report)


@connection.command(epilog="Example: raftmft connection pause bank --for 4h")
@click.argument("name")
@click.option("--for", "duration_s", type=Duration(), help="Resume automatically after this time.")
def pause(client: Client, output: str, name: str, duration_s: int | None) -> None:
    """Hold the pushes and jobs that use a connection.

    NAME is the connection. Its events wait without using up their attempts, and its jobs do not start. Transfers and
    runs that have already begun are completed. A batch stops after its current file. 'raftmft job run' is refused, but
    'raftmft connection test' still works.
    """
    one = client.call("POST", f"{_route(name)}/pause", {} if duration_s is None else {"duration_s": duration_s})
    say(output, one, f"connection {name} is paused {_pause_text(one)}")


@connection.command(epilog="Example: raftmft connection resume bank")
@click.argument("name")
def resume(client: Client, output: str, name: str) -> None:
    """End the pause of a connection.

    NAME is the connection. If it is down, it is tried again immediately. During an outage, members, rules and events
    take turns at probing it, and the member that succeeds makes all deliveries for at least ten minutes. A probing
    event keeps its own retry delay, so a short queue is probed less often. Probes of a refused key do not count as
    attempts.

    Jobs of an SFTP or FTPS connection that are due together wait up to 10 seconds for the first, so that only one tries
    a stale password. A failed scheduled run is repeated after a successful test, or as a probe of a refused key.
    """
    say(output, client.call("POST", f"{_route(name)}/resume"), f"connection {name} resumed")


@connection.command(cls=PreviewedCommand, epilog="Example: raftmft connection remove bank")
@click.argument("name")
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Remove a connection and its secrets.

    NAME is the connection. It cannot be removed while a rule, a waiting event or a job uses it.
    """
    route = _route(name)
    preview.confirm("connection remove", f"Remove the connection {name}?", name=name)
    say(output, client.call("DELETE", route), f"connection {name} removed")


def _confirmed_host_key(client: Client, body: dict[str, Any]) -> str:
    """Returns the fingerprint that the server presents, if a person confirms it. The server gets no secrets."""
    server: dict[str, Any] = {
        field: body[field] for field in ("name", "url", "ssh_rsa", "legacy_algorithms") if field in body
    }
    with progress("fetching the host key"):
        tried = client.call("POST", ROUTE, {**server, "dry_run": True}, timeout_s=TEST_LIMIT_S)
    fingerprint = tried["test"]["presented"]
    address = address_text(tried["host"], tried["port"])
    if not fingerprint:
        raise ConfigError(f"--host-key is missing, and the server's key could not be fetched: {tried['test']['error']}")
    advice = (
        f"{address} presents the host key {fingerprint}. Compare it with the fingerprint that the server's "
        "operator gave you (ssh-keygen -lf on the server's host key prints it)."
    )
    if not is_interactive():
        raise ConfigError(f"{advice} If they are equal, repeat the command with --host-key {fingerprint}")
    click.echo(advice, err=True)
    click.confirm("Are they equal?", abort=True, err=True)
    return str(fingerprint)


def _save(client: Client, output: str, method: str, route: str, body: dict[str, Any], dry_run: bool, done: str) -> None:
    if dry_run:
        with progress("testing"):
            tried = client.call(method, route, {**body, "dry_run": True}, timeout_s=TEST_LIMIT_S)
        print_warnings(tried["warnings"])
        _finish_test(output, tried["test"], tried, " Dry run: nothing was saved.")
        return
    saved = client.call(method, route, body)
    say(output, saved, f"{done}; to try it, run: raftmft connection test {saved['name']}")
    print_warnings(saved["problems"] + saved["warnings"])


def _finish_test(output: str, report: dict[str, Any], value: dict[str, Any], remark: str = "") -> None:
    """Prints a test, or `value` as JSON, and exits with FAILED unless it passed."""
    if output == "json":
        print_json(value)
    elif report["ok"] or report["failed_step"]:
        # The detail of a failed step is omitted, because the error follows on a line of its own.
        print_table(
            ("step", "result", "detail"),
            [(one["step"], one["result"], one["detail"] * (one["result"] != "failed")) for one in report["steps"]],
        )
    if output != "json" and (members := report.get("members")):
        click.echo()
        print_table(("member", "result", "detail"), [(one["member"], one["result"], one["detail"]) for one in members])
    if report["ok"]:
        if output != "json":
            passed = ", ".join(one["member"] for one in report.get("members", ()) if one["result"] == "passed")
            limit = ", as far as it was checked" * any(one["result"] == "skipped" for one in report["steps"])
            click.echo(f"The connection works from {passed or report['member']}{limit}.{remark}")
        return
    where = report["failed_step"] and f"the test from {report['member']} failed at the step {report['failed_step']}: "
    click.echo(one_line(f"raftmft: {where}{report['error']}"), err=True)
    if presented := report["presented"]:
        option = "--host-key" if presented.startswith("SHA256:") else "--fingerprint"
        click.echo(
            one_line(
                f"If the server's operator confirms this fingerprint, give {option} {presented} to "
                "raftmft connection add or set, together with the secrets."
            ),
            err=True,
        )
    raise click.exceptions.Exit(exit_codes.FAILED)


def _as2_terms(terms: Terms) -> dict[str, Any]:
    mdn = f"{terms.mdn}, {'unsigned' if terms.unsigned_mdn else 'signed'}, within {terms.wait_s} s"
    return (
        {
            "partner": terms.partner,
            "content_type": terms.content_type,
            "subject": terms.subject,
            "headers": "; ".join(terms.headers),
            "messages": terms.protection + ", RSA-OAEP" * terms.oaep + ", base64" * terms.base64,
            "mdn": NONE if terms.mdn == NONE else mdn + ", duplicates are trusted" * terms.trust_duplicates,
        }
        if terms.partner
        else {}
    )


def _pause_text(one: dict[str, Any]) -> str:
    if not (paused := one["paused"]):
        return ""
    return f"from {second(paused['since'])} until {second(paused['until']) if paused['until'] else 'it is resumed'}"


def _used_by(one: dict[str, Any]) -> str:
    return ", ".join(f"{user['kind']} {user['name']}" for user in one["used_by"])


def _time(use: dict[str, Any] | None) -> str:
    return second(use["time"]) if use else ""


def _result(use: dict[str, Any] | None) -> str:
    return f"{use['purpose']} {'failed' if use['error'] else 'succeeded'}" if use else ""


def _route(name: str) -> str:
    if "/" in name:
        raise click.UsageError("a connection's name has no slash; see raftmft connection list.")
    return f"{ROUTE}/{quote(name or ' ', safe='')}"
