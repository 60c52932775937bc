"""Constructs the components for share links."""

from __future__ import annotations

from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.links.changes import ShareLinkChanges
from raftmft.core.links.downloads import DownloadCounter
from raftmft.core.links.drafts import Drafts
from raftmft.core.links.history import ShareLinkHistory
from raftmft.core.links.identities import Identities
from raftmft.core.links.mail_problems import MailProblems
from raftmft.core.links.notices import Notices
from raftmft.core.links.records import SOURCE, ShareLinkRecords
from raftmft.core.links.registry import ShareLinkRegistry
from raftmft.core.links.sending import Sending
from raftmft.core.links.unlocking import Unlocking
from raftmft.core.links.uses import Uses
from raftmft.core.links.visitors import Visitors
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.retention.trash import TrashStore
from raftmft.core.wiring import Context, combine


class ShareLinksDomain:
    """The components for share links, and their handlers."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        identity: IdentityDomain,
        mail: MailDomain,
        inspection: Inspection,
        trash_store: TrashStore,
    ) -> None:
        state = context.state
        namespace = fs.namespace
        self.records = ShareLinkRecords(context, namespace)
        self.history = ShareLinkHistory(context, self.records, namespace)
        self.registry = ShareLinkRegistry(
            state,
            self.records,
            namespace,
            identity.sessions,
            identity.managers,
            mail.outbox,
            context.audit,
            self.history,
        )
        self.identities = Identities(context)
        self._notices = notices = Notices(state, namespace.profiles, mail)
        self.uses = Uses(state, self.history, self.identities, notices)
        self.drafts = Drafts(context, self.records, namespace, trash_store)
        sending = Sending(
            context,
            self.records,
            self.registry,
            namespace,
            identity.sessions,
            self.identities,
            mail,
            notices,
            self.drafts,
        )
        self.sending = sending
        self.visitors = Visitors(state, self.records, fs, self.identities, self.uses)
        self.mail_problems = MailProblems(context, self.records, mail.outbox, notices)
        self.unlocking = Unlocking(context, self.records, identity.brute_force, mail)
        self.downloads = DownloadCounter(context, self.records, namespace, self.visitors)
        changes = ShareLinkChanges(state, self.records, self.registry, sending, mail.outbox)
        self.handlers = combine(self.registry, sending, self.unlocking, self.downloads, changes, self.drafts)
        fs.opens.downloads.visitor_of = self.identities.of_session
        fs.opens.downloads.on_complete = self.uses.downloaded
        inspection.on_release.append(self.uses.released)
        inspection.on_refusal.append(self.uses.refused)
        namespace.fresh.blocks.is_shared = self.records.shares
        namespace.visitors = self.visitors
        identity.sessions.source_checks[SOURCE] = self.visitors.check_login
        self._on_remove = identity.users.on_remove
        identity.users.on_remove = self._removing_user

    def _removing_user(self, user: str, uid: int) -> None:
        self._on_remove(user, uid)
        self._notices.removing_user(uid)
        self.registry.removing_user(uid)
