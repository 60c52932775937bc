"""Plans the sections bans, user_cas, oidc and user_oidc."""

from __future__ import annotations

from functools import partial
from typing import Any

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import GROUP, Change, Fields, told
from raftmft.core.identity.admins.commands import ProviderSet
from raftmft.core.identity.credentials.bans import MAX_REASON_CHARS
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.core.web_accounts.commands import UserProviderSet
from raftmft.features.accounts import model
from raftmft.features.accounts.export import provider_fields, user_provider_fields
from raftmft.features.accounts.grant_checks import mapping_warnings
from raftmft.node.config.common.spelling import new_name
from raftmft.node.config.plan import ConfigPlan, Phase, about, differences, filled
from raftmft.text.display import clipped, counted

BAN = "ban"
USER_CA = "user-ca"


def plan_all(plan: ConfigPlan) -> None:
    """Plans these sections."""
    _plan_bans(plan)
    _plan_authorities(plan)
    provider = plan.section("oidc")
    with about("oidc"):
        _plan_provider(plan, provider)
    user_provider = plan.section("user_oidc")
    with about("user_oidc"):
        _plan_user_provider(plan, user_provider)


def _plan_bans(plan: ConfigPlan) -> None:
    """Temporary bans are not configuration, so pruning does not remove them."""
    stored = plan.stored.bans
    listed = plan.entries("bans", BAN, stored, model.banned_network)
    for network, given in listed.items():
        if given is None:
            continue
        with about(BAN, network):
            fields = model.Ban.complete(given)
            if network not in stored and not fields["force"] and (risk := model.lockout_risk(network)):
                raise ValueError(f"{risk}: this ban could lock you out; set force: true to add it anyway")
        if (reason := clipped(fields["reason"], MAX_REASON_CHARS)) != stored.get(network):
            plan.add(Phase.PROTECTIONS, c.BanAdd(network, 0, reason, plan.actor))
            plan.describe("change" if network in stored else "add", BAN, network, [reason])
    for network in sorted(stored.keys() - listed.keys() if plan.prunes("bans") else ()):
        plan.add(Phase.REMOVED_PROTECTIONS, c.BanRemove(network, plan.actor))
        plan.describe("remove", BAN, network)


def _plan_authorities(plan: ConfigPlan) -> None:
    stored = plan.stored.user_cas
    listed = plan.entries("user_cas", USER_CA, stored, partial(new_name, USER_CA))
    for name in sorted(stored.keys() - listed.keys() if plan.prunes("user_cas") else ()):
        plan.add(Phase.AUTHORITIES, c.UserCaRemove(name, plan.actor))  # first: its key may return under another name
        plan.describe("remove", USER_CA, name)
        plan.lose(f"remove {USER_CA} {name}", ["its certificates are no longer accepted for logins"])
    for name, given in listed.items():
        with about(USER_CA, name):
            if given is not None:
                _plan_authority(plan, name, model.UserCa.complete(given))


def _plan_authority(plan: ConfigPlan, name: str, fields: Fields) -> None:
    """Only pruning lifts a revocation, so that applying an older file cannot make a stolen certificate valid again."""
    present = plan.stored.user_cas.get(name)
    fingerprint = parse_key(fields["key"])[1]
    words = []
    if present is None or present.fingerprint != fingerprint:
        if present is not None:
            plan.add(Phase.AUTHORITIES, c.UserCaRemove(name, plan.actor))
        plan.add(Phase.AUTHORITIES, c.UserCaAdd(name, fields["key"], plan.actor))
        words.append(f"key {fingerprint}")
    revoked = plan.stored.revocations(fingerprint)
    if added := sorted(set(fields["revoked"]) - revoked):
        plan.add(Phase.AUTHORITIES, *(c.UserCaRevoke(name, what, False, plan.actor) for what in added))
        words.append(counted(len(added), "new revocation"))
    if plan.prune and (lifted := sorted(revoked - set(fields["revoked"]))):
        plan.add(Phase.REMOVED_PROTECTIONS, *(c.UserCaRevoke(name, what, True, plan.actor) for what in lifted))
        words.append(f"{counted(len(lifted), 'revocation')} lifted")
        plan.lose(f"change {USER_CA} {name}", [f"{what} is no longer revoked" for what in lifted])
    if words:
        plan.describe("add" if present is None else "change", USER_CA, name, words)


def _plan_provider(plan: ConfigPlan, given: Fields) -> None:
    present = plan.stored.provider
    if not given and present is not None and plan.prunes("oidc"):
        plan.add(Phase.PROVIDER, ProviderSet(actor=plan.actor))
        plan.describe("remove", "oidc", present.issuer)
        plan.lose("remove oidc", ["administrators can no longer sign in through the provider"])
    if not given or plan.skips("oidc", "provider", present is not None):
        return
    wanted = model.ProviderInFile.complete(filled(given))
    reference = wanted.pop("client_secret")
    before = provider_fields(present) if present else {}
    is_same_client = all(before.get(field) == wanted[field] for field in ("issuer", "client_id"))
    stored = present.sealed_secret if present is not None and is_same_client else b""
    if (sealed := plan.sealed(model.CLIENT_SECRET, reference, stored, is_new=present is None)) is None:
        plan.warn(
            f"the OpenID Connect provider is not set up, because its client secret is missing; provide "
            f"{reference} and apply again"
        )
    elif wanted != before or sealed != stored:
        plan.add(
            Phase.PROVIDER,
            ProviderSet(
                wanted["issuer"],
                wanted["client_id"],
                sealed,
                wanted["scope"],
                wanted["claim"],
                model.role_pairs(wanted["grants"]),
                plan.actor,
            ),
        )
        plan.describe(
            "change" if present else "add",
            "oidc",
            wanted["issuer"],
            differences(before, wanted, is_new=present is None, text=_text) or ["a new client secret"],
        )


def _plan_user_provider(plan: ConfigPlan, given: Fields) -> None:
    present = plan.stored.user_provider
    if not given and present is not None and plan.prunes("user_oidc"):
        plan.add(Phase.PROVIDER, UserProviderSet(actor=plan.actor))
        plan.describe("remove", "user_oidc", present.issuer)
        plan.lose("remove user_oidc", ["users can no longer sign in through the provider"])
    if not given or plan.skips("user_oidc", "provider", present is not None):
        return
    wanted = model.UserProviderInFile.complete(filled(given))
    reference = wanted.pop("client_secret")
    before = user_provider_fields(present) if present else {}
    is_same_client = all(before.get(field) == wanted[field] for field in ("issuer", "client_id"))
    stored = present.sealed_secret if present is not None and is_same_client else b""
    if (sealed := plan.sealed(model.USER_CLIENT_SECRET, reference, stored, is_new=present is None)) is None:
        plan.warn(
            f"the users' OpenID Connect provider is not set up, because its client secret is missing; provide "
            f"{reference} and apply again"
        )
    elif wanted != before or sealed != stored:
        plan.add(Phase.PROVIDER, model.user_provider_command(wanted, sealed, plan.actor))
        added = [step for step in plan.steps if isinstance(step, Change) and (step.verb, step.kind) == ("add", GROUP)]
        for line in mapping_warnings(plan.stored.catalog, wanted["group_map"], added) if wanted["group_map"] else ():
            plan.warn(line)
        plan.describe(
            "change" if present else "add",
            "user_oidc",
            wanted["issuer"],
            differences(before, wanted, is_new=present is None, text=_text) or ["a new client secret"],
        )


def _text(field: str, value: Any) -> str:
    return ", ".join(value) if field == "grants" else told(field, value)
