"""Admin API operations that invite a user to choose a password or submit a key, and withdraw the invitation."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.outbox import SEALED_AS
from raftmft.core.options import PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from raftmft.core.web_accounts.commands import UserInvitationWithdraw, UserInvite
from raftmft.core.web_accounts.password_tokens import INVITATION, INVITATION_MS, MAX_INVITATION_MS
from raftmft.features.accounts.password_tokens import new_token, token_hash
from raftmft.features.accounts.remaining_access import after_invitation
from raftmft.features.mail.templates.accounts import path_of
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.text.amounts import duration_of

PENDING = {"expires": str, "by": str, "sent_to": (str, None), "mail": (str, None)}
_CREATED = {"sent_to": (str, None), "url": (str, None), "expires": str, "warnings": [str]}
OPTIONS = (
    Field("ttl", "text", "how long the link is valid, like 12h, at most 30d; default: 7d", most=64),
    Field("link", "flag", "return the link instead of mailing it"),
)
_NAME = Field("name", "text", "the user's name")
_MAIL_STATES = {"waiting": "waiting", "done": "sent", "failed": "failed", "dropped": "failed"}


class InvitationsApi:
    """The operations behind `raftmft user invite`. A manager can use them for the users in its groups.

    `https_urls` returns the URLs of the members' HTTPS ports, by member id.
    """

    def __init__(
        self, machine: Machine, epoch: Epoch, vault: Sealer, member: str, https_urls: Callable[[], Mapping[str, str]]
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._vault = vault
        self._member = member
        self._https_urls = https_urls

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        path = f"{V1}/users/{{name}}/invitation"
        return [
            ApiOperation(
                "POST",
                path,
                "Invite a user to set up a login; the response has the link unless it is mailed",
                self._invite,
                _CREATED,
                OPERATOR,
                (_NAME,),
                body=OPTIONS,
                managers=True,
            ),
            ApiOperation(
                "DELETE",
                path,
                "Withdraw a user's invitation and password reset links",
                self._withdraw,
                {},
                OPERATOR,
                (_NAME,),
                managers=True,
            ),
        ]

    def origin(self) -> str:
        """Returns the beginning of each link. Raises Rejected if no member could serve it."""
        if not (urls := self._https_urls()):
            raise Rejected(Code.CONFLICT, "no member serves the web client; give a node the setting https_port first")
        return str(self._machine.options.get(PUBLIC_URL_KEY) or urls.get(self._member) or min(urls.values()))

    async def issue(self, kind: type[UserInvite], name: str, call: Call, **more: Any) -> tuple[dict[str, Any], str]:
        """Commits an invitation with the request's OPTIONS, and returns the outcome's value and the link's path."""
        token = new_token()
        ttl_ms = ttl_ms_of(call)
        sealed = b"" if call.body.get("link") else await self._vault.seal(SEALED_AS, token.encode())
        hashed = token_hash(token, self._machine.settings.cluster_id)
        value = await self._epoch.value(kind(name, hashed, sealed, ttl_ms, self._member, call.actor, **more))
        return value, path_of(INVITATION, token)

    def warnings(self, not_sent: str) -> list[str]:
        """Returns the warnings about a link. `not_sent` is why it could not be mailed, or ""."""
        warnings = [f"no mail was sent, because {not_sent}"] if not_sent else []
        if self._machine.settings.is_paused:
            warnings.append("the link works only after raftmft resume")
        if not self._machine.options.get(PUBLIC_URL_KEY) and PUBLIC_URL_KEY not in not_sent:
            warnings.append(f"the link has a member's own address; to use another, set the option {PUBLIC_URL_KEY}")
        return warnings

    async def _invite(self, call: Call) -> Any:
        name = await self._user(call)
        origin = self.origin()
        value, path = await self.issue(UserInvite, name, call)
        return {
            "sent_to": value["sent_to"] or None,
            "url": None if value["sent_to"] else origin + path,
            "expires": iso(value["expires_ms"]),
            "warnings": self.warnings(value["not_sent"]) + after_invitation(self._machine, name),
        }

    async def _withdraw(self, call: Call) -> Any:
        return await self._epoch.value(UserInvitationWithdraw(await self._user(call), call.actor))

    async def _user(self, call: Call) -> str:
        """Returns the stored name of the requested user, after a barrier. Raises Rejected."""
        await self._epoch.barrier()
        given = str(call.path["name"])
        for name in (given, composed(given)):
            if self._machine.users.get(name) is not None:
                return name
        raise Rejected(Code.NO_USER, missing(USER, given))


def ttl_ms_of(call: Call) -> int:
    """Returns the requested validity, which `apply` still has to check. Raises BadRequest."""
    with validating():
        return min(1000 * duration_of(call.body["ttl"]), MAX_INVITATION_MS + 1) if "ttl" in call.body else INVITATION_MS


def pending_invitation(machine: Machine, uid: int) -> dict[str, Any] | None:
    """Returns the user's invitation in the shape PENDING, or None."""
    for token in machine.password_tokens.of_user(uid, now_ms()):
        if token.kind == INVITATION:
            return {
                "expires": iso(token.expires_ms),
                "by": token.created_by,
                "sent_to": token.sent_to or None,
                "mail": _MAIL_STATES.get(token.mail_state),
            }
    return None
