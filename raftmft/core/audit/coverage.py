"""What the audit log records at a given position. Records keep the form of the feature level that wrote them."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import BASELINE, EXPECTED_FILES, RELEASE_0_4, RELEASE_0_5, RELEASE_0_7


@dataclass
class LogCoverage:
    """The coverage of the log at a reader's position. The reader passes each raise of the level to `advance`.

    The transfer index stores the fields by name, and the previous release must be able to open it.
    """

    level: int = BASELINE
    level_14_idx: int = 0

    def advance(self, level: int, idx: int) -> None:
        """Notes that the Raft entry `idx` has raised the feature level."""
        if self.level < RELEASE_0_5 <= level:
            self.level_14_idx = idx
        self.level = level

    @property
    def records_failures(self) -> bool:
        """Whether each failed transfer has an `upload_failed` or `download_failed` record."""
        return self.level >= EXPECTED_FILES

    @property
    def records_locations(self) -> bool:
        """Whether a rename or link has a `locations` record if one of its paths is in a shared folder."""
        return self.level >= EXPECTED_FILES

    @property
    def joins_ftps_blocks(self) -> bool:
        """Whether the blocks in which an FTPS session uploads a file count as one transfer."""
        return self.level >= RELEASE_0_4

    @property
    def state_knows_user_creations(self) -> bool:
        """Whether the state has the Raft index at which a user was created, which otherwise only the log has."""
        return self.level >= RELEASE_0_5

    @property
    def waits_for_senders(self) -> bool:
        """Whether a prompt rename or append by the sender belongs to an upload, whatever its name (fs/blocks.py)."""
        return self.level >= RELEASE_0_7

    @property
    def records_event_states(self) -> bool:
        """Whether each event of a file has an `EventChange` record from its creation on."""
        return self.level >= RELEASE_0_7

    def precedes_delivery_records(self, idx: int) -> bool:
        """Returns whether an entry before this position was applied before the state recorded deliveries."""
        return idx < self.level_14_idx
