"""The requests of ACME (RFC 8555): signatures, nonces, polling, and the CA's problem documents."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Awaitable, Callable, Container, Mapping
from contextlib import suppress
from typing import Any

import trio
from joserfc import jws
from joserfc.jwk import ECKey, OctKey
from pydantic import AwareDatetime, BaseModel, ValidationError

from raftmft.core.acme.state import WEEK_MS
from raftmft.errors import RaftmftError
from raftmft.node.egress.http import Answer
from raftmft.text.display import clipped

MAX_BAD_NONCES = 10
FIRST_POLL_S = 0.25
SLOWEST_POLL_S = 30.0
POLL_LIMIT_S = 600.0
MAX_POLL_DELAY_S = 3600.0
"""A longer Retry-After is not an estimate of the work in progress, and is ignored: ZeroSSL asks for a day."""
MAX_BUSY_RETRIES = 3
"""How often a request that the CA has refused with a short Retry-After is repeated without failing the order."""
MAX_BUSY_DELAY_S = 30.0
"""The longest Retry-After that counts as short."""
CHECK_DIRECTORY = "check that --directory is the URL of the CA's ACME directory"
_ADVICE = {
    "caa": "allow this CA in the CAA records of the name",
    "dns": "check the name's records in the DNS that the CA uses",
    "externalAccountRequired": "give the credentials from the CA with --eab-kid and --eab-key-file",
    "invalidContact": "give another address with --contact",
    "invalidProfile": "give another profile, or --profile none",
    "rejectedIdentifier": "give only names for which this CA issues certificates",
    "rateLimited": "wait for the next attempt, and check whether other systems order the same names",
    "serverInternal": "see the CA's status page or log",
    "badNonce": "see the CA's status page or log",
    "userActionRequired": "follow the CA's instructions",
}
_REGISTRY = jws.JWSRegistry(algorithms=["ES256", "HS256"], strict_check_header=False)
Send = Callable[[str, str, Mapping[str, str], bytes], Awaitable[Answer]]
"""Sends a method, URL, headers and body. Raises AcmeError."""


class AcmeError(RaftmftError):
    """An order has failed. `kind` is that of AcmeFailed. `status` and `problem` are set if the CA has refused."""

    def __init__(
        self,
        text: str,
        advice: str = "",
        *,
        kind: str = "",
        retry_after_s: float = 0,
        status: int = 0,
        problem: str = "",
    ) -> None:
        super().__init__(text)
        self.advice = advice
        self.kind = kind
        self.retry_after_s = retry_after_s
        self.status = status
        self.problem = problem

    @property
    def line(self) -> str:
        """The cause and the next step."""
        return f"{self}; {self.advice}" if self.advice else str(self)

    @property
    def allows_fallback(self) -> bool:
        """Whether the CA has answered without asking to wait. Some report a bad request as an internal error."""
        return bool(self.status) and not self.retry_after_s

    @property
    def is_refusal(self) -> bool:
        """Whether the CA objects to the request itself, so that a different one may follow at once."""
        return self.status // 100 == 4 and not self.retry_after_s and self.problem != "badNonce"


class Problem(BaseModel):
    """An error of the CA (RFC 8555, 6.7)."""

    type: str = ""
    detail: str = ""
    subproblems: list[Problem] | None = None

    def error(self, what: str, advice: str, **more: Any) -> AcmeError:
        """Returns it as an exception. `advice` applies unless its type has a better one."""
        name = self.type.rpartition(":")[2]
        details = "; ".join(filter(None, [self.detail, *(one.detail for one in self.subproblems or ())]))
        return AcmeError(
            f"{what}: {clipped(details, 360) or 'no details'}" + f" ({clipped(name, 40)})" * bool(name),
            _ADVICE.get(name, advice),
            problem=name,
            **more,
        )


class _Meta(BaseModel):
    termsOfService: str = ""
    profiles: dict[str, Any] | None = None


class Directory(BaseModel):
    """The CA's entry points."""

    newNonce: str
    newAccount: str
    newOrder: str
    renewalInfo: str | None = None
    meta: _Meta = _Meta()


class _Window(BaseModel):
    start: AwareDatetime
    end: AwareDatetime


class RenewalInfo(BaseModel):
    """When the CA wants a certificate renewed (RFC 9773)."""

    suggestedWindow: _Window
    explanationURL: str | None = None


class Resource(BaseModel):
    """Anything that has a status."""

    status: str
    error: Problem | None = None


class Order(Resource):
    """An order. Its status goes from pending through ready and processing to valid, or to invalid."""

    authorizations: list[str]
    finalize: str
    certificate: str | None = None


class Challenge(Resource):
    """One way to prove the control of a name."""

    type: str
    url: str
    token: str = ""


class _Identifier(BaseModel):
    value: str


class Authorization(Resource):
    """The proof for one name. That of a wildcard has the name without `*.`."""

    identifier: _Identifier
    challenges: list[Challenge] = []

    def model_post_init(self, _: Any) -> None:
        """Takes over the failure of a challenge, after which step-ca leaves the authorization pending."""
        self.error = next((one.error for one in self.challenges if one.error), None)
        if self.status == "pending" and any(one.status == "invalid" for one in self.challenges):
            self.status = "invalid"


def base64url(data: bytes) -> str:
    """Encodes as ACME does, without padding."""
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def parsed[ModelT: BaseModel](model: type[ModelT], answer: Answer) -> ModelT:
    """Returns the body of a response. Raises AcmeError."""
    try:
        return model.model_validate_json(answer.body)
    except ValidationError:
        raise AcmeError(f"the CA's response is not an ACME {model.__name__.lower()}", CHECK_DIRECTORY) from None


def location_of(answer: Answer) -> str:
    """Returns the URL of the account or order in a response. Raises AcmeError."""
    if not (url := answer.headers.get("location", "")):
        raise AcmeError("the CA's response lacks the header Location", CHECK_DIRECTORY)
    return url


async def read_directory(send: Send, url: str) -> Directory:
    """Raises AcmeError."""
    return parsed(Directory, await fetch(send, url, "the request for its directory", CHECK_DIRECTORY))


async def fetch(send: Send, url: str, what: str, advice: str) -> Answer:
    """Sends a request without a signature. `what` completes "the CA refused". Raises AcmeError."""
    return await _patiently(lambda: send("GET", url, {}, b""), what, advice)


class AcmeClient:
    """The requests of one account, whose key is in PEM format. All methods raise AcmeError."""

    def __init__(self, send: Send, directory: Directory, key: bytes, account_url: str = "") -> None:
        self._send = send
        self.directory = directory
        self._key = ECKey.import_key(key)
        self._nonce = ""
        self.account_url = account_url
        self._next_poll: dict[str, float] = {}

    async def register(self, contact: list[str], agrees: bool, eab_kid: str, eab_key: bytes) -> bool:
        """Registers the key, with a binding if there is an `eab_kid`. Returns False if the CA already knew the key."""
        url = self.directory.newAccount
        fields = dict[str, Any](termsOfServiceAgreed=agrees, contact=contact)
        if eab_kid:
            fields["externalAccountBinding"] = _signed(
                {"alg": "HS256", "kid": eab_kid, "url": url},
                self._key.as_dict(private=False),
                OctKey.import_key(eab_key),
            )
        return (await self._request_account(fields)).status == 201

    async def find_account(self) -> bool:
        """Returns whether the CA confirms that it knows the key."""
        try:
            await self._request_account({"onlyReturnExisting": True})
        except AcmeError as error:
            if error.is_refusal:
                return False
            raise
        return True

    async def _request_account(self, fields: Mapping[str, Any]) -> Answer:
        self.account_url = ""
        answer = await self.post(
            self.directory.newAccount,
            fields,
            "a new account",
            "check --contact, --eab-kid and --eab-key-file (some CAs accept a binding only once)",
        )
        with suppress(ValidationError):
            if (status := Resource.model_validate_json(answer.body).status) in ("deactivated", "revoked"):
                # Most CAs answer with this status.
                raise AcmeError(f"the account is {status}", "run raftmft https acme renew --new-account", status=401)
        self.account_url = location_of(answer)
        return answer

    def digest_of(self, challenge: Challenge) -> bytes:
        """Returns the SHA-256 of the key authorization, which both kinds of challenge publish."""
        return hashlib.sha256(f"{challenge.token}.{self._key.thumbprint()}".encode()).digest()

    def delay_poll(self, url: str, answer: Answer) -> None:
        """Makes the next `get` of a resource wait for the Retry-After of `answer`."""
        delay_s = answer.retry_after_s if answer.retry_after_s <= MAX_POLL_DELAY_S else SLOWEST_POLL_S
        self._next_poll[url] = trio.current_time() + delay_s

    async def get[ResourceT: Resource](
        self, model: type[ResourceT], url: str, *, wait_while: Container[str] = ()
    ) -> ResourceT:
        """Reads a resource, and polls while it has such a status."""
        name = model.__name__.lower()
        pause_s = FIRST_POLL_S
        deadline = trio.current_time() + POLL_LIMIT_S
        while True:
            await trio.sleep_until(self._next_poll.pop(url, trio.current_time()))
            answer = await self.post(url, None, f"to show the {name}")
            resource = parsed(model, answer)
            if resource.status in wait_while or resource.status == "processing":
                self.delay_poll(url, answer)
            if resource.status not in wait_while:
                return resource
            if trio.current_time() > deadline:
                raise (resource.error or Problem()).error(
                    f"the CA's {name} is still {resource.status}",
                    "wait for the next attempt, which continues it",
                    retry_after_s=answer.retry_after_s if answer.retry_after_s <= MAX_POLL_DELAY_S else 0,
                )
            await trio.sleep(min(pause_s, SLOWEST_POLL_S))
            pause_s *= 2

    async def post(
        self,
        url: str,
        fields: Mapping[str, Any] | None,
        what: str,
        advice: str = "see the CA's documentation of this error",
    ) -> Answer:
        """Sends a signed request, which only reads if `fields` is None. `what` completes "the CA refused"."""
        return await _patiently(lambda: self._post(url, fields), what, advice)

    async def _post(self, url: str, fields: Mapping[str, Any] | None) -> Answer:
        signer = {"kid": self.account_url} if self.account_url else {"jwk": self._key.as_dict(private=False)}
        for _ in range(MAX_BAD_NONCES):
            if not self._nonce:
                answer = await _patiently(
                    lambda: self._send("HEAD", self.directory.newNonce, {}, b""), "a nonce", CHECK_DIRECTORY
                )
                self._nonce = answer.headers.get("replay-nonce", "")
            body = _signed({"alg": "ES256", "nonce": self._nonce, "url": url, **signer}, fields, self._key)
            answer = await self._send("POST", url, {"content-type": "application/jose+json"}, json.dumps(body).encode())
            self._nonce = answer.headers.get("replay-nonce", "")
            if answer.status != 400 or not _problem_in(answer).type.endswith(":badNonce"):
                break
        return answer


async def _patiently(request: Callable[[], Awaitable[Answer]], what: str, advice: str) -> Answer:
    answer = await request()
    for _ in range(MAX_BUSY_RETRIES):
        if answer.status not in (429, 503) or not 0 < answer.retry_after_s <= MAX_BUSY_DELAY_S:
            break
        await trio.sleep(answer.retry_after_s)
        answer = await request()
    return _accepted(answer, what, advice)


def _signed(header: dict[str, Any], fields: Mapping[str, Any] | None, key: ECKey | OctKey) -> dict[str, str]:
    compact = jws.serialize_compact(header, b"" if fields is None else json.dumps(fields), key, registry=_REGISTRY)
    return dict(zip(("protected", "payload", "signature"), compact.split("."), strict=True))


def _problem_in(answer: Answer) -> Problem:
    with suppress(ValidationError):
        if (problem := Problem.model_validate_json(answer.body)).type:
            return problem
    return Problem(detail=answer.status_text)


def _accepted(answer: Answer, what: str, advice: str) -> Answer:
    if answer.status // 100 == 2:
        return answer
    delay_s = min(answer.asked_delay_s, WEEK_MS / 1000)
    if answer.status == 429:
        advice = _ADVICE["rateLimited"]
        delay_s = delay_s or 3600
    elif answer.status >= 500:
        advice = _ADVICE["serverInternal"]
    raise _problem_in(answer).error(f"the CA refused {what}", advice, retry_after_s=delay_s, status=answer.status)
