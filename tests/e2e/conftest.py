"""Marks the end-to-end tests. Their clusters are in tests/support/cluster/fixtures.py, since the panel's tests use them
too.
"""

from __future__ import annotations

import subprocess
from tempfile import TemporaryDirectory

import pytest


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.e2e)


@pytest.fixture
def gpg():
    """Runs gpg in a keyring with one key."""
    with TemporaryDirectory(ignore_cleanup_errors=True) as home:

        def run(words, data=b""):
            return subprocess.run(
                [
                    "gpg",
                    "--homedir",
                    home,
                    "--batch",
                    "--pinentry-mode",
                    "loopback",
                    "--passphrase",
                    "",
                    *words.split(),
                ],
                input=data,
                capture_output=True,
                check=True,
            ).stdout

        run("--quick-generate-key partner future-default default never")
        yield run
        subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)
