"""Writes the stored configuration as a document, without defaults, and with references in place of secrets."""

from __future__ import annotations

from raftmft.core.audit.archive import Receiver
from raftmft.core.identity.access.fields import DIRECTORY, SECTIONS, USER, Fields
from raftmft.core.identity.admins.accounts import Provider
from raftmft.core.levels import EXPECTED_FILES, PULL_JOBS, WEB_ACCESS
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.features.accounts import model as access
from raftmft.features.connections.model import Connection
from raftmft.features.expectations.model import Expectation
from raftmft.features.pulls.model import PullJob, fields_in
from raftmft.features.rules.model import Action, Rule
from raftmft.node.auth.directory import model as directories
from raftmft.node.config.common.references import FILE
from raftmft.node.config.keyring import Keyring
from raftmft.node.config.stored import Stored
from raftmft.node.config.tenants import MODELS

SECRETS = "secrets"
"""The directory that references point to, beside the document."""
PASSWORD_FIELDS = ("password_hash", "must_change_password")
DEFAULTS = {DIRECTORY: directories.DEFAULTS, **{kind: model.defaults() for kind, model in MODELS.items()}}


def export(stored: Stored, keyring: Keyring, *, hashes: bool = False) -> Fields:
    """Returns all sections, also empty ones, so that `apply --prune` makes another cluster equal.

    A section is omitted below its feature level, because an older member would refuse the document.
    """
    rule_defaults, expectation_defaults = Rule.defaults(), Expectation.defaults()
    expectations = {name: _changed(expectation_defaults | one.spec, expectation_defaults)
                    for name, one in stored.expectations.items()}
    return {
        "options": stored.options | stored.inherited_options,
        **{section: {name: _tenant(stored, kind, name, hashes) for name in stored.catalog.names(kind)}
           for kind, section in SECTIONS.items()},
        **({"connections": _connections(stored)} if stored.level >= PULL_JOBS else {}),
        "rules": {name: _changed(rule.spec, rule_defaults) | {"actions": _action_lines(name, rule.spec)}
                  for name, rule in stored.rules.items()},
        **({"expectations": expectations} if stored.level >= EXPECTED_FILES else {}),
        **({"jobs": _jobs(stored)} if stored.level >= PULL_JOBS else {}),
        "retention": {path: _changed(policy.terms, OFF) for path, policy in stored.policies.items()},
        "user_cas": {name: _changed({"key": row.line, "revoked": list(row.revoked)}, access.UserCa.defaults())
                     for name, row in stored.user_cas.items()},
        "bans": {network: _changed({"reason": ban.reason, "force": bool(access.lockout_risk(network))},
                                   access.Ban.defaults()) for network, ban in stored.bans.items() if not ban.until_ms},
        "oidc": {} if stored.provider is None else _provider(stored.provider, keyring),
        **({"user_oidc": _user_provider(stored.user_provider, keyring)} if stored.level >= WEB_ACCESS else {}),
        "syslog": {} if stored.receiver is None else _receiver(stored.receiver),
    }


def provider_fields(provider: Provider) -> Fields:
    """Returns the fields of the model `Provider`."""
    return {"issuer": provider.issuer, "client_id": provider.client_id, "scope": provider.scope,
            "claim": provider.claim, "grants": [f"{value}={role}" for value, role in provider.grants.items()]}


def user_provider_fields(provider: Provider) -> Fields:
    """Returns the fields of the model `UserProvider`."""
    return {field: getattr(provider, field) for field in access.UserProvider.fields()}


def receiver_fields(receiver: Receiver) -> Fields:
    """Returns the fields of the model `Syslog`."""
    return {"address": receiver.address, "ca": receiver.ca, "format": receiver.format}


def has_client_secret(provider: Provider, keyring: Keyring, name: str = access.CLIENT_SECRET) -> bool:
    """A public client has an empty secret, which is encrypted like any other."""
    return keyring.peek(name, provider.sealed_secret) != b""


def _tenant(stored: Stored, kind: str, name: str, hashes: bool) -> Fields:
    fields = stored.catalog.show(kind, name) or {}
    hidden = (directories.SEALED, *(() if hashes else PASSWORD_FIELDS))
    shown = {field: value for field, value in _changed(fields, DEFAULTS[kind]).items() if field not in hidden}
    if kind == USER and name in stored.seeds:
        shown["totp"] = _reference(f"totp/{name}")
    if kind == DIRECTORY and fields.get("bind_dn"):
        shown["bind_password"] = _reference(f"directories/{name}")
    return shown


def _connections(stored: Stored) -> Fields:
    defaults = Connection.defaults()
    return {name: _changed({field: one.spec.get(field, default) for field, default in defaults.items()}, defaults)
            | {secret: _reference(f"connections/{name}.{secret}") for secret in one.spec.get("secrets", ())}
            for name, one in stored.connections.items()}


def _jobs(stored: Stored) -> Fields:
    defaults = PullJob.defaults()
    return {job.name: _changed(fields_in(job.settings), defaults) for job in stored.view.pulls.jobs()}


def _action_lines(rule: str, spec: Fields) -> list[str]:
    lines = []
    for step, action in enumerate((Action.parse(stored["line"]) for stored in spec["actions"]), 1):
        escaped = {option: f"@{value}" for option, value in action.given.items() if value.startswith("@")}
        secrets = {option: f"@{SECRETS}/rules/{rule}.{step}.{option}" for option in action.secrets}
        lines.append(action.changed(escaped | secrets).line)
    return lines


def _provider(provider: Provider, keyring: Keyring) -> Fields:
    secret = {"client_secret": _reference("oidc")} if has_client_secret(provider, keyring) else {}
    return _changed(provider_fields(provider), access.Provider.defaults()) | secret


def _user_provider(provider: Provider | None, keyring: Keyring) -> Fields:
    if provider is None:
        return {}
    has_secret = has_client_secret(provider, keyring, access.USER_CLIENT_SECRET)
    secret = {"client_secret": _reference("user_oidc")} if has_secret else {}
    return _changed(user_provider_fields(provider), access.UserProvider.defaults()) | secret


def _receiver(receiver: Receiver) -> Fields:
    return receiver_fields(receiver) | ({"identity": _reference("syslog")} if receiver.sealed_identity else {})


def _reference(path: str) -> Fields:
    return {FILE: f"{SECRETS}/{path}"}


def _changed(fields: Fields, defaults: Fields) -> Fields:
    return {name: value for name, value in fields.items() if value != defaults.get(name)}
