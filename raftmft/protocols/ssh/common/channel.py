"""The interface of an SSH channel towards SFTP and scp, which do not import asyncssh."""

from __future__ import annotations

from typing import Protocol


class Channel(Protocol):
    """The sending side and the flow control of a channel."""

    def write(self, data: bytes) -> None:
        """Sends, or keeps until the window allows."""

    def write_stderr(self, data: bytes) -> None:
        """Sends beside the stream, for people to read."""

    def pause_reading(self) -> None:
        """No more `feed`."""

    def resume_reading(self) -> None:
        """Feeds again."""

    def exit(self, exit_status: int) -> None:
        """Ends the channel."""

    def is_closing(self) -> bool:
        """Whether it can be written to no more."""
