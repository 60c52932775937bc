"""Finds the certificates and shared access signatures of backup targets that expire soon."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from contextlib import suppress

from raftmft.core.backup.targets import BackupTarget
from raftmft.errors import RaftmftError
from raftmft.features.backup.access import TargetAccess
from raftmft.node.api.attention import command_for
from raftmft.node.api.expiries import ExpirySearch, certificates_of, sas_of
from raftmft.outbound.buckets.azure_login import validity_of
from raftmft.repository.storage.urls import kind_of

OWNER = "backup-target"


def find_expiries(search: ExpirySearch, targets: Iterable[BackupTarget], access: TargetAccess) -> None:
    """Adds them to the search."""
    for target in targets:
        command = command_for("backup target set", target.name)
        url = target.settings.location
        search.add(certificates_of(OWNER, target.name, target.settings.options.get("ca", ""), command))
        with suppress(RaftmftError):  # the target's runs report keys that are missing
            if kind_of(url) == "azure":
                options = f"--location {shlex.quote(url)} --azure-secret-file FILE"
                location, _ = access.unseal(target)
                search.add(sas_of(OWNER, target.name, validity_of(location.azure_secret), f"{command} {options}"))
