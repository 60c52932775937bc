"""The data directory of one node: where each thing stands, whose it is, and that one process has it at a time.

raftmft.toml   settings of this host          seed.json   cluster id, first members (no open secrets)
keys/          ca.crt node.crt node.key cluster.key (0700; files 0600)
raft/          journal.*: the Raft log, term and vote; snapshot.*
state/         the state machine's SQLite file
chunks/        segments                       admin.sock, admin.token (0600), node.pid, lock
damaged/       files that were found damaged and replaced: host/damaged_files.py
"""

from __future__ import annotations

import fcntl
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from blake3 import blake3

from raftmft.cluster.certificates import CertificateFiles, write_file
from raftmft.core.commands import MemberSpec
from raftmft.errors import ConfigError
from raftmft.node.host import jsonfile
from raftmft.node.host.owner import as_owner, user_text

SEED, SEED_FORMAT = "seed", 2
CLEAN_MAGIC, CLEAN_FORMAT = b"raftmft clean ", 1
CLEAN_DIGITS = 49
"""So that the mark's first line has 64 bytes: the first release reads no more, and knows nothing of a second line."""
LIKELY_FORMATS = range(1, 100)
"""A greater number is damage, and no later version."""
STARTED = b"raftmft started 1\n"
PROBE_BYTES = 1 << 20
"""Written and synced before anything else: what a new member's directory must at least have room for."""
MAX_MARK_BYTES = 256
DAMAGED = "damaged"
LOST_FOUND = "lost+found"  # every fresh ext file system has it


@dataclass(frozen=True, slots=True)
class Seed:
    """What a node must know before it has any state. Sealed keys are in hex.

    A *founder* knows the first members of a cluster that it helps to make. A host that joined knows the members that it
    was told of at its admission, and itself: addresses for the first contact. It has no vote until the log says so.
    """

    cluster: str
    cluster_id: str
    me: str
    members: tuple[MemberSpec, ...]
    replicas: int
    host_public_key: str
    sealed_host_key: str
    sealed_ca_key: str
    founder: bool = True

    def member(self, member_id: str) -> MemberSpec:
        """The member with this id."""
        return next(m for m in self.members if m.id == member_id)


class SeedDamaged(ConfigError):
    """seed.json cannot be read."""


class DataDir:
    """Paths below one data directory. Opening it does not lock it; `lock()` does."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path).absolute()
        self._lock_fd = -1

    @property
    def seed(self) -> Path:
        """Who this member is, and which members it first knows."""
        return self.path / "seed.json"

    @property
    def keys(self) -> Path:
        """The folder of this member's secrets."""
        return self.path / "keys"

    @property
    def certificates(self) -> CertificateFiles:
        """This member's TLS files."""
        return CertificateFiles(self.keys / "ca.crt", self.keys / "node.crt", self.keys / "node.key")

    @property
    def admin_certificate(self) -> Path:
        """What the admin port shows, unless the site gives its own; it is made anew whenever it is missing."""
        return self.keys / "admin.crt"

    @property
    def cluster_key(self) -> Path:
        """The key that seals the secrets in the replicated state and signs gossip and prefaces."""
        return self.keys / "cluster.key"

    @property
    def chunks(self) -> Path:
        """The folder of chunk segments."""
        return self.path / "chunks"

    @property
    def journal(self) -> Path:
        """The Raft journal: what the names of its segments begin with."""
        return self.path / "raft" / "journal"

    @property
    def snapshots(self) -> Path:
        """What the names of the snapshots of the state begin with."""
        return self.path / "raft" / "snapshot"

    @property
    def state(self) -> Path:
        """The state machine's SQLite file."""
        return self.path / "state" / "state.db"

    @property
    def clean_mark(self) -> Path:
        """Stands only while the state file is whole on disk: made at a clean stop, removed at start."""
        return self.path / "state" / "clean"

    @property
    def started_mark(self) -> Path:
        """Stands from the moment at which this member had a journal: without one it has forgotten what it promised."""
        return self.path / "started"

    @property
    def repair_mark(self) -> Path:
        """Through which Raft index this member holds the chunks it should."""
        return self.path / "repair.mark"

    @property
    def scrub_mark(self) -> Path:
        """How far this member's copies have been read and checked."""
        return self.path / "scrub.mark"

    @property
    def spare(self) -> Path:
        """A copy of the small files that say who this member is: host/spare.py."""
        return self.keys / "spare"

    @property
    def return_ticket(self) -> Path:
        """Stands while this member, damaged, has itself admitted anew: offline/rejoin.py."""
        return self.keys / "return"

    @property
    def damaged(self) -> Path:
        """The folder of damaged files: host/damaged_files.py."""
        return self.path / DAMAGED

    @property
    def admin_socket(self) -> Path:
        """The admin API's Unix socket."""
        return self.path / "admin.sock"

    @property
    def admin_token(self) -> Path:
        """The token for the admin API over TCP."""
        return self.path / "admin.token"

    @property
    def pid_file(self) -> Path:
        """The running node's process id."""
        return self.path / "node.pid"

    @contextmanager
    def made(self) -> Iterator[None]:
        """Makes the folders, 0700, for the block to fill, as_owner of the directory if there is one. Whatever ends the
        block in between, nothing is left behind: the directory is as it was. Raises ConfigError if it is used already,
        another user's, or cannot be written.
        """
        with as_owner(self.path), self._made():
            yield

    @contextmanager
    def _made(self) -> Iterator[None]:
        top = next((path for path in reversed([self.path, *self.path.parents]) if not path.exists()), None)
        if top is None:
            self._check_empty()
        mode, locked, ours, whole = 0o700, -1, False, False
        try:
            try:
                self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
                locked = _lock_folder(self.path)
                mode = self._check_empty()  # again, now that nobody else fills it
                ours = True
                os.chmod(self.path, 0o700)
                for folder in (self.keys, self.chunks, self.journal.parent, self.state.parent):
                    folder.mkdir(mode=0o700)
                write_file(self.path / ".probe", bytes(PROBE_BYTES))
                (self.path / ".probe").unlink()
            except OSError as error:
                raise ConfigError(f"{self.path} cannot be created or written: {error.strerror}; fix this, or give "
                                  "another directory") from None
            yield
            whole = True
        finally:
            if ours and not whole:
                self._empty()
                os.chmod(self.path, mode)
            if not whole and top is not None:
                _remove_empty_folders(self.path, top)
            if locked >= 0:
                os.close(locked)

    @contextmanager
    def made_anew(self) -> Iterator[Callable[[], None]]:
        """For a member's directory that is to become another member's: locked for the block, which runs as_owner and
        gets a function that removes all but chunks, settings and logs, and makes the folders. Until that is called
        nothing is changed; after it the directory is no member's until a seed is written. ConfigError if it is no
        member's, or its node runs.
        """
        with as_owner(self.path), self._made_anew() as clear:
            yield clear

    @contextmanager
    def _made_anew(self) -> Iterator[Callable[[], None]]:
        self.check_owner()
        if not any((self.path / name).exists() for name in ("seed.json", "raftmft.toml")):
            raise ConfigError(f"{self.path} is neither empty nor a member's data directory; give a member's data "
                              "directory, or an empty or new directory")
        self.lock()
        try:
            yield self._clear
        finally:
            os.close(self._lock_fd)
            self._lock_fd = -1

    def _clear(self) -> None:
        self.forget_member()
        for path in (self.admin_token, self.admin_socket, self.pid_file):
            path.unlink(missing_ok=True)
        if self.keys.is_dir():
            shutil.rmtree(self.keys)
        self.keys.mkdir(mode=0o700)

    def forget_member(self) -> None:
        """Removes what a member remembers: seed, log, state, marks. Its keys, settings and chunks stay."""
        self.seed.unlink(missing_ok=True)
        sync_folder(self.path)  # first: what is left of a member is not run
        for path in (self.repair_mark, self.scrub_mark, self.started_mark):
            path.unlink(missing_ok=True)
        for folder in (self.journal.parent, self.state.parent):
            if folder.is_dir():
                shutil.rmtree(folder)
        for folder in (self.chunks, self.journal.parent, self.state.parent):
            folder.mkdir(mode=0o700, exist_ok=True)

    def _empty(self) -> None:
        for path in self.path.iterdir():
            if path.name != LOST_FOUND:
                shutil.rmtree(path, ignore_errors=True) if path.is_dir() else path.unlink(missing_ok=True)

    def _check_empty(self) -> int:
        """The mode of an existing directory that is ours to fill. ConfigError otherwise."""
        try:
            info = self.path.stat()
            if not stat.S_ISDIR(info.st_mode):
                raise NotADirectoryError
            self._check_user(info.st_uid)
            if (self.path / "seed.json").exists():
                raise ConfigError(f"{self.path} is not empty: it already contains a member; start that with raftmft "
                                  f"node --data-dir {self.path}, or give another directory")
            if any(path.name != LOST_FOUND for path in self.path.iterdir()):
                raise ConfigError(f"{self.path} is not empty; give an empty or new directory")
            return stat.S_IMODE(info.st_mode)
        except NotADirectoryError:
            raise ConfigError(f"{self.path} is not a directory; give an empty or new directory") from None
        except OSError as error:
            raise ConfigError(f"{self.path} cannot be used: {error.strerror}") from None

    def check_owner(self) -> None:
        """Refuses a directory of another user, or one that others may read. Raises ConfigError."""
        try:
            info = self.path.stat()
        except OSError as error:
            raise ConfigError(
                f"{self.path}: {error.strerror}; create a node there with raftmft init or raftmft dev"
            ) from None
        if not stat.S_ISDIR(info.st_mode):
            raise ConfigError(f"{self.path} is not a directory")
        self._check_user(info.st_uid)
        if info.st_mode & 0o077:
            raise ConfigError(f"{self.path} is accessible to other users; run chmod 700 {self.path}")

    def _check_user(self, owner: int) -> None:
        if owner != os.geteuid():
            raise ConfigError(f"{self.path} belongs to {user_text(owner)}, not to {user_text(os.geteuid())}; run this "
                              "as its owner")

    def lock(self) -> None:
        """Takes the directory for this process until it ends. Raises ConfigError if another node runs on it."""
        fd = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(fd)
            running = self.pid_file.read_text().strip() if self.pid_file.exists() else "unknown"
            raise ConfigError(f"{self.path} is in use by a running node (pid {running}); stop it first") from None
        self._lock_fd = fd

    def write_seed(self, seed: Seed) -> None:
        """Writes seed.json. A copy of the one before it is of no use any more."""
        self.spare.unlink(missing_ok=True)
        write_file(self.seed, jsonfile.render(SEED, SEED_FORMAT, asdict(seed)))

    def read_seed(self) -> Seed:
        """Reads seed.json. Raises ConfigError; SeedDamaged if it is there and makes no sense."""
        path = self.seed
        try:
            table = jsonfile.read(path, SEED, SEED_FORMAT)
            table["members"] = tuple(MemberSpec(**m) for m in table["members"])
            seed = Seed(**table)
            seed.member(seed.me)
            if type(seed.founder) is not bool:
                raise TypeError("founder")
            return seed
        except FileNotFoundError:
            raise ConfigError(f"{path} is missing; create a node there with raftmft init or raftmft dev") from None
        except (ValueError, TypeError, KeyError, StopIteration, AttributeError, OSError) as error:
            raise SeedDamaged(f"{path} is damaged ({type(error).__name__}); restore a copy, or join again with "
                              "raftmft join --replace") from None

    def take_clean_mark(self) -> bool:
        """True if the last stop was clean. The mark is gone from the disk before this returns, so that a crash from
        now on is seen as one. A damaged mark says nothing. ConfigError if another version wrote it: it is left.
        """
        whole = self.was_clean()
        if self.clean_mark.exists():
            self.clean_mark.unlink()
            sync_folder(self.clean_mark.parent)
        return whole

    def was_clean(self) -> bool:
        """Whether the mark of a clean stop stands; ConfigError as of `take_clean_mark`."""
        try:
            magic, _, number = self.clean_mark.read_bytes()[:64].rpartition(b" ")
        except FileNotFoundError:
            return False
        whole = magic + b" " == CLEAN_MAGIC and number.endswith(b"\n") and number[:-1].isdigit()
        if whole and int(number) != CLEAN_FORMAT and int(number) in LIKELY_FORMATS:
            raise ConfigError(f"{self.clean_mark} has format {int(number)}, this program reads format {CLEAN_FORMAT}: "
                              "run the version that wrote it")
        return whole and int(number) == CLEAN_FORMAT

    def state_is_whole(self) -> bool:
        """Whether the state file has the hash that the mark of a clean stop tells: SQLite itself would not notice a
        flipped bit. A mark of the first release tells none, and is believed.
        """
        _, _, told = self.clean_mark.read_bytes()[:MAX_MARK_BYTES].partition(b"\n")
        return not told or told == _hash_line(self.state)

    def leave_clean_mark(self) -> None:
        """Says that the (closed) state file is whole: synced first, then marked."""
        fd = os.open(self.state, os.O_RDONLY)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)
        write_file(self.clean_mark, b"%s%0*d\n" % (CLEAN_MAGIC, CLEAN_DIGITS, CLEAN_FORMAT) + _hash_line(self.state))


def _hash_line(path: Path) -> bytes:
    """Hashing keeps up with any disk."""
    return blake3(max_threads=blake3.AUTO).update_mmap(path).hexdigest().encode() + b"\n"


def sync_folder(path: Path) -> None:
    """Makes renames and new names in a folder durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _lock_folder(path: Path) -> int:
    """Holds a folder against others that would fill it; gives the descriptor to close. ConfigError if one does."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(fd)
        raise ConfigError(f"{path} is being set up by another raftmft process; give another directory") from None
    return fd


def _remove_empty_folders(path: Path, top: Path) -> None:
    """Removes `path` and its parents up to `top`, as far as they are empty."""
    for folder in (path, *path.parents):
        try:
            folder.rmdir()
        except OSError:
            return
        if folder == top:
            return
