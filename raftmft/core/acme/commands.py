"""The commands that configure ACME, and those of the job that orders a certificate."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, Command, Frees, InPlan, command


@command(635, RELEASE_0_4, Frees.NEVER, in_plan=InPlan.BATCHED)
class AcmeSet(Command):
    """Sets the settings to `spec`, which is JSON without secrets, and retries a failed order. Value: {}.

    If `spec` is "", it deletes the settings, the account key and the certificate.
    """

    spec: str
    sealed_eab_key: bytes = b""
    actor: str = ""


@command(636, RELEASE_0_4, Frees.NEVER)
class AcmeRenew(Command):
    """Requests a certificate before the current one is due, optionally for a new account. Value: {}."""

    is_new_account: bool = False
    actor: str = ""


@command(637, RELEASE_0_4, Frees.NEVER)
class AcmeAssign(Command):
    """Begins the next job if an order is due, or moves the running one. `attempt` is the new number. Value: {}."""

    job: int
    attempt: int
    member: str


@command(638, RELEASE_0_4, Frees.NEVER)
class AcmeSave(Command):
    """Stores what another member needs to continue the job. Empty fields are left unchanged. Value: {}.

    Each of `challenges` is a name, and the hex SHA-256 of its key authorization.
    """

    job: int
    attempt: int
    sealed_account_key: bytes = b""
    account_url: str = ""
    order_url: str = ""
    sealed_key: bytes = b""
    challenges: tuple[tuple[str, str], ...] = ()


@command(639, RELEASE_0_4, Frees.NEVER)
class AcmeIssued(Command):
    """Ends the job with the PEM chain for the order's key, which the member has checked. Value: {}."""

    job: int
    attempt: int
    chain: str
    begin_ms: int
    end_ms: int


@command(640, RELEASE_0_4, Frees.NEVER)
class AcmeFailed(Command):
    """Ends the job with an error. `kind` is REFUSED, UNUSABLE or "" (state.py). Value: {}."""

    job: int
    attempt: int
    error: str
    advice: str = ""
    kind: str = ""
    retry_after_ms: int = 0


@command(1042, RELEASE_0_5, Frees.NEVER)
class AcmeNextKey(Command):
    """Stores an account key that is about to be registered. The current account remains. Value: {}."""

    job: int
    attempt: int
    sealed_key: bytes


@command(1043, RELEASE_0_5, Frees.NEVER)
class AcmeAccountSave(Command):
    """Stores the account, which now has the directory, binding and contact of the settings. Value: {}."""

    job: int
    attempt: int
    sealed_key: bytes
    url: str
    ends_job: bool = False


@command(1044, RELEASE_0_5, Frees.NEVER)
class AcmeRenewalInfo(Command):
    """Stores the window in which the CA wants a certificate renewed, or the `error` of asking for it. Value: {}.

    `digest` and `begin_ms` are those of the certificate. Without a window, the previous one remains.
    """

    digest: str
    begin_ms: int
    start_ms: int = 0
    end_ms: int = 0
    explanation_url: str = ""
    error: str = ""


@command(1045, RELEASE_0_5, Frees.NEVER)
class AcmeKeepAccount(Command):
    """Withdraws the request for a new account, and requests a certificate like AcmeRenew. Value: {}."""

    actor: str = ""
