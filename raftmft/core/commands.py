"""The index of all commands, for code outside `core`. wire/commands.py encodes them.

Each domain declares its commands in its own commands.py, and code inside `core` imports them from there. A new command
appears here automatically. Only a new commands.py needs a line below.
"""

from __future__ import annotations

from raftmft.core.acme.commands import *
from raftmft.core.as2.commands import *
from raftmft.core.audit.commands import *
from raftmft.core.backup.commands import *
from raftmft.core.branding.commands import *
from raftmft.core.command import Attrs as Attrs
from raftmft.core.command import Command as Command
from raftmft.core.command import CommandId as CommandId
from raftmft.core.command import Envelope as Envelope
from raftmft.core.command import MemberSpec as MemberSpec
from raftmft.core.command import Path as Path
from raftmft.core.command import Verdict as Verdict
from raftmft.core.command import by_wire_number
from raftmft.core.connections.commands import *
from raftmft.core.erasure.commands import *
from raftmft.core.expectations.commands import *
from raftmft.core.fs import commands as _file_commands
from raftmft.core.fs.commands import *
from raftmft.core.gateways.commands import *
from raftmft.core.identity.admins.commands import *
from raftmft.core.identity.commands import *
from raftmft.core.identity.credentials.commands import *
from raftmft.core.imports.commands import *
from raftmft.core.imports.commands import ImportEntry as ImportEntry
from raftmft.core.inspection.commands import *
from raftmft.core.links.commands import *
from raftmft.core.links.sendings.commands import *
from raftmft.core.machine.commands import *
from raftmft.core.mail.commands import *
from raftmft.core.members.commands import *
from raftmft.core.old_logs.commands import *
from raftmft.core.pulls.commands import *
from raftmft.core.recalls.commands import *
from raftmft.core.renaming.commands import *
from raftmft.core.restore.commands import *
from raftmft.core.retention.commands import *
from raftmft.core.revocation.commands import *
from raftmft.core.rules.actions.commands import *
from raftmft.core.rules.commands import *
from raftmft.core.rules.corrections.commands import *
from raftmft.core.rules.destinations.commands import *
from raftmft.core.rules.reruns.commands import *
from raftmft.core.web_accounts.commands import *

COMMANDS: dict[int, type[Command]] = by_wire_number(globals().values())
"""All commands by their wire numbers."""
FILE_COMMANDS = frozenset(
    kind for kind in COMMANDS.values() if kind.__module__ == _file_commands.__name__ or kind is ImportEntry
)
"""The commands with which sessions and imports read and change files. They are by far the most frequent ones."""
