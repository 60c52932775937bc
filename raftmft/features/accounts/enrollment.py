"""Warns about users who cannot log in until they enroll the second factor that a group requires."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from functools import cache

from raftmft.core.command import CONFINED_LINKS
from raftmft.core.identity.access.fields import DEFAULTS, GROUP, OPTION, TOTP_REQUIRED, USER, Change, Fields
from raftmft.core.identity.credentials.commands import UserTotp
from raftmft.core.identity.credentials.totp import Totp
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import OPTIONS, PROTOCOLS_KEY
from raftmft.core.protocols import HTTPS, is_allowed, parse_protocols
from raftmft.core.web_accounts.commands import UserProviderSet
from raftmft.features.base import Lookup
from raftmft.node.config.impact import some_of
from raftmft.node.config.plan import Plan
from raftmft.node.config.view import StateView, read_view
from raftmft.text.display import counted

SHAPE = {"warnings?": [str]}
"""The shape of what `warnings_for` returns."""


async def warnings_for(machine: Machine, *, users: Collection[str] = (), group: str = "") -> dict[str, list[str]]:
    """Returns what an answer of the API adds after a change to these users, or to the members of this group."""
    has_provider = machine.user_sign_ins.provider.get() is not None

    def read(view: StateView) -> list[str]:
        totp = Totp(view.context.state, view.context.settings, view.context.audit)
        names = filter(totp.is_outstanding, view.catalog.members(group) if group else set(users))
        return _warnings(names, cache(view.catalog.show), view.context.options.get(PROTOCOLS_KEY), has_provider)

    if len(users) == 1 and not machine.totp.is_outstanding(*users):
        return {}  # the usual change of one user needs no thread
    lines = await read_view(machine.path, read)
    return {"warnings": lines} if lines else {}


def warn_in_plan(plan: Plan) -> None:
    """Warns about the users who must enroll after a plan, and did not have to before."""
    if plan.stored.level < CONFINED_LINKS:
        return
    catalog, context = plan.stored.catalog, plan.stored.view.context
    changed: dict[tuple[str, str], Fields] = {}
    seeds: dict[str, bytes] = {}
    default, has_provider = context.options.get(PROTOCOLS_KEY), plan.stored.user_provider is not None
    for step in plan.steps:
        if isinstance(step, UserTotp):
            seeds[step.name] = step.sealed
        elif isinstance(step, UserProviderSet):
            has_provider = bool(step.issuer)
        elif isinstance(step, Change) and step.kind in (USER, GROUP):
            changed.setdefault((step.kind, step.name), {}).update(step.fields)
        elif isinstance(step, Change) and (step.kind, step.name) == (OPTION, PROTOCOLS_KEY):
            default = parse_protocols(step.fields["value"] or OPTIONS[PROTOCOLS_KEY].default)

    @cache
    def afterwards(kind: str, name: str) -> Fields | None:
        if not plan.exists(kind, name):
            return None
        return (catalog.show(kind, name) or DEFAULTS[kind]) | changed.get((kind, name), {})

    candidates = set(seeds)
    for (kind, name), fields in changed.items():
        if "groups" in fields:
            candidates.add(name)
        elif kind == GROUP and fields.get(TOTP_REQUIRED):
            candidates.update(catalog.members(name))
    totp = Totp(context.state, context.settings, context.audit)
    names = [name for name in candidates
             if any(group[TOTP_REQUIRED] for group in _groups(afterwards, name))
             and not seeds.get(name, totp.get(name)) and not totp.is_outstanding(name)]
    for line in _warnings(names, afterwards, default, has_provider):
        plan.warn(line)


def _groups(lookup: Lookup, user: str) -> list[Fields]:
    names = (lookup(USER, user) or {}).get("groups", ())
    return [fields for name in names if (fields := lookup(GROUP, name)) is not None]


def _warnings(names: Iterable[str], lookup: Lookup, default_protocols: tuple[str, ...],
              has_provider: bool) -> list[str]:
    """`names` are the users who must enroll. Disabled ones are omitted."""
    users = {name: fields for name in names if (fields := lookup(USER, name)) is not None and fields["enabled"]}

    def lacks_https(name: str) -> bool:
        lists = [parse_protocols(one["protocols"]) for one in (users[name], *_groups(lookup, name)) if one["protocols"]]
        return not is_allowed(HTTPS, lists or [default_protocols])

    def lacks_password(name: str) -> bool:
        return not users[name]["password_hash"] and not users[name]["directory"]

    cases: list[tuple[Callable[[str], bool], str]] = [
        (bool, "must enroll a second factor in the web client, and cannot log in with a password or SSH key until "
               "then: {}"),
        (lacks_https, "cannot enroll without the protocol https: {}; allow it, or run raftmft user totp enable NAME"),
        (lacks_password, "without a password can enroll only after single sign-on or an invitation: {}" if has_provider
         else "cannot enroll without a password: {}; run raftmft user invite NAME, or raftmft user totp enable NAME")]
    return [f"{counted(len(found), 'user')} {text.format(some_of(found))}"
            for applies, text in cases if (found := list(filter(applies, users)))]
