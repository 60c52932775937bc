"""An OpenID Connect client for the authorization code flow with PKCE, built on Authlib. All functions block."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from authlib.common.errors import AuthlibBaseError
from authlib.integrations.base_client import BaseApp, FrameworkIntegration, OAuth2Mixin, OpenIDMixin
from authlib.integrations.requests_client import OAuth2Session
from authlib.oidc.core import CodeIDToken
from joserfc.errors import ClaimError, JoseError
from joserfc.jwk import import_key
from joserfc.jws import JWSRegistry

from raftmft.core.identity.admins.accounts import StoredProvider
from raftmft.core.outcome import Code
from raftmft.node.auth.claims import USERINFO_FAILURE, completed, missing_in
from raftmft.node.runtime.errors import Rejected
from raftmft.outbound import https
from raftmft.outbound.optional_proxy import NO_PROXY, OptionalProxy
from raftmft.outbound.proxy import ProxyError
from raftmft.text.addresses import is_private_way
from raftmft.text.display import clipped
from raftmft.wire.frames import NONSENSE

ANSWER_LIMIT_S = 10
MAX_ANSWER_BYTES = 1 << 20
MAX_CLOCK_DIFFERENCE_S = 300
GOOGLE = "https://accounts.google.com"
_read_bounded = https.bounded_reader(MAX_ANSWER_BYTES, ANSWER_LIMIT_S)
_FAILURES = (AuthlibBaseError, JoseError, OSError, RecursionError, *NONSENSE)

JWSRegistry.max_header_length = 1 << 14  # the default of 512 bytes has no space for a certificate chain


class _Session(OAuth2Session):
    def __init__(self, *args: Any, host_proxy: OptionalProxy, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        https.configure(self, host_proxy)
        self.hooks["response"].append(_read_bounded)


class _App(OAuth2Mixin, OpenIDMixin, BaseApp):
    client_cls = _Session

    def fetch_jwk_set(self, force: bool = False) -> Any:
        """Omits the keys that cannot verify a signature, as RFC 7517 asks. Authlib would reject the whole set."""
        return {"keys": list(filter(_can_verify, super().fetch_jwk_set(force)["keys"]))}


class _IdToken(CodeIDToken):
    def validate_amr(self) -> None:
        """Accepts any `amr`, which is not used. Some providers send a single method as text instead of a list."""


def begin(provider: StoredProvider, secret: str, redirect_uri: str, proxy: OptionalProxy = NO_PROXY) -> dict[str, Any]:
    """Returns the "url" to send the browser to, and the values that `finish` needs. Raises Rejected."""
    with _asking(provider, secret, proxy) as app:
        return {**app.create_authorization_url(redirect_uri), "redirect_uri": redirect_uri}


def finish(
    provider: StoredProvider, secret: str, begun: dict[str, Any], code: str, proxy: OptionalProxy = NO_PROXY
) -> dict[str, Any]:
    """Returns the claims of the ID token, after verifying its signature, issuer, audience, time and nonce.

    Claims that are needed and that the token lacks come from the userinfo endpoint. Raises Rejected.
    """
    with _asking(provider, secret, proxy) as app:
        token = app.fetch_access_token(begun["redirect_uri"], code=code, code_verifier=begun["code_verifier"])
        claims = _id_claims(app, token, begun["nonce"])
        missing = missing_in(claims, provider)
        if not missing or not app.server_metadata.get("userinfo_endpoint"):
            return claims
        try:
            return completed(claims, _userinfo(app, token["access_token"], claims), missing)
        except _FAILURES as error:
            failure = (
                f"the ID token has no claim {missing[0]}, and the userinfo request failed "
                f"({clipped(str(error), 110)}); check the provider, or add the claim to the token"
            )
        if provider.group_map and missing == [provider.groups_claim]:
            return claims | {USERINFO_FAILURE: failure}
        raise Rejected(Code.INVALID, failure)


def _id_claims(app: _App, token: dict[str, Any], nonce: str) -> dict[str, Any]:
    issuer = app.server_metadata["issuer"]
    issuers = [issuer, issuer.partition("://")[2]] if issuer == GOOGLE else [issuer]  # Google documents both forms
    try:
        claims = app.parse_id_token(token, nonce, {"iss": {"values": issuers}}, _IdToken, MAX_CLOCK_DIFFERENCE_S)
    except AuthlibBaseError as error:
        if isinstance(error.__cause__, ClaimError) and error.__cause__.claim in ("iat", "nbf", "exp"):
            raise ValueError(f"{error}; compare the clocks of this host and the provider") from None
        raise
    if not claims:
        raise ValueError("it returned no ID token")
    return dict(claims)


def _can_verify(key: Any) -> bool:
    try:
        return import_key(key).get("use") != "enc"
    except _FAILURES:
        return False


def _userinfo(app: _App, access_token: str, id_claims: dict[str, Any]) -> dict[str, Any]:
    """Authlib compares `sub` with the ID token's, and verifies signature, issuer and audience of a signed response."""
    if not is_private_way(app.server_metadata["userinfo_endpoint"]):
        raise ValueError("its address does not use https")
    if not access_token.isprintable():  # the HTTP client would quote it in its error
        raise ValueError("the access token is malformed")
    token = {"access_token": access_token, "token_type": "Bearer", "userinfo": id_claims}
    return dict(app.userinfo(token=token, hooks={"response": [https.require_ok, _read_bounded]}))


@contextmanager
def _asking(provider: StoredProvider, secret: str, proxy: OptionalProxy) -> Iterator[_App]:
    issuer = provider.issuer.rstrip("/")
    app = _App(
        FrameworkIntegration("oidc"),
        client_id=provider.client_id,
        client_secret=secret or None,
        server_metadata_url=f"{issuer}/.well-known/openid-configuration",
        client_kwargs={
            "scope": provider.scope,
            "code_challenge_method": "S256",
            "default_timeout": ANSWER_LIMIT_S,
            "verify": ssl.get_default_verify_paths().cafile or True,
            "host_proxy": proxy,
        },
    )
    try:
        about = app.load_server_metadata()
        about.pop("host_proxy", None)  # Authlib also passes the metadata to each session
        if about["issuer"].rstrip("/") != issuer:
            raise ValueError(f"it reports a different issuer, {about['issuer']}")
        if not all(is_private_way(about[key]) for key in ("authorization_endpoint", "token_endpoint", "jwks_uri")):
            raise ValueError("it lists an endpoint that does not use https")
        methods = about.get("token_endpoint_auth_methods_supported") or ()
        if secret and "client_secret_post" in methods and "client_secret_basic" not in methods:
            app.client_kwargs["token_endpoint_auth_method"] = "client_secret_post"
        yield app
    except _FAILURES as error:
        if "{tenantid}" in str(error):  # in the issuer that Entra ID reports for /common and /organizations
            raise Rejected(
                Code.INVALID, "identity provider: the issuer is for all of Entra ID; put your tenant's ID into its URL"
            ) from None
        cause: BaseException | None = error
        while cause is not None and not isinstance(cause, ProxyError):  # requests wraps it twice
            cause = cause.__context__
        raise Rejected(Code.INVALID, f"identity provider: {clipped(str(cause or error))}") from None
