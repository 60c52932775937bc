"""The cells of the delivery matrix that begin with an interrupted overwrite, after which a client reads or resumes.

Each cell has its own user. The sender's network stays down until the sender has given up. The same network then gives
a client the sender's address, whereas a direct connection has another address.
"""

from __future__ import annotations

import json
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

from raftmft.cli.common.client import Client as AdminClient
from tests.support.clients.delivery_matrix import DELIVERED, FAILS, SIZE
from tests.support.clients.https import Session, demo_login
from tests.support.clients.matrix_site import MatrixSite
from tests.support.clients.readers import OPENSSH, PARAMIKO, READERS, RESUMERS, Reader, uploader
from tests.support.clients.scenarios import MIB, THEN, doors
from tests.support.clients.uploaders import FTPS, HTTPS, SFTP, Job, Uploader, execute
from tests.support.clients.workflow_matrix import api, grant

# The sizes of old files. The progress of the overwrite is between them.
SMALLER = MIB // 2
LARGER = SIZE + MIB // 2

OTHER_CLIENT, OTHER_ADDRESS, SENDER, DISCARDED = READ_SITUATIONS = (
    "another client",
    "another address",
    "the sender",
    "after discard",
)
OVERWRITTEN, OVERWRITTEN_BY_OTHER, RENAMED_OVER = REPLACEMENTS = (
    "after an overwrite from elsewhere",
    "after an overwrite by another user",
    "after a rename by another user",
)


@dataclass(frozen=True)
class Cell:
    """An overwrite by `sender` is interrupted, and then `client` runs."""

    sender: Uploader
    client: Reader | Uploader
    situation: str
    old_size: int

    def __str__(self) -> str:
        verb = "reads" if isinstance(self.client, Reader) else "resumes"
        cut = f" than {self.sender.name} by {self.sender.protocol}" * (self.situation == OTHER_CLIENT)
        return (
            f"{self.client.name} by {self.client.protocol} {verb}, "
            f"{'smaller' if self.old_size == SMALLER else 'larger'} file, {self.situation}{cut}"
        )

    @property
    def missing(self) -> str:
        return self.sender.missing or self.client.missing

    @property
    def user(self) -> str:
        return f"reader{CELLS.index(self)}"


def _read_cells(reader: Reader) -> list[Cell]:
    runs_openssh = reader.protocol == SFTP and reader.sender.name in ("OpenSSH", "lftp")
    other = PARAMIKO if runs_openssh else OPENSSH
    return [
        *(
            Cell(other if situation == OTHER_CLIENT else reader.sender, reader, situation, LARGER)
            for situation in READ_SITUATIONS
        ),
        Cell(reader.sender, reader, SENDER, SMALLER),
    ]


def _resume_cells(client: Uploader) -> list[Cell]:
    """Only a smaller file can be mixed with the new one, because a client has nothing to append to any other."""
    others = (OPENSSH, uploader("curl", FTPS), uploader("curl -T", HTTPS))
    return [
        *(Cell(other, client, OTHER_CLIENT, SMALLER) for other in others if other is not client),
        *(Cell(client, client, situation, SMALLER) for situation in (OTHER_ADDRESS, DISCARDED, *REPLACEMENTS)),
    ]


CELLS = [
    *(cell for reader in READERS for cell in _read_cells(reader)),
    *(cell for client in RESUMERS for cell in _resume_cells(client)),
]


def add_users(site: MatrixSite, cells: Sequence[Cell]) -> None:
    """Creates the users of these cells, and a folder that they share with `demo`."""
    demo = json.loads(site.cluster.run("export", "--with-hashes", "-o", "json").stdout)["users"]["demo"]
    users = {name: {**demo, "grants": [grant("shared", "all")]} for name in ("demo", *(cell.user for cell in cells))}
    site.cluster.run("apply", "-f", "-", input=json.dumps({"folders": {"shared": {}}, "users": users}).encode())
    site.cluster.settle()


class Trial:
    """The transfers and checks of one cell."""

    def __init__(self, site: MatrixSite, cell: Cell) -> None:
        self._site = site
        self._cluster = site.cluster
        self._cell = cell
        self._user = cell.user
        self._remote = "/shared" * (cell.situation in REPLACEMENTS) + f"/{self._user}.bin"
        self._local = site.folder / self._user / "local.bin"
        self._random = random.Random(str(cell))
        self._turn = self._random.randrange(len(self._cluster.names))
        self.outputs: list[str] = []

    def run(self) -> str:
        """Returns the cell's entry in the table. Raises AssertionError if a client was misled or a file damaged."""
        cell = self._cell
        self._local.parent.mkdir()
        self._local.write_bytes(self._random.randbytes(SIZE))
        published = self._put(self._user, self._remote, cell.old_size)
        with self._site.failing_network(cell.sender, also=cell.client.protocol) as (host, network):
            network.stays_down = True
            assert not self._execute(cell.sender, host) and network.has_cut, "the overwrite was not interrupted"
            network.stays_down = False
            if cell.situation == OTHER_ADDRESS:
                host = self._site.entrances(cell.client.protocol)[0]
            elif cell.situation == DISCARDED:
                self._discard()
            elif cell.situation in REPLACEMENTS:
                published = self._replace()
            try:
                is_read = isinstance(cell.client, Reader)
                return DELIVERED if (self._read if is_read else self._resume)(host, published) else FAILS
            finally:
                self._local.unlink(missing_ok=True)

    def _read(self, host: str, published: bytes) -> bool:
        reader = self._cell.client
        self._local.unlink()
        if reader.resumes:
            self._local.write_bytes(published[:-1000])
        if has_succeeded := self._execute(reader, host, reader.resumes):
            _compare("the download succeeded", self._local.read_bytes(), published)
        assert has_succeeded or self._cell.situation == SENDER, "the download failed"
        _compare("the file was only read", self._stored(), published)
        return has_succeeded

    def _resume(self, host: str, published: bytes) -> bool:
        if not (has_succeeded := self._execute(self._cell.client, host, resume=True)):
            _compare("the resume failed", self._stored(), published)
            assert self._execute(self._cell.client, host), "after a failed resume, the whole file cannot be sent either"
        _compare("the upload succeeded", self._stored(), self._local.read_bytes())
        return has_succeeded

    def _discard(self) -> None:
        admin = AdminClient(self._cluster.node("n1")["data_dir"], None)
        for upload in api(self._cluster, "unfinished", path=f"/{self._user}")["unfinished"]:
            admin.call("DELETE", f"/api/v1/unfinished/{upload['id']}")

    def _replace(self) -> bytes:
        if self._cell.situation != RENAMED_OVER:
            return self._put(self._user if self._cell.situation == OVERWRITTEN else "demo", self._remote, SMALLER + 1)
        content = self._put("demo", f"{self._remote}.next", SMALLER + 1)
        self._cluster.sftp("n3", f"rename {self._remote}.next {self._remote}\n")
        return content

    def _execute(self, client: Reader | Uploader, host: str, resume: bool = False) -> bool:
        """Runs a client through the next node, and returns whether it reported success."""
        site = self._site
        _, ports = site.entrances(client.protocol)
        self._turn += 1
        door = replace(
            doors(self._cluster, self._local.parent)[0],
            user=self._user,
            host=host,
            port=ports[self._turn % len(ports)],
            known_hosts=site.folder / "known_hosts",
        )
        job = Job(client.protocol, door, self._local, self._remote, site.folder, resume)
        has_succeeded, output = execute(client.command, job)
        self.outputs.append(f"--- {self._user}: {client.name} {'succeeded' if has_succeeded else 'failed'}\n{output}")
        site.wait_for_logout(self._user)
        return has_succeeded

    def _session(self, user: str) -> Session:
        return Session(self._cluster, "n3", (user, demo_login(self._cluster)[1]))

    def _put(self, user: str, path: str, size: int) -> bytes:
        content = self._random.randbytes(size)
        with self._session(user) as web:
            web.put(f"/files{path}?mtime={THEN}", data=content).raise_for_status()
        return content

    def _stored(self) -> bytes:
        with self._session(self._user) as web:
            return web.get(f"/files{self._remote}").content


def _compare(report: str, found: bytes, expected: bytes) -> None:
    if found != expected:
        which = "the first" if expected.startswith(found) else "other content of"
        raise AssertionError(f"{report}, but the file has {which} {len(found)} bytes instead of {len(expected)}")
