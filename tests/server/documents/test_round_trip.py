"""A random configuration, built through the API, survives `export` and `apply` to an empty cluster."""

from __future__ import annotations

import base64
import json
import shlex
import tempfile
from pathlib import Path
from typing import Any

import jsonschema
import pytest
import trio
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmft.core.identity.access.fields import DIRECTORY, SECTIONS
from raftmft.core.retention.enforcement.policies import FOREVER_S, OFF
from raftmft.features.accounts.model import CLIENT_SECRET, USER_CLIENT_SECRET
from raftmft.features.connections.specs import secrets_of
from raftmft.features.rules import specs
from raftmft.node.api.operations import V1
from raftmft.node.auth import totp
from raftmft.node.auth.directory.model import SEALED, sealed_as
from raftmft.node.config.yaml_file import json_text
from raftmft.server.documents.model import schema
from tests.support import tiers
from tests.support.core.machine_world import key_line
from tests.support.node.document_world import Cluster
from tests.support.rules.action_world import CA_PEM

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]

# Names and texts that YAML, JSON or a shell's quoting would misread.
NAMES = st.sampled_from(["a", "no", "007", "null", "müller", "two words", "it's", "<<", "@x", "1e3", "#1"])
TEXT = st.one_of(
    st.sampled_from(["true", "~", "@all", "a\u00a0b", "x: y", "\x85", "a\nb ", "none", "\u2028z"]), st.text(max_size=8)
)
SECRET = st.sampled_from(["s3cret", "@begins-with-at", "two words", "it's"])
FLAG = st.booleans()
NUMBER = st.sampled_from([0, 1, 7, 1 << 30])
LIMITS = {
    "note": TEXT,
    "max_sessions": NUMBER,
    "max_upload_bytes": NUMBER,
    "upload_rate": NUMBER,
    "download_rate": NUMBER,
    "names": st.sampled_from(["*.csv; !tmp*", "none"]),
    "networks": st.sampled_from(["10.0.0.0/8, ::1", "!192.0.2.7"]),
    "hours": st.sampled_from(["Mon-Fri 8-18 Europe/Berlin", "22:00-02:00"]),
    "protocols": st.sampled_from(["HTTPS, sftp", "all", "default"]),
    "links": st.sampled_from(["Request, share", "share", "none"]),
}
QUOTAS = {"quota_bytes": NUMBER, "max_files": NUMBER, "max_directories": NUMBER}
OPTIONS = {
    "login.limit_s": "1 min",
    "content.encryption": "off",
    "proxy.trusted": "10.0.0.0/8 fd00::/8",
    "guess.always": "none",
    "limit.upload_rate": "1MB/s",
    "upload.temporary_names": "*.part,!x",
    "ssh.algorithms": "compat",
    "login.max_startups": "10:30:60",
    "quota.max_directories": "0",
    "replicas": "2",
}
CONNECTIONS = [
    {
        "url": "sftp://it's@h:2222/~/a%20b",
        "host_key": f"h {key_line(4)}\nSHA256:{'a' * 43}",
        "ssh_rsa": True,
        "key": "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----",
    },
    {"url": "ftps://no@h", "implicit_tls": True, "ca": CA_PEM},
    {"url": "ftpes://007@h", "fingerprint": "12" * 32, "legacy_algorithms": True},
    {
        "url": "s3://bucket/1e3",
        "s3_endpoint": "h:9000",
        "s3_region": "007",
        "s3_addressing": "virtual",
        "access_key": "007",
        "s3_sse": "aws:kms",
        "s3_sse_kms_key_id": "007",
    },
]


def some(optional: dict[str, Any], **required: Any) -> Any:
    return st.fixed_dictionaries(required, optional=optional)


def subset(names: Any) -> Any:
    return st.lists(st.sampled_from(sorted(names)), unique=True, max_size=2) if names else st.just([])


@st.composite
def configurations(draw: Any) -> tuple[list[tuple[str, str, dict[str, Any]]], dict[str, str]]:
    """Requests that build a configuration, and its secrets by the paths that an export refers to."""
    requests: list[tuple[str, str, dict[str, Any]]] = []
    secrets: dict[str, str] = {}

    def add(path: str, fields: Any) -> dict[str, Any]:
        found = draw(st.dictionaries(NAMES, fields, max_size=3))
        requests.extend(("POST", path, {"name": name, **body}) for name, body in found.items())
        return found

    requests += [("PUT", f"/config/{key}", {"value": OPTIONS[key]}) for key in draw(subset(OPTIONS))]
    folders = add("/folders", some({"note": TEXT, **QUOTAS}))
    groups = add("/groups", some({**LIMITS, "managers": subset(["token:x", "no"])}))
    keys = st.sampled_from([[key_line(1)], [f'from="10.0.0.0/8",expiry-time="20400101Z" {key_line(2)}', key_line(3)]])
    users = add(
        "/users",
        some(
            {
                **LIMITS,
                **QUOTAS,
                "read_only": FLAG,
                "groups": subset(groups),
                "keys": keys,
                "expires": st.just("2040-01-31"),
                "must_change_password": FLAG,
            }
        ),
    )
    requests += [("PATCH", f"/users/{name}", {"enabled": False}) for name in draw(subset(users))]
    for name in draw(subset(users)):
        secrets[f"totp/{name}"] = base64.b32encode(name.encode().ljust(20, b"x")).decode()
        requests.append(("POST", f"/users/{name}/totp", {"secret": secrets[f"totp/{name}"]}))
    for folder in folders:
        for kind, name in draw(subset({*(("user", one) for one in users), *(("group", one) for one in groups)})):
            requests.append(
                (
                    "POST",
                    f"/folders/{folder}/grants",
                    draw(
                        some(
                            {"path": st.just("x/"), "subdirectory": st.just("partners/{user}")},
                            **{kind: st.just(name)},
                            rights=st.sampled_from(["all", "none", "Drop Box, list"]),
                        )
                    ),
                )
            )

    trees = [*(f"/:{name}" for name in folders), *(f"/{name}" for name in users)]
    for at, tree in enumerate(trees):
        period = st.sampled_from([60, 86_400, FOREVER_S])
        terms = draw(
            some(
                {
                    "expire_s": period,
                    "versions": st.integers(1, 100),
                    "trash_s": period,
                    "max_kept_bytes": NUMBER,
                    "write_once_s": period,
                }
            )
        )
        if "expire_s" in terms and (archives := draw(subset(trees[at + 1 : len(folders)]))):
            terms["archive"] = archives[0]
        requests += [("PATCH", "/retention", {"path": tree, **terms})] * bool(terms)

    connections = draw(subset(["bank", "007", "two words"]))
    for name in connections:
        body = {"name": name, "note": draw(TEXT), **draw(st.sampled_from(CONNECTIONS))}
        body["secret_key" if "access_key" in body else "password"] = draw(SECRET)
        secrets |= {
            f"connections/{name}.{field}": body[field]
            for field in ("password", "key", "access_key", "secret_key")
            if field in body
        }
        requests.append(("POST", "/connections", body))

    for name in draw(subset(["r", "no", "two words"])):
        body = draw(
            some(
                {
                    "users": subset(["ghost", *users]),
                    "groups": subset(groups),
                    "folders": subset(folders),
                    "names": LIMITS["names"],
                    "networks": LIMITS["networks"],
                    "min_bytes": NUMBER,
                    "restorable": st.sampled_from(["off", "7d", "36h"]),
                    "enabled": FLAG,
                    "attempts": st.integers(1, 9),
                    "parallel": st.integers(1, 9),
                    "note": TEXT,
                }
            )
        )
        inspects = draw(FLAG)
        actions = []
        for step in range(1, draw(st.integers(2, 3))):
            option, start = ("headers", "http") if inspects else ("secret", "webhook")
            secret = secrets[f"rules/{name}.{step}.{option}"] = "X-Key: " * inspects + draw(SECRET)
            actions.append(f"{start} url=https://example.com/in {option}={shlex.quote(secret)}")
        subject = shlex.quote(draw(st.sampled_from(["@all", "@@", "it's {{name}}"])))
        actions += [] if inspects else [f"mail server=mail.example from=a@b.example to=c@d.example subject={subject}"]
        actions += [] if inspects else [f"push connection={shlex.quote(one)}" for one in draw(subset(connections))]
        if inspects and (unguarded := draw(subset(folders.keys() - body.get("folders", ())))):
            body["quarantine"] = unguarded[0]
        requests.append(
            (
                "POST",
                "/rules",
                {
                    "name": name,
                    "on": ["inspect" if inspects else "upload"],
                    "hold": inspects and draw(FLAG),
                    **body,
                    "actions": actions,
                    "secrets": {"file:begins-with-at": "@begins-with-at"},
                },
            )
        )

    nightly = {"name": "nightly", "schedule": "30 6 * * * Europe/Berlin", "actions": ["command run='/bin/x \"a b\"'"]}
    requests += [("POST", "/rules", nightly)] * draw(FLAG)

    for name in draw(subset(["corp", "no"])):
        body = draw(
            some(
                {
                    "kind": st.just("ldap"),
                    "plain": FLAG,
                    "filter": st.just("objectClass=person"),
                    "cache_seconds": st.integers(0, 99),
                    "note": st.sampled_from(["yes", "1"]),
                    "template": st.just(["quota_bytes=1G", "read_only=yes", "names=*.csv"]),
                }
            )
        )
        if groups:
            body |= {"group_map": [f"{min(groups)}=cn=s,dc=example"], "require_group": draw(FLAG)}
        if draw(FLAG):
            secrets[f"directories/{name}"] = draw(SECRET)
            body |= {"bind_dn": "cn=reader", "bind_password": secrets[f"directories/{name}"]}
        requests.append(("POST", "/directories", {"name": name, "servers": ["ldaps://h"], "base": "dc=x", **body}))

    for seed, name in enumerate(draw(subset(["ca", "007"])), 10):
        requests.append(("POST", "/user-cas", {"name": name, "key": key_line(seed)}))
        requests += [
            ("POST", f"/user-cas/{name}/revoked", dict([what]))
            for what in draw(subset([("serial", 7), ("key_id", "a\\b c"), ("key_id", "x ")]))
        ]
    requests += [
        ("POST", "/bans", {"network": network, "force": True, "reason": draw(TEXT)})
        for network in draw(subset(["192.0.2.7", "2001:db8::/32", "127.0.0.2"]))
    ]
    if draw(FLAG):
        body = draw(some({"scope": st.just("email,groups"), "claim": st.just("roles"), "client_secret": SECRET}))
        secrets |= {"oidc": body["client_secret"]} if "client_secret" in body else {}
        requests.append(
            (
                "PUT",
                "/oidc",
                {"issuer": "https://id.example", "client_id": "0123", **body, "grants": ["z=viewer", "a=b = admin"]},
            )
        )
    if draw(FLAG):
        body = draw(some({"scope": st.just("email"), "client_secret": SECRET}))
        secrets |= {"user_oidc": body["client_secret"]} if "client_secret" in body else {}
        requests.append(
            ("PUT", "/user-oidc", {"issuer": "https://id.example", "client_id": "4", **body, "claim": "no"})
        )
    return requests, secrets


def configuration_of(cluster: Cluster) -> dict[str, Any]:
    """Reads the state without any code of the export, and with its secrets decrypted."""
    machine = cluster.machine
    vault = cluster.vault
    found: dict[Any, Any] = {
        (kind, name): machine.catalog.show(kind, name) for kind in SECTIONS for name in machine.catalog.names(kind)
    }
    for (kind, name), fields in found.items():
        if kind == DIRECTORY and fields.get(SEALED):
            fields[SEALED] = vault.open(sealed_as(name), base64.b64decode(fields[SEALED]))
    provider = machine.admins.provider()
    of_users = machine.user_sign_ins.provider.get()
    return found | {
        "options": machine.options.list(),
        "seeds": {
            user.name: vault.open(totp.sealed_as(user.name), row.sealed)
            for user in machine.users.list()
            if (row := machine.totp.get(user.name))
        },
        "rules": {
            name: rule.spec | {"actions": [specs.opened(action, vault) for action in rule.spec["actions"]]}
            for name, rule in machine.rules.all.items()
        },
        "connections": {one.name: (one.spec, secrets_of(one, vault)) for one in machine.connections.all()},
        "policies": {one.path: one.terms for one in machine.retention.policies.all() if one.terms != OFF},
        "authorities": [(row.name, row.line, row.revoked) for row in machine.user_cas.list()],
        "bans": [(ban.network, ban.until_ms, ban.reason) for ban in machine.bans.active()],
        "user provider": of_users
        and of_users._replace(since=0, sealed_secret=vault.open(USER_CLIENT_SECRET, of_users.sealed_secret)),
        "provider": provider
        and provider._replace(since=0, sealed_secret=vault.open(CLIENT_SECRET, provider.sealed_secret)),
    }


async def round_trip(folder: Path, requests: Any, secrets: dict[str, str]) -> None:
    source = Cluster(folder / "source")
    target = Cluster(folder / "target")
    source.name_keepers()
    target.name_keepers()
    for method, path, body in requests:
        await source.do(method, path, **body)
    document = await source.api.get(f"{V1}/export", hashes="true")
    text = await source.export(hashes=True)
    assert not [secret for secret in secrets.values() if secret in json.dumps(document) and len(secret) > 9]
    jsonschema.Draft202012Validator(schema()).validate(yaml.safe_load(text))

    for form in (text, json_text(document)):
        assert (await source.apply_file(form, prune=True))["changes"] == []

    for path, secret in secrets.items():
        target.provide(f"secrets/{path}", secret)
    await target.apply_file(text)
    assert configuration_of(target) == configuration_of(source)
    assert (await target.apply_file(text, prune=True))["changes"] == []
    source.machine.close()
    target.machine.close()


@settings(max_examples=tiers.scaled(8, 1500))
@given(configurations())
def test_export_and_apply_reproduce_a_configuration(configuration: Any) -> None:
    with tempfile.TemporaryDirectory() as folder:
        trio.run(round_trip, Path(folder), *configuration)
