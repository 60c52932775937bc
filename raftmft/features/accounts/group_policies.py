"""Warns about what requirements stop: logins without a second factor, links without a protection, and managers."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from functools import cache
from itertools import groupby
from operator import itemgetter

from raftmft.core.identity.access.fields import (
    DEFAULTS,
    GROUP,
    KEEPS_MANAGERS,
    LINK_PROTECTION,
    OPTION,
    PASSWORD_AGE,
    REQUIREMENTS,
    TOTP_EXEMPT,
    USER,
    Change,
    Fields,
)
from raftmft.core.identity.credentials.commands import UserTotp
from raftmft.core.identity.credentials.totp import requirement_of
from raftmft.core.links.records import lacking_protection
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import ON, OPTIONS, PASSWORD_AGE_KEY, PROTOCOLS_KEY, TOTP_KEY
from raftmft.core.protocols import HTTPS, is_allowed, parse_protocols
from raftmft.core.web_accounts.commands import UserProviderSet
from raftmft.features.accounts import password_expiry
from raftmft.features.base import Lookup
from raftmft.node.config.impact import some_of
from raftmft.node.config.plan import ConfigPlan
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.host.clock import now_ms
from raftmft.text.display import counted

SHAPE = {"warnings?": [str]}
"""The shape of what `warnings_for` returns."""


def tightens(fields: Fields) -> bool:
    """Returns whether setting these fields of a user or group can stop logins, links or managers."""
    return (
        "groups" in fields
        or any(map(fields.get, REQUIREMENTS))
        or any(fields.get(field) is False for field in (TOTP_EXEMPT, KEEPS_MANAGERS))
    )


async def warnings_for(machine: Machine, *, users: Collection[str] = (), group: str = "") -> dict[str, list[str]]:
    """Returns what an answer of the API adds after a change to these users, or to the members of this group."""
    has_provider = machine.user_sign_ins.provider.get() is not None

    def read(view: ConfigView) -> list[str]:
        names = view.catalog.members(group) if group else set(users)
        lookup = cache(view.catalog.show)
        default = view.context.options.get(PROTOCOLS_KEY)
        return [
            *of_logins(filter(view.totp.is_outstanding, names), lookup, default, has_provider),
            *_of_links(_unprotected_links(view, names, lookup, now_ms())),
            *of_managers(_taken_from_managers(names, lookup)),
        ]

    if (
        len(users) == 1
        and not machine.totp.is_required(*users)
        and not any(
            machine.catalog.terms(GROUP, name).keys() & REQUIREMENTS for name in machine.catalog.groups_of(*users)
        )
    ):
        return {}  # the usual change of one user needs no thread
    lines = await read_view(machine.path, read)
    return {"warnings": lines} if lines else {}


def warn_in_plan(plan: ConfigPlan) -> None:
    """Warns about the logins and links that work before a plan, and not after it."""
    catalog = plan.stored.catalog
    context = plan.stored.view.context
    changed: dict[tuple[str, str], Fields] = {}
    seeds: dict[str, bytes] = {}
    default = context.options.get(PROTOCOLS_KEY)
    has_provider = plan.stored.user_provider is not None
    was_default = is_default = context.options.requires_totp()
    candidates: set[str] = set()
    days = days_before = context.options.get(PASSWORD_AGE_KEY)
    for step in plan.steps:
        if isinstance(step, UserTotp):
            seeds[step.name] = step.sealed
        elif isinstance(step, UserProviderSet):
            has_provider = bool(step.issuer)
        elif isinstance(step, Change) and step.kind in (USER, GROUP):
            changed.setdefault((step.kind, step.name), {}).update(step.fields)
            if step.kind == USER and (step.verb == "add" or tightens(step.fields)):
                candidates.add(step.name)
            elif step.kind == GROUP and (step.verb == "remove" or tightens(step.fields)):
                candidates.update(catalog.members(step.name))
        elif isinstance(step, Change) and (step.kind, step.name) == (OPTION, TOTP_KEY):
            is_default = step.fields["value"] == ON
        elif isinstance(step, Change) and (step.kind, step.name) == (OPTION, PASSWORD_AGE_KEY):
            days = int(step.fields["value"] or 0)
        elif isinstance(step, Change) and (step.kind, step.name) == (OPTION, PROTOCOLS_KEY):
            default = parse_protocols(step.fields["value"] or OPTIONS[PROTOCOLS_KEY].default)

    @cache
    def afterwards(kind: str, name: str) -> Fields | None:
        if not plan.exists(kind, name):
            return None
        return (catalog.show(kind, name) or DEFAULTS[kind]) | changed.get((kind, name), {})

    if (days and days != days_before) or any(fields.get(PASSWORD_AGE) for fields in changed.values()):
        users = {*catalog.names(USER), *(name for kind, name in changed if kind == USER)}
        for line in password_expiry.warnings(plan.stored.view, sorted(users), afterwards, days):
            plan.warn(line)
    candidates.update(seeds, catalog.names(USER) if is_default and not was_default else ())
    totp = plan.stored.view.totp
    names = [
        name
        for name in candidates
        if needs_factor(afterwards, name, is_default)
        and not seeds.get(name, totp.get(name))
        and not totp.is_outstanding(name)
    ]
    before = cache(catalog.show)
    taken = _taken_from_managers(candidates, afterwards)
    taken -= _taken_from_managers({user for _, user in taken}, before)
    links, links_before = (
        _unprotected_links(plan.stored.view, candidates, lookup, plan.now_ms) for lookup in (afterwards, before)
    )
    logins = of_logins(names, afterwards, default, has_provider)
    for line in (*logins, *_of_links(links - links_before), *of_managers(taken)):
        plan.warn(line)


def needs_factor(lookup: Lookup, user: str, is_default: bool) -> bool:
    """Returns whether a second factor is required from the user in the configuration that `lookup` describes."""
    if (own := lookup(USER, user)) is None:
        return False
    return bool(requirement_of(own, {name: lookup(GROUP, name) or {} for name in own["groups"]}, is_default))


def _groups(lookup: Lookup, user: str) -> list[Fields]:
    names = (lookup(USER, user) or {}).get("groups", ())
    return [fields for name in names if (fields := lookup(GROUP, name)) is not None]


def _taken_from_managers(users: Iterable[str], lookup: Lookup) -> set[tuple[str, str]]:
    """Returns the pairs (group, user) in which a group that only has requirements hides the user from a manager."""

    def excludes(group: Fields) -> bool:
        return any(map(group.get, REQUIREMENTS)) and not any(
            map(group.get, (KEEPS_MANAGERS, "grants", "links", "managers"))
        )

    managed = (user for user in users if any(group["managers"] for group in _groups(lookup, user)))
    return {
        (name, user)
        for user in managed
        for name in (lookup(USER, user) or {})["groups"]
        if excludes(lookup(GROUP, name) or {})
    }


def of_managers(taken: Iterable[tuple[str, str]]) -> list[str]:
    """Returns a warning for each group that takes users from their managers. `taken` has pairs (group, user)."""
    return [
        f"group {group} takes {some_of([user for _, user in pairs])} from the managers of their other groups; to "
        f"change that, run raftmft group set {group} --keeps-managers, or set {KEEPS_MANAGERS} in your "
        "configuration file"
        for group, pairs in groupby(sorted(taken), itemgetter(0))
    ]


def _unprotected_links(view: ConfigView, users: Iterable[str], lookup: Lookup, time_ms: int) -> set[tuple[str, int]]:
    """Returns the owner and id of each unexpired link that lacks a protection that the owner's groups require."""
    query = (
        "SELECT id, l.password_hash != '', emails != '' FROM users CROSS JOIN share_links l USING (uid) "
        "WHERE users.name = ? AND +expires_ms > ?"
    )
    found = set()
    for user in users:
        if links := view.rows(query, user, time_ms):
            required = [group[LINK_PROTECTION] for group in _groups(lookup, user) if group[LINK_PROTECTION]]
            found |= {(user, link) for link, *has in links if lacking_protection(required, *has)}
    return found


def _of_links(links: Collection[tuple[str, int]]) -> list[str]:
    owners = some_of({user for user, _ in links})
    return (
        [
            f"{counted(len(links), 'link')} of {owners} cannot be used without the protection that a group requires; "
            "see raftmft link list"
        ]
        if links
        else []
    )


def of_logins(
    names: Iterable[str], lookup: Lookup, default_protocols: tuple[str, ...], has_provider: bool
) -> list[str]:
    """Returns warnings about `names`, the users who must enroll. Disabled ones are omitted."""
    users = {name: fields for name in names if (fields := lookup(USER, name)) is not None and fields["enabled"]}

    def lacks_https(name: str) -> bool:
        lists = [parse_protocols(one["protocols"]) for one in (users[name], *_groups(lookup, name)) if one["protocols"]]
        return not is_allowed(HTTPS, lists or [default_protocols])

    def needs_invitation(name: str) -> bool:
        return lacks_https(name) and not users[name]["directory"]

    def lacks_password(name: str) -> bool:
        return not users[name]["password_hash"] and not users[name]["directory"]

    def may_be_automated(name: str) -> bool:
        return bool(users[name]["keys"] or lacks_https(name))

    cases: list[tuple[Callable[[str], bool], str]] = [
        (
            bool,
            "must enroll a second factor in the web client, and cannot log in with a password or SSH key until "
            "then: {}",
        ),
        (
            needs_invitation,
            "without the protocol https can enroll only by invitation: {}; run raftmft user invite NAME",
        ),
        (
            lambda name: lacks_https(name) and not needs_invitation(name),
            "cannot enroll without the protocol https: {}; allow it, or run raftmft user totp enable NAME",
        ),
        (
            lacks_password,
            "without a password can enroll only after single sign-on or an invitation: {}"
            if has_provider
            else "cannot enroll without a password: {}; run raftmft user invite NAME, or raftmft user totp enable NAME",
        ),
        (
            may_be_automated,
            "may have automated SFTP or FTPS clients, which cannot enter codes: {}; exempt those with "
            "raftmft user set NAME --totp-exempt",
        ),
    ]
    return [
        f"{counted(len(found), 'user')} {text.format(some_of(found))}"
        for applies, text in cases
        if (found := list(filter(applies, users)))
    ]
