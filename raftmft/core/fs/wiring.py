"""Constructs the components of the file system."""

from __future__ import annotations

from raftmft.core.fs.block_rollback import BlockRollback
from raftmft.core.fs.blocked_symlinks import BlockedSymlinks
from raftmft.core.fs.browser import FileBrowser
from raftmft.core.fs.copy_data import DataCopies
from raftmft.core.fs.directory_limits import DirectoryLimits
from raftmft.core.fs.failures import FailureRecords
from raftmft.core.fs.fresh_uploads import FreshUploads
from raftmft.core.fs.name_changes import NameChanges
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.opens import Opens
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.publish import Publisher
from raftmft.core.fs.renaming import Renaming
from raftmft.core.fs.reservations import Reservations
from raftmft.core.fs.sent_names import SentNames
from raftmft.core.fs.symlinks import Symlinks
from raftmft.core.fs.tree_removal import TreeRemoval
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.retention.enforcement.gate import RetentionGate
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.wiring import Context, combine


class FsDomain:
    """The components of the file system, and their handlers."""

    def __init__(self, context: Context, profiles: Profiles) -> None:
        state, settings, options, audit = context
        gate = RetentionGate(state, Policies(state, settings), audit)
        self.namespace = namespace = Namespace(
            state,
            profiles,
            gate,
            FreshUploads(state, settings, options),
            DirectoryLimits(state, settings, options, profiles.catalog),
            Symlinks(state, profiles, options, gate),
            SentNames(state, settings),
        )
        self.browser = FileBrowser(state, namespace)
        self.blocked_symlinks = BlockedSymlinks(state, namespace)
        self.partials = Partials(state, namespace, audit)
        self.uploads = Uploads(state, settings, namespace, self.partials, audit)
        self.reservations = Reservations(context, namespace, self.uploads)
        self.failures = FailureRecords(state, settings, namespace, self.uploads, audit)
        self.opens = Opens(state, options, namespace, audit)
        self.publisher = Publisher(state, namespace, self.partials, self.uploads, audit)
        self.block_rollback = BlockRollback(state, namespace, self.uploads, audit)
        self.tree_removal = TreeRemoval(state, namespace, self.partials)
        self.renaming = Renaming(state, namespace, self.uploads)
        self.name_changes = NameChanges(state, namespace, self.partials, self.uploads, audit)
        data_copies = DataCopies(state, namespace, self.partials, self.uploads, audit)
        self.handlers = combine(
            self.uploads,
            self.opens,
            self.publisher,
            self.name_changes,
            data_copies,
            self.failures,
            self.reservations,
            self.renaming,
        )
