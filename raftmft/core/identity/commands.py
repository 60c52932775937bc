"""Commands for users, their sessions, and changes to the configuration of users, groups and folders."""

from __future__ import annotations

from raftmft.core.command import FIRST, FOURTH, SEVENTH, Command, command


@command(10, FIRST)
class UserAdd(Command):
    """Makes a user and its home. keys: OpenSSH public key lines. 0 means unlimited. Value: {"uid": int}."""

    name: str
    password_hash: str | None = None
    keys: tuple[str, ...] = ()
    quota_bytes: int = 0
    max_sessions: int = 0
    read_only: bool = False
    actor: str = ""


@command(11, FIRST)
class UserSet(Command):
    """Changes the fields that are not None; password_hash "" removes the password. Value: {}."""

    name: str
    password_hash: str | None = None
    quota_bytes: int | None = None
    max_sessions: int | None = None
    read_only: bool | None = None
    enabled: bool | None = None
    actor: str = ""


@command(12, FIRST)
class UserRemove(Command):
    """Removes a user with its home and all in it; its sessions are ended. Value: {"sessions": [ids]}."""

    name: str
    actor: str = ""


@command(13, FIRST)
class UserKeyAdd(Command):
    """Adds one OpenSSH public key line, limits as options before it. Value: {"fingerprint": "SHA256:..."}."""

    name: str
    key: str
    actor: str = ""


@command(14, FIRST)
class UserKeyRemove(Command):
    """Removes the key with this SHA256: fingerprint. Value: {}."""

    name: str
    fingerprint: str
    actor: str = ""


@command(122, FOURTH)
class PasswordChange(Command):
    """A user who proved its password against `credential` chose another. Value: {"credential": int}."""

    user: str
    credential: int
    password_hash: str
    address: str


@command(20, FIRST)
class Login(Command):
    """A client proved who it is on `member`. `credential` is the user's credential number the proof was checked
    against; `key` is the public key or certificate, in SSH's wire form, that it proved to hold (proofs.py judges it);
    `step`: of the one-time code that was shown (totp.py), 0 for none. Rejected(STALE_CREDENTIAL) if the number changed,
    PERMISSION (address or key), NO_USER, DISABLED, LIMIT, CONFLICT if the code was used. Value: {"session": int,
    "read_only": bool, "uid": int}.
    """

    member: str
    epoch: int
    user: str
    address: str
    method: str
    credential: int
    key: bytes | None = None
    step: int = 0


@command(21, FIRST)
class LoginRefused(Command):
    """Refused logins, folded: (address, user, reason, count) each. Audited. Value: {}."""

    member: str
    refusals: tuple[tuple[str, str, str, int], ...]


@command(22, FIRST)
class Logout(Command):
    """A session ended: "closed", "killed", "worker died". Its uploads end with it, their prefixes stay. Value: {}."""

    session: int
    reason: str = "closed"


@command(23, FIRST)
class SessionKill(Command):
    """An operator ends a session, wherever it is. Value: {"user": str, "member": str}, whose and where it was."""

    session: int
    actor: str = ""


@command(123, FOURTH)
class Guessed(Command):
    """Wrong attempts to log in: (address, user) each. Value: {}."""

    attempts: tuple[tuple[str, str], ...]


@command(120, FOURTH)
class Arrange(Command):
    """Makes all of a list of changes (access/fields.py) or none. The list is JSON: the `parts` that were staged as
    `plan`, and then `rest`. Value: {"sessions": [those that ended]}.
    """

    rest: bytes
    actor: str = ""
    plan: str = ""
    parts: int = 0


@command(121, FOURTH)
class Stage(Command):
    """A part of what is too long for one Arrange; without data, the plan is given up. Value: {}."""

    plan: str
    part: int = 0
    data: bytes = b""


@command(180, SEVENTH)
class PlanStart(Command):
    """Commits to a plan (plans.py): its steps are the `parts` that were staged as `plan`, and then `rest`.

    Rejected(BUSY) while another plan is in progress. Value: {}.
    """

    plan: str
    parts: int
    rest: bytes
    actor: str = ""


@command(181, SEVENTH)
class PlanStep(Command):
    """Applies the next step of a plan, or with `give_up` stops the plan. Any member may propose it at any time.

    Value: {"finished": bool, "sessions": [those that ended]}. Rejected if the plan has stopped.
    """

    plan: str
    give_up: bool = False
