"""Previews the removal of the mail server."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftmft.core.mail.server import stored_server
from raftmft.core.outcome import Code
from raftmft.core.rules.events import WAITING
from raftmft.core.rules.store import MAIL
from raftmft.features.mail.mailer import NO_SERVER
from raftmft.node.api.operations import ADMIN, ApiOperation, Call
from raftmft.node.api.previews import Previews
from raftmft.node.config.impact import Impact, some_of
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.display import counted

RulesUsing = Callable[[ConfigView], Sequence[str]]
"""Returns the names of the enabled rules that use the cluster's server. It runs in a thread."""
STOPS = "invitations, password resets and the mail of links and expected files are no longer sent"


class MailPreviews(Previews):
    """The preview of `raftmft mail remove`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, rules_using: RulesUsing) -> None:
        super().__init__(state, epoch)
        self._rules_using = rules_using

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [self._route("mail remove", ADMIN, self._mail_remove)]

    async def _mail_remove(self, _: Call) -> Impact:
        if (stored := stored_server(self._machine.settings)) is None:
            raise Rejected(Code.NOT_FOUND, NO_SERVER)
        impact = Impact()
        impact.warnings.append(f"{STOPS.capitalize()}.")
        if rules := await read_view(self._machine.path, self._rules_using):
            impact.warnings.append(f"{counted(len(rules), 'rule')} ({some_of(rules)}) can no longer send mail.")
        if waiting := self._machine.rules.counts(MAIL)[WAITING]:
            impact.warnings.append(f"{counted(waiting, 'waiting message')} will fail unless another server is set.")
        if stored.spec["secrets"]:
            impact.warnings.append("Deletes the server's secrets, which no export contains.")
        return impact
