"""Constructs the components of AS2."""

from __future__ import annotations

from raftmft.core.as2.arrivals import Arrivals
from raftmft.core.as2.awaiting import AwaitedMdns
from raftmft.core.as2.evidence import Evidence
from raftmft.core.as2.messages import MessageStore
from raftmft.core.as2.outbox import MdnOutbox
from raftmft.core.as2.registry import ProfileRegistry
from raftmft.core.as2.sending import Sending
from raftmft.core.command import Handlers
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.inspection.wiring import InspectionDomain
from raftmft.core.protocols import AS2
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.wiring import Context, combine


class As2Domain:
    """The components of AS2. `dispatch` is the machine's table of handlers, through which messages are stored."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        identity: IdentityDomain,
        rules: RulesDomain,
        inspection: InspectionDomain,
        dispatch: Handlers,
    ) -> None:
        self.profiles = ProfileRegistry(context)
        self.messages = MessageStore(context)
        self.awaited = AwaitedMdns(rules, self.messages)
        self.outbox = MdnOutbox(context, rules)
        evidence = Evidence(context, fs)
        inspection.verdicts.on_release.append(self.messages.release)
        self.arrivals = Arrivals(context, fs, inspection.verdicts, self.profiles, self.messages, self.outbox, dispatch)
        identity.sessions.source_checks[AS2] = self.arrivals.check_login
        self.sending = Sending(self.messages, rules.events, self.awaited.settle)
        self.handlers = combine(self.profiles, evidence, self.outbox, self.awaited, self.arrivals, self.sending)
