"""What the cluster stores about ACME, and when it may order a certificate.

Two things delay an order. The *backoff* after a failure spaces the automatic retries, and an administrator who has
fixed the cause can skip it. The *limits* protect the CA's rate limits, and nothing skips them: they are computed from
a history that outlasts changes of the settings, and even disabling ACME.

Everything is one JSON document in the table `settings`. Sealed keys are in hex, and times are the timestamps of
entries. A record from the future was made with a clock that was ahead, and delays nothing.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import asdict, dataclass, field
from typing import Any, NamedTuple

from raftmft.core.settings import ClusterSettings

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"

# The names under which the vault seals the secrets.
ACCOUNT_KEY = "ACME account key"
CERTIFICATE_KEY = "ACME certificate key"
EAB_KEY = "ACME external account key"

ISSUED = "issued"
"""The CA has issued a certificate."""
REFUSED = "refused"
"""The CA has declared an order invalid."""
UNUSABLE = "unusable"
"""The CA has sent a wrong chain."""
DELAYED = "delayed"
"""The CA has sent Retry-After."""
HOUR_MS = 3_600_000
WEEK_MS = 7 * 24 * HOUR_MS
MAX_REFUSED_PER_HOUR = 5
"""The limit of Let's Encrypt."""
MAX_ISSUED_PER_WEEK = 5
"""The limit of Let's Encrypt. It applies only there, because a private CA may need several renewals a day."""
_KEY = "acme"
_SINCE_LEVEL_14 = (
    "registration",
    "sealed_next_key",
    "is_account_requested",
    "issued_profile",
    "window",
    "window_error",
)
"""These fields are stored only while they are set, so that the document of an older cluster does not change."""


class AcmeCertificate(NamedTuple):
    """The current certificate, and the settings for which it was ordered."""

    directory: str
    names: list[str]
    key_type: str
    chain: str
    sealed_key: str
    end_ms: int
    renew_ms: int

    @property
    def digest(self) -> str:
        """Identifies it in commands."""
        return hashlib.sha256(self.chain.encode()).hexdigest()


class Registration(NamedTuple):
    """The settings that the account has at its CA."""

    directory: str
    eab_kid: str
    contact: str

    @classmethod
    def of(cls, spec: dict[str, Any]) -> Registration:
        """Returns what these settings ask for."""
        return cls(*(spec.get(name, "") for name in cls._fields))


class Window(NamedTuple):
    """The period in which the CA wants the current certificate renewed (RFC 9773)."""

    start_ms: int
    end_ms: int
    explanation_url: str


class OrderJob(NamedTuple):
    """The attempt that is ordering a certificate."""

    job: int
    attempt: int
    member: str
    epoch: int


class Order(NamedTuple):
    """An order at the CA. It outlasts a job that fails, so that a certificate is never issued twice."""

    url: str
    sealed_key: str
    since_ms: int
    is_issued: bool = False


class Failure(NamedTuple):
    """The last of `number` consecutive failures."""

    number: int
    time_ms: int
    error: str
    advice: str
    backoff_ms: int


class AcmeHistoryEntry(NamedTuple):
    """An entry of the history. It counts toward a limit until `until_ms`."""

    kind: str
    directory: str
    names: list[str]
    time_ms: int
    until_ms: int


class Limit(NamedTuple):
    """Why no order may begin before `until_ms`."""

    until_ms: int
    reason: str


@dataclass(slots=True)
class AcmeState:
    """`spec` has the settings (features/acme/model.py), and is empty while ACME is off."""

    spec: dict[str, Any] = field(default_factory=dict)
    sealed_eab_key: str = ""
    sealed_account_key: str = ""
    account_url: str = ""
    is_requested: bool = False
    last_job: int = 0
    certificate: AcmeCertificate | None = None
    job: OrderJob | None = None
    order: Order | None = None
    failure: Failure | None = None
    challenges: list[list[str]] = field(default_factory=list)
    history: list[AcmeHistoryEntry] = field(default_factory=list)
    registration: Registration | None = None
    """An account from 0.4.0 has none, and is assumed to match the settings."""
    sealed_next_key: str = ""
    is_account_requested: bool = False
    issued_profile: str = ""
    window: Window | None = None
    window_error: str = ""

    @classmethod
    def read(cls, settings: ClusterSettings) -> AcmeState:
        """Returns a copy of the stored state."""
        stored = json.loads(settings.get(_KEY, "{}"))
        for name, kind in (
            ("certificate", AcmeCertificate),
            ("job", OrderJob),
            ("order", Order),
            ("failure", Failure),
            ("registration", Registration),
            ("window", Window),
        ):
            stored[name] = kind(*stored[name]) if stored.get(name) else None
        return cls(**stored | {"history": [AcmeHistoryEntry(*one) for one in stored.get("history", ())]})

    def write(self, settings: ClusterSettings) -> None:
        """Stores it. Only `apply` may call this."""
        stored = {name: value for name, value in asdict(self).items() if value or name not in _SINCE_LEVEL_14}
        settings.put(_KEY, json.dumps(stored, sort_keys=True))

    @property
    def subject(self) -> tuple[Any, ...]:
        """The settings whose change needs another certificate."""
        return tuple(self.spec.get(name, "") for name in ("directory", "names", "key_type", "profile"))

    @property
    def has_account(self) -> bool:
        """Whether `account_url` is an account at the CA of the settings."""
        return bool(self.account_url) and self._registered.directory == self.spec.get("directory")

    @property
    def needs_other_account(self) -> bool:
        """Whether the account is to be replaced. Removing a binding, which may be used up, keeps the account."""
        is_rebound = self.spec.get("eab_kid", "") not in ("", self._registered.eab_kid)
        return self.is_account_requested or (self.has_account and is_rebound)

    @property
    def needs_other_contact(self) -> bool:
        """Whether the CA has yet to learn the contact."""
        return self.has_account and self._registered.contact != self.spec.get("contact", "")

    @property
    def _registered(self) -> Registration:
        return self.registration or Registration.of(self.spec)

    def is_bound_as(self, spec: dict[str, Any]) -> bool:
        """Whether the account already has the binding of `spec`, whose key is then not needed."""
        return bool(self.account_url) and self._registered[:2] == Registration.of(spec)[:2]

    @property
    def renew_ms(self) -> int:
        """The time from which a new certificate is wanted, or 0 if the current one is not what was asked for."""
        if not self.certificate or self.is_requested or (*self.certificate[:3], self.issued_profile) != self.subject:
            return 0
        return self.certificate.renew_ms

    @property
    def due_ms(self) -> int:
        """The time from which a job has work, on the certificate or on the account."""
        return 0 if self.needs_other_account or self.needs_other_contact else self.renew_ms

    def next_order_ms(self, now_ms: int) -> int:
        """Returns the time from which the next order is due and allowed. ACME must be on."""
        failure = self.failure
        limit = self.limit(now_ms)
        retry_ms = failure.time_ms + failure.backoff_ms if failure and failure.time_ms <= now_ms + HOUR_MS else 0
        return max(self.due_ms, retry_ms, limit.until_ms if limit else 0)

    def limit(self, now_ms: int) -> Limit | None:
        """Returns the limit that prevents an order for longest, or None. ACME must be on."""
        directory = self.spec["directory"]
        names = self.spec["names"]
        records = [
            one for one in self.history if one.directory == directory and one.time_ms - HOUR_MS <= now_ms < one.until_ms
        ]
        refused = sorted(one.until_ms for one in records if one.kind == REFUSED and set(one.names) & set(names))
        issued = sorted(one.until_ms for one in records if one.kind == ISSUED and one.names == names)
        limits = [
            Limit(one.until_ms, "the CA has asked to wait")
            for one in records
            if one.kind == DELAYED and one.names == names
        ]
        if len(refused) >= MAX_REFUSED_PER_HOUR:
            limits.append(
                Limit(refused[-MAX_REFUSED_PER_HOUR], f"{MAX_REFUSED_PER_HOUR} validations have failed within an hour")
            )
        # Let's Encrypt exempts a replacement that it has asked for.
        is_exempt = (
            self.window
            and self.window.start_ms <= now_ms
            and self.certificate
            and self.certificate[:2] == (directory, names)
        )
        if len(issued) >= MAX_ISSUED_PER_WEEK and directory == LETS_ENCRYPT and not is_exempt:
            limits.append(
                Limit(
                    issued[-MAX_ISSUED_PER_WEEK],
                    f"Let's Encrypt issues only {MAX_ISSUED_PER_WEEK} certificates a week for these names",
                )
            )
        return max(limits, default=None)
