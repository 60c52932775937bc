"""Resources that control who may connect: user certificate authorities, bans and the OpenID Connect provider."""

from __future__ import annotations

from typing import Annotated, ClassVar

from pydantic import AfterValidator, Field

from raftmft.core.identity.access.fields import Fields
from raftmft.core.identity.admins.accounts import GROUPS_CLAIM
from raftmft.core.identity.admins.tokens import ADMIN_ROLES
from raftmft.core.identity.credentials.bans import MAX_REASON_CHARS, danger_of, parse_network
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.credentials.user_cas import MAX_REVOKED_CHARS
from raftmft.core.names import user_name_problem
from raftmft.core.state import Refuse
from raftmft.core.web_accounts.commands import UserProviderSet, UserProviderSetWithGroups
from raftmft.node.config.common import values
from raftmft.node.config.common.model import Resource
from raftmft.node.keys.publickeys import read_public_key
from raftmft.text.addresses import is_private_way, is_web_address, network_text
from raftmft.text.display import clipped

CLIENT_SECRET = "oidc client secret"
"""The name under which the secret of the administrators' provider is sealed."""
USER_CLIENT_SECRET = "user oidc client secret"
"""The name under which the secret of the users' provider is sealed."""
MAX_KEY_CHARS = 1 << 14


def _key(text: str) -> str:
    try:
        return parse_key(read_public_key(text))[0]
    except Refuse as refusal:
        raise ValueError(str(refusal)) from None


class UserCa(Resource):
    """A certificate authority whose OpenSSH certificates authenticate users."""

    unknown: ClassVar[str] = "a certificate authority has no field"

    key: Annotated[str, Field(max_length=MAX_KEY_CHARS), AfterValidator(_key)] = Field(
        description="the certificate authority's OpenSSH public key line"
    )
    revoked: Annotated[
        list[Annotated[str, Field(max_length=MAX_REVOKED_CHARS)]], values.from_texts(lambda texts: sorted(set(texts)))
    ] = Field([], description="the revoked certificates, each like 'serial 7', 'id laptop' or 'key SHA256:...'")


class Ban(Resource):
    """A banned address or network."""

    unknown: ClassVar[str] = "a ban has no field"

    reason: Annotated[str, Field(max_length=MAX_REASON_CHARS)] = Field(
        "", description="the reason for the ban, which is shown in the list of bans"
    )
    force: values.Flag = Field(False, description="allow a ban that covers loopback or every address")


def banned_network(text: str) -> str:
    """Returns the canonical form of an address or network. Raises ValueError."""
    return str(parse_network(network_text(text)))


def lockout_risk(network: str) -> str | None:
    """Returns why a ban of this canonical network needs `force`, or None if it does not."""
    return danger_of(parse_network(network))


def _issuer(text: str) -> str:
    issuer = text.strip().removesuffix("/.well-known/openid-configuration")
    if not is_web_address(issuer) or not is_private_way(issuer):
        raise ValueError("it must be a URL like https://login.example/realms/staff")
    return issuer


def _scope(text: str) -> str:
    return " ".join(dict.fromkeys(["openid", *text.replace(",", " ").split()]))


def role_pairs(grants: list[str]) -> tuple[tuple[str, str], ...]:
    """Returns (value of the claim, role) for each VALUE=ROLE."""
    return tuple((value.strip(), role.strip()) for value, _, role in (grant.rpartition("=") for grant in grants))


def _grants(texts: list[str]) -> list[str]:
    pairs = role_pairs(texts)
    if not pairs or not all(value and role in ADMIN_ROLES for value, role in pairs):
        raise ValueError(f"give grants like sftp-admins=admin; a role is one of {', '.join(ADMIN_ROLES)}")
    return [f"{value}={role}" for value, role in dict(pairs).items()]


class _Client(Resource):
    unknown: ClassVar[str] = "the provider has no field"

    issuer: Annotated[str, Field(max_length=512), AfterValidator(_issuer)] = Field(
        description="the provider's issuer URL"
    )
    client_id: Annotated[str, Field(max_length=512)] = Field(description="this cluster's client id at the provider")
    scope: Annotated[str, Field(max_length=512), AfterValidator(_scope)] = Field(
        "openid profile email", description="the scopes to request; default: openid profile email"
    )


class Provider(_Client):
    """The OpenID Connect provider through which administrators sign in."""

    claim: Annotated[str, Field(max_length=256), AfterValidator(lambda text: text or "groups")] = Field(
        "groups", description="the claim whose values determine an administrator's role; default: groups"
    )
    grants: Annotated[list[Annotated[str, Field(max_length=256)]], values.from_texts(_grants)] = Field(
        description="the role for each value of the claim, as VALUE=ROLE, like sftp-admins=admin"
    )


class ProviderInFile(Provider):
    """The OpenID Connect provider through which administrators sign in."""

    client_secret: values.Secret = Field(None, description="a reference to the client secret; a public client has none")


def _user_claim(text: str) -> str:
    if not text.strip():
        raise ValueError("it must name a claim, like preferred_username")
    return text.strip()


def _mapping(text: str) -> str:
    group, _, value = (part.strip() for part in text.partition("="))
    if not value or not value.isprintable() or user_name_problem(group) is not None:
        raise ValueError(f"write GROUP=VALUE, like staff=sftp-users, not '{clipped(text, 64)}'")
    return f"{composed(group)}={value}"


class UserProvider(_Client):
    """The OpenID Connect provider through which users sign in to the web client."""

    claim: Annotated[str, Field(max_length=256), AfterValidator(_user_claim)] = Field(
        description="the claim that contains the user's name, like preferred_username or email"
    )
    groups_claim: Annotated[str, Field(max_length=256), AfterValidator(lambda text: text.strip() or GROUPS_CLAIM)] = (
        Field(GROUPS_CLAIM, description="the claim whose values group_map maps to groups; default: groups")
    )
    group_map: Annotated[
        list[Annotated[str, Field(max_length=512)]], values.from_texts(lambda texts: sorted(set(map(_mapping, texts))))
    ] = Field([], description="entries of the form GROUP=VALUE; anyone with a mapped value gets an account at sign-in")


class UserProviderInFile(UserProvider):
    """The OpenID Connect provider through which users sign in to the web client."""

    client_secret: values.Secret = Field(None, description="a reference to the client secret; a public client has none")


def user_provider_command(fields: Fields, sealed_secret: bytes, actor: str) -> UserProviderSet:
    """Returns the command that sets all fields of `UserProvider`."""
    client = (fields["issuer"], fields["client_id"], sealed_secret, fields["scope"], fields["claim"], actor)
    if not fields["group_map"] and fields["groups_claim"] == GROUPS_CLAIM:
        return UserProviderSet(*client)
    return UserProviderSetWithGroups(*client, fields["groups_claim"], tuple(fields["group_map"]))
