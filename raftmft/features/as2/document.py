"""Plans the sections as2_identities and as2_partners.

Connections need their partners, and are set before users exist. A new partner is therefore added without its user,
which it gets in a later step.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

import trio

from raftmft.core.as2.agreement import key_of
from raftmft.core.as2.commands import ANY_VERSION, As2ProfileSet
from raftmft.core.as2.profiles import (
    BOTH,
    IDENTITY,
    PARTNER,
    SIGNING,
    TABLES,
    Partner,
    Profile,
    ProfileCertificate,
    active_of,
)
from raftmft.core.as2.registry import audited
from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.fields import USER, Fields, told
from raftmft.features.as2 import certificates, impact, model
from raftmft.features.as2.problems import store_of, warnings_of
from raftmft.node.api.fields import milliseconds_of
from raftmft.node.config.common.spelling import new_name
from raftmft.node.config.plan import ConfigPlan, Phase, about, differences
from raftmft.node.config.renames import check_no_rename_undone
from raftmft.node.config.sections import SECRETS, Export, reference, without_defaults
from raftmft.text.certificate_lists import pem_of
from raftmft.text.display import clipped


def plan_all(plan: ConfigPlan) -> None:
    """Needs the users in `plan.names`."""
    if plan.prunes("users"):
        for name, user in plan.stored.view.rows("SELECT p.name, users.name FROM as2_partners p JOIN users USING (uid)"):
            if not plan.exists(USER, user) and not plan.prunes(TABLES[PARTNER]):
                plan.warn(f"AS2 partner {name} loses its user {user}, so its messages will be refused")
    if plan.document.keys().isdisjoint(TABLES.values()):
        return
    store = store_of(plan.stored.view)
    pruned = []
    identities = list[str]()
    for kind, section in TABLES.items():
        noun = f"AS2 {kind}"
        present = set(store.names(kind))
        listed = plan.entries(section, noun, present, partial(new_name, "profile"))
        pruned += [store.get(kind, name) for name in plan.declare(section, noun, listed, present)]
        if kind == IDENTITY:
            identities = [name for name in present | listed.keys() if plan.exists(noun, name)]
        for name, given in listed.items():
            with about(noun, name):
                if given is not None:
                    _plan_one(plan, store.get(kind, name) or model.empty(kind, name), given, identities)
    for profile in filter(None, reversed(pruned)):
        plan.add(Phase.REMOVED_AS2_PROFILES, As2ProfileSet(profile.kind, profile.name, "", profile.version, plan.actor))
        plan.describe("remove", f"AS2 {profile.kind}", profile.name)
        plan.lose(f"remove AS2 {profile.kind} {profile.name}", [impact.of_removal(profile)])


def _plan_one(plan: ConfigPlan, before: Profile, given: Fields, identities: list[str]) -> None:
    kind = before.kind
    name = before.name
    is_new = not before.version
    fields = (model.IdentityInFile if kind == IDENTITY else model.PartnerInFile).complete(given)
    entries = fields.pop("certificates")
    profile = model.changed(before, fields, identities)
    if "certificates" in given:
        profile = replace(profile, certificates=_certificates(plan, profile, entries))
    words = differences(audited(before), dict.fromkeys(audited(before)) | audited(profile), is_new=is_new, text=_text)
    if kind == IDENTITY and is_new and not entries:
        generated = trio.from_thread.run(certificates.key_pair, profile.as2_id, Fields(), plan.keyring.vault)
        profile = certificates.added(profile, [generated], plan.now_ms)
        words.append("a generated certificate")
    if kind == IDENTITY and active_of(profile.certificates, plan.now_ms) is None:
        raise ValueError("no certificate would be active; give one of them active: true")
    certificates.check(profile)
    if isinstance(profile, Partner) and isinstance(before, Partner):
        check_no_rename_undone(plan, (before.user, before.directory), (profile.user, profile.directory))
        if profile.user and not plan.exists(USER, profile.user):
            raise ValueError(f"the user {clipped(profile.user, 64)} would not exist; list it under users")
    if not words and set(profile.certificates) == set(before.certificates):
        return
    step = As2ProfileSet(kind, name, profile.spec(), before.version, plan.actor)
    if is_new and isinstance(profile, Partner) and profile.user:
        plan.add(Phase.CONNECTIONS, replace(step, spec=replace(profile, user="").spec()))
        step = replace(step, version=ANY_VERSION)
    plan.add(Phase.DEPENDENTS if kind == PARTNER and step.version else Phase.CONNECTIONS, step)
    plan.describe("add" if is_new else "change", f"AS2 {kind}", name, words or ["a private key"])
    for line in warnings_of(before, profile):
        plan.warn(f"AS2 {kind} {name}: {line}")
    for one in before.certificates:
        if all(one.encoded != kept.encoded for kept in profile.certificates):
            plan.lose(f"change AS2 {kind} {name}", impact.of_certificate_removal(profile, one))


def _certificates(plan: ConfigPlan, profile: Profile, entries: list[Fields]) -> tuple[ProfileCertificate, ...]:
    """An entry that says nothing about activation keeps its state, unless another one is declared active."""
    if (declared := sum(bool(entry.get("active")) for entry in entries)) > 1:
        raise ValueError("only one certificate can be active; give its successor active_from instead")
    stored = {one.encoded: replace(one, active_ms=None) if declared else one for one in profile.certificates}
    wanted = dict[str, ProfileCertificate]()
    undecided = []
    is_ours = profile.kind == IDENTITY
    for entry in entries:
        one, *others = certificates.in_file(entry["certificate"], entry.get("usage", ""), is_ours=is_ours)
        if others or one.encoded in wanted:
            raise ValueError("list each certificate once, in an entry of its own")
        one = replace(stored.get(one.encoded, one), usage=BOTH if is_ours else one.usage)
        if "active_from" in entry:
            one = replace(one, active_ms=milliseconds_of(entry["active_from"]))
        elif "active" in entry:
            one = replace(one, active_ms=0 if entry["active"] else None)
        elif one.usage != SIGNING:
            undecided.append(one.encoded)
        wanted[one.encoded] = _with_key(plan, profile, one, entry) if is_ours else one
    if is_ours and not plan.prune and stored.keys() - wanted.keys():
        plan.warn(f"AS2 identity {profile.name} keeps a key that the file does not list; only --prune deletes it")
        wanted = stored | wanted
    if undecided and active_of(wanted.values(), plan.now_ms) is None:
        wanted[undecided[0]] = replace(wanted[undecided[0]], active_ms=0)
    return tuple(wanted.values())


def _with_key(plan: ConfigPlan, identity: Profile, one: ProfileCertificate, entry: Fields) -> ProfileCertificate:
    """A missing key is tolerated where it breaks nothing that works, so that another cluster can apply an export."""
    if trio.from_thread.run_sync(key_of, one, plan.keyring.vault.open):
        return one
    if key := plan.secret(entry.get("key")):
        given = {"certificate": one.encoded, "key": key, "passphrase": plan.secret(entry.get("key_passphrase")) or ""}
        pair = trio.from_thread.run(certificates.key_pair, identity.as2_id, given, plan.keyring.vault)
        return replace(one, sealed_key=pair.sealed_key)
    line = f"the certificate {one.fingerprint[:16]} lacks its private key; provide {entry.get('key') or 'it as key'}"
    if identity.version and one not in identity.certificates:
        raise ValueError(line)
    plan.warn(f"AS2 identity {identity.name}: {line}, or add and activate another certificate")
    return one


def _text(field: str, value: object) -> str:
    return "(certificates)" if value and field == "mdn_ca" else told(field, "" if value is None else value)


def export_profiles(kind: str, export: Export) -> Fields:
    """Returns the section of a kind."""
    store = store_of(export.stored.view)
    defaults = model.MODELS[kind].defaults()
    return {
        name: without_defaults(model.fields_in(profile), defaults) | {"certificates": list(_exported(profile))}
        for name in store.names(kind)
        if (profile := store.get(kind, name))
    }


def _exported(profile: Profile) -> Iterator[Fields]:
    for one in profile.certificates:
        entry: Fields = {"active_from": iso(one.active_ms)} if one.active_ms else {"active": one.active_ms == 0}
        key = reference(f"as2/{profile.name}.{one.fingerprint[:16]}.key")
        entry |= {"key": key} if profile.kind == IDENTITY else {"usage": one.usage}
        yield entry | {"certificate": pem_of(one.der)}


def omitted_secrets(export: Export) -> Iterator[str]:
    """Implements `Feature.omitted_secrets`."""
    if any(store_of(export.stored.view).names(IDENTITY)):
        yield (
            f"private keys of AS2 identities: for another cluster, provide imported keys in {SECRETS}/as2/; only a "
            "backup contains generated ones"
        )
