"""Partners' servers for any test. Each test process starts a server at most once, so a test must not stop it.

Each test gets an empty directory or bucket of its own (directories.py).
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:  # Most test runs need none of these modules.
    from tests.support.partners.directories import BucketPartner, ContainerPartner, DirectoryPartner, Partner
    from tests.support.partners.vsftpd import Vsftpd
    from tests.support.repository.azurite import Azurite
    from tests.support.repository.servers import Minio, Sshd


def _running_vsftpd(tmp_path_factory: pytest.TempPathFactory, *, is_implicit: bool) -> Iterator[Vsftpd]:
    from tests.support.partners.vsftpd import VSFTPD, Vsftpd

    if VSFTPD is None:
        pytest.skip("vsftpd is missing: ./scripts/setup test-all")
    with Vsftpd(tmp_path_factory.mktemp("vsftpd"), is_implicit=is_implicit) as server:
        yield server


@pytest.fixture(scope="session")
def vsftpd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vsftpd]:
    yield from _running_vsftpd(tmp_path_factory, is_implicit=False)


@pytest.fixture(scope="session")
def implicit_vsftpd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vsftpd]:
    yield from _running_vsftpd(tmp_path_factory, is_implicit=True)


@pytest.fixture
def sftp_partner(backup_sshd: Sshd) -> DirectoryPartner:
    from tests.support.partners.directories import on_sshd

    return on_sshd(backup_sshd)


@pytest.fixture
def asyncssh_partner(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DirectoryPartner]:
    """A well-behaved SFTP server for the quick tier, which has no sshd."""
    from tests.support.partners.misreporting import Habits, misreporting

    with misreporting(tmp_path_factory.mktemp("asyncssh"), Habits()) as partner:
        yield partner


@pytest.fixture
def ftps_partner(vsftpd: Vsftpd) -> DirectoryPartner:
    from tests.support.partners.directories import on_vsftpd

    return on_vsftpd(vsftpd)


@pytest.fixture
def implicit_ftps_partner(implicit_vsftpd: Vsftpd) -> DirectoryPartner:
    from tests.support.partners.directories import on_vsftpd

    return on_vsftpd(implicit_vsftpd)


@pytest.fixture
def s3_partner(minio: Minio) -> BucketPartner:
    from tests.support.partners.directories import on_minio

    return on_minio(minio)


@pytest.fixture
def azure_partner(azurite: Azurite) -> ContainerPartner:
    from tests.support.partners.directories import on_azurite

    return on_azurite(azurite)


@pytest.fixture(params=["sftp", "ftps", "s3", "azure"])
def each_partner(request: pytest.FixtureRequest) -> Partner:
    """Runs the test once with each kind of server."""
    return request.getfixturevalue(f"{request.param}_partner")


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
