"""The settings of users, groups and folders as command options and as lines of output."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.inputs import ParsedType, Size
from raftmft.cli.common.output import print_warnings, size_text, terminal_width
from raftmft.cli.common.tables import wrapped
from raftmft.core.identity.access.fields import DEFAULTS, SECTIONS, Fields, told
from raftmft.node.config.common import spelling
from raftmft.node.listener.client_cas import describe
from raftmft.text import certificate_lists
from raftmft.text.amounts import duration_text
from raftmft.text.display import one_line
from raftmft.text.mail_addresses import address_of

ACCOUNT_HEADINGS = {
    "Limits": "--quota --max-* --*-rate --names",
    "Access": "--networks --hours --protocols --start-directory --link* --self-service-*",
    "Passwords and sign-in": "--must-change-password --password-*age* --totp-* --oidc-groups",
    "FTPS": "--ftp-*",
}


class _Rate(Size):
    def read(self, text: str) -> int:
        return super().read(text.removesuffix("/s"))


class _Limit(ParsedType):
    def __init__(self, read: Callable[[str], str]) -> None:
        self._read = spelling.or_no_limit(read, "")

    def read(self, text: str) -> Any:
        if not text.strip():
            raise ValueError("the value is empty; write none to remove the limit")
        return self._read(text.strip())


class _Protocols(ParsedType):
    def read(self, text: str) -> str:
        if not text.strip():
            raise ValueError("the value is empty; write default to remove the setting")
        return spelling.protocols_of(text.strip())


class TrashPeriod(ParsedType):
    """A duration or "off", in seconds."""

    name = "period"

    def read(self, text: str) -> int:
        """Returns the period in seconds."""
        return spelling.period_of(text.strip())


def _fingerprints(text: str) -> str:
    """Certificates can be given instead of their fingerprints, and then show whether they will be refused."""
    fingerprints = certificate_lists.fingerprints_of(text)
    with suppress(ValueError):
        print_warnings(
            f"{one.subject or one.fingerprint} lacks the clientAuth usage; also run raftmft ftp client-cert "
            "accept USER FILE"
            for one in map(describe, certificate_lists.parse(text))
            if not one.has_client_usage
        )
    return fingerprints


_COUNT = click.IntRange(min=0)
_OPTIONS: dict[str, tuple[str, str, click.ParamType, str]] = {
    "display_name": ("--display-name", "TEXT", click.STRING, "The person's name, as other people see it in mail."),
    "email": (
        "--email",
        "ADDRESS",
        _Limit(address_of),
        "The address for invitations, password resets and notifications; 'none' to remove it.",
    ),
    "groups": (
        "--group",
        "GROUP",
        click.STRING,
        "A group that the user belongs to. Repeat it to give the whole list; 'none' for no groups.",
    ),
    "managers": (
        "--manager",
        "NAME",
        click.STRING,
        "An administrator, or token:NAME, that manages the group's users. Repeat it to give the whole list; "
        "'none' for no managers.",
    ),
    "quota_bytes": ("--quota", "SIZE", Size(), "Maximum total size of stored files, such as 50GiB; 0 for no limit."),
    "max_files": ("--max-files", "N", _COUNT, "Maximum number of files; 0 for no limit."),
    "max_directories": (
        "--max-directories",
        "N",
        _COUNT,
        "Maximum number of directories and links; 0 to use the option quota.max_directories.",
    ),
    "max_sessions": (
        "--max-sessions",
        "N",
        _COUNT,
        "Maximum number of concurrent sessions in the whole cluster; 0 for no limit. A further login is refused, or "
        "waits a few seconds for the sessions of a failed node to expire.",
    ),
    "max_upload_bytes": ("--max-upload", "SIZE", Size(), "Maximum size of an uploaded file; 0 for no limit."),
    "upload_rate": (
        "--upload-rate",
        "SIZE",
        _Rate(),
        "Maximum upload rate per second for all sessions together, such as 20MB; 0 for no limit.",
    ),
    "download_rate": (
        "--download-rate",
        "SIZE",
        _Rate(),
        "Maximum download rate per second for all sessions together; 0 for no limit.",
    ),
    "names": (
        "--names",
        "PATTERNS",
        _Limit(spelling.patterns_of),
        "Allowed file names, such as *.csv,!tmp* (! excludes); 'none' for no limit. If there are only "
        "exclusions, all other names are allowed.",
    ),
    "networks": (
        "--networks",
        "NETWORKS",
        _Limit(spelling.networks_of),
        "Networks from which logins are allowed, such as 192.0.2.0/24,!192.0.2.7; 'none' for no limit.",
    ),
    "hours": (
        "--hours",
        "HOURS",
        _Limit(spelling.hours_of),
        "When sessions are allowed, such as 'Mon-Fri 08:00-18:00 Europe/Berlin'; 'none' for no limit.",
    ),
    "protocols": (
        "--protocols",
        "PROTOCOLS",
        _Protocols(),
        "Allowed protocols: a list of sftp, https, ftps and as2, or all; 'default' removes the setting. If "
        "neither a user nor their groups set any, the option login.protocols applies.",
    ),
    "start_directory": (
        "--start-directory",
        "PATH",
        _Limit(spelling.tidy_path),
        "The directory in which sessions and relative paths start, such as /in or /home/{user}; 'none' "
        "removes the setting. A user's own setting overrides those of groups.",
    ),
    "links": (
        "--links",
        "KINDS",
        _Limit(spelling.links_of),
        "The kinds of links that may be created: share, request, share,request or none. A user may create those "
        "that they or any of their groups are allowed.",
    ),
    "link_protection": (
        "--link-protection",
        "KIND",
        _Limit(str.lower),
        "What each link of a member needs: password, code (sent by mail), password-or-code or none.",
    ),
    "totp_required": (
        "--totp-required/--totp-optional",
        "",
        click.BOOL,
        "Whether each member needs a second factor, which they enroll in the web client.",
    ),
    "totp_exempt": (
        "--totp-exempt/--no-totp-exempt",
        "",
        click.BOOL,
        "Whether no second factor is required, as for automated clients. A group's exemption overrides "
        "only the cluster's requirement.",
    ),
    "password_max_age_days": (
        "--password-max-age-days",
        "N",
        _COUNT,
        "Days after which the members' passwords expire; 0 removes the setting. The shortest maximum of the cluster "
        "and of a user's groups applies.",
    ),
    "password_age_exempt": (
        "--password-age-exempt/--no-password-age-exempt",
        "",
        click.BOOL,
        "Whether passwords never expire, as for automated clients. A group's exemption overrides only the cluster's "
        "maximum age.",
    ),
    "trash_s": (
        "--trash",
        "PERIOD",
        TrashPeriod(),
        "How long the members' homes keep deleted files by default, such as 30d; 'off' removes the setting.",
    ),
    "self_service_off": (
        "--self-service-off/--self-service-on",
        "",
        click.BOOL,
        "Whether only administrators can change the password, keys and second factor.",
    ),
    "oidc_groups": (
        "--oidc-groups/--local-groups",
        "",
        click.BOOL,
        "Whether each single sign-on replaces the groups, as 'user oidc set --group-map' maps them.",
    ),
    "oidc_by_name": (
        "--oidc-by-name/--no-oidc-by-name",
        "",
        click.BOOL,
        "Whether the first single sign-on with the user's name gets the account even if it has credentials, files or "
        "earlier logins.",
    ),
    "keeps_managers": (
        "--keeps-managers/--excludes-managers",
        "",
        click.BOOL,
        "Whether members keep the managers of their other groups, while this group has no grants, links "
        "or managers. It is the default for a group that is added with a requirement.",
    ),
    "ftp_certificates": (
        "--ftp-certificates",
        "FINGERPRINTS",
        _Limit(_fingerprints),
        "The SHA-256 fingerprints of the client certificates of which FTPS requires one; 'none' revokes them all, "
        "and sets --ftp-listed-only.",
    ),
    "ftp_listed_only": (
        "--ftp-listed-only/--no-ftp-listed-only",
        "",
        click.BOOL,
        "Whether FTPS refuses the user while --ftp-certificates is empty, instead of going by the common name.",
    ),
    "ftp_accepted_certificates": (
        "--ftp-accepted-certificates",
        "IDS",
        _Limit(str),
        "All FTPS client certificates that are accepted without the clientAuth usage, or "
        "'none'. To add one, use 'raftmft ftp client-cert accept'.",
    ),
    "ftp_certificate_required": (
        "--ftp-certificate-required/--ftp-certificate-optional",
        "",
        click.BOOL,
        "Whether FTPS requires a client certificate in addition to the password.",
    ),
    "ftp_allow_unclean_close": (
        "--ftp-allow-unclean-close/--ftp-require-clean-close",
        "",
        click.BOOL,
        "Whether an FTPS upload may end without a TLS close_notify, as those of .NET and Mono "
        "do. Some interrupted uploads are then published, and each such upload waits 0.25 s, or twice that if relayed. "
        "A change also applies to open sessions.",
    ),
    "ftp_session_reuse_exempt": (
        "--ftp-session-reuse-exempt/--no-ftp-session-reuse-exempt",
        "",
        click.BOOL,
        "Whether FTPS data connections never have to reuse the TLS session of the login. A "
        "gateway can then read or replace the transfers.",
    ),
    "ftp_raw_names": (
        "--ftp-raw-names/--ftp-utf8-names",
        "",
        click.BOOL,
        "Whether FTPS lists names that are not UTF-8 unchanged, for clients that use another encoding.",
    ),
    "expires": (
        "--expires",
        "TIME",
        _Limit(spelling.expiry_of),
        "When the account expires, such as 2027-03-01 or 2027-03-01T18:00:00Z; 'none' for never.",
    ),
    "note": ("--note", "TEXT", click.STRING, "A note for other administrators."),
}
"""Field -> option, metavar, type and help."""


def term_options(kind: str) -> Callable[[Any], Any]:
    """Returns a decorator that adds an option for each field of `kind`. The command gets them by field name."""

    def decorate(command: Any) -> Any:
        for field, (option, metavar, reader, text) in reversed(_OPTIONS.items()):
            if field in DEFAULTS[kind]:
                is_list = DEFAULTS[kind][field] == []
                command = click.option(
                    option,
                    field,
                    type=reader,
                    metavar=metavar or None,
                    multiple=is_list,
                    help=text,
                    **({} if metavar else {"default": None}),
                )(command)
        return command

    return decorate


def given(terms: Fields, *, needed: bool = False) -> Fields:
    """Returns the options that were given, in the form of the API. With `needed`, at least one is required."""
    body: Fields = {
        field: [] if value == ("none",) else value for field, value in terms.items() if value not in (None, ())
    }
    if needed and not body:
        raise click.UsageError("nothing to set: give at least one option.")
    if any(isinstance(value, tuple) and "" in value for value in body.values()):
        raise click.UsageError("a name is empty; write none for an empty list.")
    return body


def route(kind: str, name: str) -> str:
    """Returns the API route of one user, group or folder."""
    if not name or "/" in name:
        raise click.UsageError(f"a {kind}'s name must not be empty or contain a slash; see raftmft {kind} list.")
    return f"/api/v1/{SECTIONS[kind]}/{quote(name, safe='')}"


def value_text(field: str, value: Any) -> str:
    """Formats a field's value with its unit."""
    if value and field.endswith(("_bytes", "_rate")):
        return size_text(value) + "/s" * field.endswith("_rate")
    if field == "trash_s":
        return duration_text(value) if value > 0 else "off"
    return told(field, value)


def label(field: str) -> str:
    """Returns the label of a field for output."""
    return "trash" if field == "trash_s" else field.removesuffix("_bytes").replace("_", " ")


def print_terms(fields: Fields, without: tuple[str, ...] = ()) -> None:
    """Prints a line for each field that has a value."""
    for field, value in fields.items():
        if value and field not in without:
            click.echo("\n".join(wrapped(one_line(f"{label(field)}: {value_text(field, value)}"), terminal_width())))


def print_problems(kind: str, consequence: str, *things: Fields) -> None:
    """Prints a line for each problem of these rules, jobs or other things, like "job orders cannot run: PROBLEM"."""
    for thing in things:
        for problem in thing["problems"]:
            click.echo(one_line(f"{kind} {thing['name']} {consequence}: {problem}"))
