"""The data directory of a node: its layout, ownership checks, and the lock that admits one process at a time.

raftmft.toml   the settings of this host
seed.json      the cluster id and the initial members; secrets in it are sealed
keys/          ca.crt, node.crt, node.key, cluster.key (directory 0700, keys 0600; see cluster/wrapping.py)
raft/          journal.* (the Raft log, term and vote), checkpoint/, snapshot.*, history
state/         the state machine's SQLite file, the transfer index, and the history of the used space
chunks/        segments, and a label that `disks` repeats (host/volumes.py)
damaged/       damaged files that were replaced (host/damaged_files.py)
diverged/      the last state that differed from the majority's (server/state_repair.py)
former-TIME/   the member that was here before a restore or recovery (host/former_member.py)
admin.sock, admin.token (0600), node.pid, lock
"""

from __future__ import annotations

import fcntl
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

from blake3 import blake3

from raftmft.cluster.certificates import CertificateFiles, write_file
from raftmft.core.commands import MemberSpec
from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.node.host import jsonfile
from raftmft.node.host.owner import as_owner, user_text
from raftmft.store.files import LABEL, fsync_directory

SEED = "seed"
SEED_FORMAT = 2
CLEAN_MAGIC = b"raftmft clean "
CLEAN_FORMAT = 1
CLEAN_DIGITS = 49
"""Pads the marker's first line to 64 bytes. The shorter marker of the first release has no second line."""
_CLEAN_LINE = b"%s%0*d\n" % (CLEAN_MAGIC, CLEAN_DIGITS, CLEAN_FORMAT)
LIKELY_FORMATS = range(1, 100)
"""A format number outside this range indicates damage rather than a later version."""
STARTED = b"raftmft started 1\n"
PROBE_BYTES = 1 << 20
"""A new data directory must have at least this much space, which is tested first by writing and syncing a file."""
MAX_MARK_BYTES = 256
DAMAGED = "damaged"
LOST_FOUND = "lost+found"  # every fresh ext file system has it


@immutable
class Seed:
    """What a node must know before it has any replicated state. Sealed keys are in hex.

    A *founder* is one of the initial members of a new cluster, and `members` lists all founders. On a host that joined
    later, `members` lists the members at the time of its admission, including itself, as addresses for the first
    contact. Such a host has no vote until the log gives it one.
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
        """Returns the member with this id."""
        return next(m for m in self.members if m.id == member_id)


class SeedDamaged(ConfigError):
    """seed.json cannot be read."""


class DataDir:
    """The paths in one data directory. Creating the object does not lock the directory; `lock()` does."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path).absolute()
        self._lock_fd = -1

    @property
    def seed(self) -> Path:
        """The file with this member's identity and the members that it initially knows."""
        return self.path / "seed.json"

    @property
    def keys(self) -> Path:
        """The directory of this member's keys and certificates."""
        return self.path / "keys"

    @property
    def certificates(self) -> CertificateFiles:
        """This member's TLS files."""
        return CertificateFiles(self.keys / "ca.crt", self.keys / "node.crt", self.keys / "node.key")

    @property
    def admin_certificate(self) -> Path:
        """The admin port's certificate, unless the settings name one. It is recreated if it is missing."""
        return self.keys / "admin.crt"

    @property
    def cluster_key(self) -> Path:
        """The key that seals the secrets in the replicated state and signs gossip and prefaces."""
        return self.keys / "cluster.key"

    @property
    def retired_key(self) -> Path:
        """The previous cluster key, from a rotation until the next checkpoint."""
        return self.keys / "retired.key"

    @property
    def chunks(self) -> Path:
        """The directory of chunk segments."""
        return self.path / "chunks"

    @property
    def content_label(self) -> Path:
        """Identifies the directory of chunk segments (host/volumes.py)."""
        return self.chunks / LABEL

    @property
    def disk_record(self) -> Path:
        """The label that the node expects there. It is kept when the member is replaced."""
        return self.path / "disks"

    @property
    def journal(self) -> Path:
        """The path prefix of the Raft journal's segments."""
        return self.path / "raft" / "journal"

    @property
    def history(self) -> Path:
        """This member's runs, and what it has seen of the other members (host/history_file.py)."""
        return self.path / "raft" / "history"

    @property
    def snapshots(self) -> Path:
        """The path prefix of the snapshots."""
        return self.path / "raft" / "snapshot"

    @property
    def checkpoint(self) -> Path:
        """The directory of the state's checkpoint (raft/checkpoint.py)."""
        return self.path / "raft" / "checkpoint"

    @property
    def state(self) -> Path:
        """The state machine's SQLite file."""
        return self.path / "state" / "state.db"

    @property
    def reference_counts(self) -> Path:
        """The reference counts and the deletion queue, which are derived from the state and can be deleted."""
        return self.path / "state" / "references.db"

    @property
    def recount(self) -> Path:
        """Exists during an audit of the reference counts."""
        return self.path / "state" / "recount.db"

    @property
    def gc_report(self) -> Path:
        """The result of the last audit of the reference counts."""
        return self.path / "state" / "gc.json"

    @property
    def transfer_index(self) -> Path:
        """The index of transfers, which is derived from the audit log and can be deleted (features/transfers)."""
        return self.path / "state" / "transfers.db"

    @property
    def space_history(self) -> Path:
        """The used space of the last days, from which the overview estimates its growth. It can be deleted."""
        return self.path / "state" / "space.json"

    @property
    def clean_mark(self) -> Path:
        """Exists only while the state file is complete on disk. A clean stop creates it, and a start removes it."""
        return self.path / "state" / "clean"

    @property
    def state_stamp(self) -> Path:
        """Describes the state file at the last clean stop (node/runtime/clean_stop.py)."""
        return self.path / "state" / "stamp"

    @property
    def started_mark(self) -> Path:
        """Exists once this member has had a journal, so that the loss of the journal can be detected."""
        return self.path / "started"

    @property
    def repair_mark(self) -> Path:
        """Records the Raft index up to which this member stores all chunks that it owns."""
        return self.path / "repair.mark"

    @property
    def repair_queue(self) -> Path:
        """The directory of the repair queue, which exists only during a long repair."""
        return self.path / "repair.queue"

    @property
    def surplus_mark(self) -> Path:
        """The progress of the search for surplus copies."""
        return self.path / "surplus.mark"

    @property
    def stand_in_mark(self) -> Path:
        """Like `repair_mark`, for the chunks that this member stores in place of dead members."""
        return self.path / "stand-in.mark"

    @property
    def stand_in_queue(self) -> Path:
        """Like `repair_queue`, for those chunks."""
        return self.path / "stand-in.queue"

    @property
    def scrub_mark(self) -> Path:
        """Records the progress of the scrub."""
        return self.path / "scrub.mark"

    @property
    def spare(self) -> Path:
        """A copy of this member's identity files (node/members/spare.py)."""
        return self.keys / "spare"

    @property
    def rejoin_record(self) -> Path:
        """Exists while this member is rejoining the cluster after damage (server/offline/rejoin.py)."""
        return self.keys / "return"

    @property
    def recoveries(self) -> Path:
        """Exists after `recover`, and on a member that it has given up (host/recovery_file.py)."""
        return self.keys / "recoveries.json"

    @property
    def open_journals(self) -> Path:
        """The directory of the open journals (store/open_journal.py). It is kept when the member is replaced."""
        return self.path / "opens"

    @property
    def damaged(self) -> Path:
        """The directory of damaged files (host/damaged_files.py)."""
        return self.path / DAMAGED

    @property
    def diverged(self) -> Path:
        """The directory of the last state that differed from the majority's (server/state_repair.py)."""
        return self.path / "diverged"

    @property
    def divergence_record(self) -> Path:
        """Lists the last times that the state differed. It is kept when the member is replaced."""
        return self.path / "diverged.json"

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

    @property
    def waiting_reason(self) -> Path:
        """Says why the node does not run yet (server/auto/waiting.py, node/keys/unlocking.py)."""
        return self.path / "waiting"

    @contextmanager
    def made(self) -> Iterator[None]:
        """Creates the directory and its subdirectories with mode 0700, for the block to fill.

        If the directory exists, the block runs as its owner. If the block raises, everything is removed again. Raises
        ConfigError if the directory is not empty, belongs to another user, or cannot be written.
        """
        with as_owner(self.path), self._made():
            yield

    @contextmanager
    def _made(self) -> Iterator[None]:
        top = next((path for path in reversed([self.path, *self.path.parents]) if not path.exists()), None)
        if top is None:
            self._check_empty()
        mode = 0o700
        locked = -1
        ours = False
        whole = False
        try:
            try:
                self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
                locked = _lock_folder(self.path)
                mode = self._check_empty()  # Again, now that the lock excludes other processes.
                ours = True
                os.chmod(self.path, 0o700)
                for folder in (self.keys, self.chunks, self.journal.parent, self.state.parent):
                    folder.mkdir(mode=0o700)
                write_file(self.path / ".probe", bytes(PROBE_BYTES))
                (self.path / ".probe").unlink()
            except OSError as error:
                raise ConfigError(
                    f"{self.path} cannot be created or written: {error.strerror}; fix this, or give another directory"
                ) from None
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
    def replacing_member(self) -> Iterator[Callable[[], None]]:
        """Locks a member's directory for a block that turns it into a new member's. The block runs as the owner.

        Yields a function that removes everything except chunks, settings and logs, and recreates the subdirectories.
        Nothing changes until it is called. After that, the directory belongs to no member until a seed is written.
        Raises ConfigError if this is not a member's directory, or if its node is running.
        """
        with as_owner(self.path), self._replacing_member() as clear:
            yield clear

    @contextmanager
    def _replacing_member(self) -> Iterator[Callable[[], None]]:
        self.check_owner()
        if not any((self.path / name).exists() for name in ("seed.json", "raftmft.toml")):
            raise ConfigError(
                f"{self.path} is neither empty nor a member's data directory; give a member's data "
                "directory, or an empty or new directory"
            )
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
            _remove_contents(self.keys)
        self.keys.mkdir(mode=0o700, exist_ok=True)

    def forget_member(self) -> None:
        """Removes the seed, the Raft log, the state and the markers. Keys, settings and chunks are kept."""
        self.seed.unlink(missing_ok=True)
        fsync_directory(self.path)  # The seed goes first, so that a partly removed member cannot start.
        for path in (self.repair_mark, self.stand_in_mark, self.surplus_mark, self.scrub_mark, self.started_mark):
            path.unlink(missing_ok=True)
        for folder in (self.journal.parent, self.state.parent):
            if folder.is_dir():
                _remove_contents(folder)
        for folder in (self.repair_queue, self.stand_in_queue):
            if folder.is_dir():
                shutil.rmtree(folder)
        for folder in (self.chunks, self.journal.parent, self.state.parent):
            folder.mkdir(mode=0o700, exist_ok=True)

    def _empty(self) -> None:
        for path in self.path.iterdir():
            if path.name != LOST_FOUND:
                shutil.rmtree(path, ignore_errors=True) if path.is_dir() else path.unlink(missing_ok=True)

    def _check_empty(self) -> int:
        """Returns the mode of the directory. Raises ConfigError unless it is empty and belongs to this user."""
        try:
            info = self.path.stat()
            if not stat.S_ISDIR(info.st_mode):
                raise NotADirectoryError
            self._check_user(info.st_uid)
            if (self.path / "seed.json").exists():
                raise ConfigError(
                    f"{self.path} is not empty: it already contains a member; start that with raftmft "
                    f"node --data-dir {self.path}, or give another directory"
                )
            if any(path.name != LOST_FOUND for path in self.path.iterdir()):
                raise ConfigError(f"{self.path} is not empty; give an empty or new directory")
            return stat.S_IMODE(info.st_mode)
        except NotADirectoryError:
            raise ConfigError(f"{self.path} is not a directory; give an empty or new directory") from None
        except OSError as error:
            raise ConfigError(f"{self.path} cannot be used: {error.strerror}") from None

    def check_owner(self) -> None:
        """Raises ConfigError if the directory belongs to another user, or if other users can access it."""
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
            raise ConfigError(
                f"{self.path} belongs to {user_text(owner)}, not to {user_text(os.geteuid())}; run this as its owner"
            )

    def lock(self) -> None:
        """Locks the directory until this process exits. Raises ConfigError if another node is using it."""
        fd = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(fd)
            if self.waiting_reason.exists() and not self.pid_file.exists():
                raise ConfigError(
                    f"{self.path} is in use by a waiting node or another command; stop it first; see "
                    "docs/recovery/containers.md"
                ) from None
            running = self.pid_file.read_text().strip() if self.pid_file.exists() else "unknown"
            raise ConfigError(f"{self.path} is in use by a running node (pid {running}); stop it first") from None
        self._lock_fd = fd

    def is_locked(self) -> bool:
        """Whether another process is using the directory."""
        with open(self.path / "lock", "rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False

    def write_seed(self, seed: Seed) -> None:
        """Writes seed.json, and removes the spare copy of the previous seed."""
        self.spare.unlink(missing_ok=True)
        write_file(self.seed, jsonfile.render(SEED, SEED_FORMAT, asdict(seed)))

    def read_seed(self) -> Seed:
        """Reads seed.json. Raises SeedDamaged if it is malformed, and ConfigError for other problems."""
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
            raise SeedDamaged(
                f"{path} is damaged ({type(error).__name__}); restore a copy, or join again with raftmft join --replace"
            ) from None

    def take_clean_mark(self) -> bool:
        """Returns whether the last stop was clean, and durably removes the marker so that a later crash is detected.

        A damaged marker counts as an unclean stop. If another version wrote the marker, this raises ConfigError and
        keeps it.
        """
        whole = self.was_clean()
        if self.clean_mark.exists():
            self.clean_mark.unlink()
            fsync_directory(self.clean_mark.parent)
        return whole

    def was_clean(self) -> bool:
        """Whether there is a valid clean-stop marker. Raises ConfigError if another version wrote it."""
        try:
            magic, _, number = self.clean_mark.read_bytes()[:64].rpartition(b" ")
        except FileNotFoundError:
            return False
        whole = magic + b" " == CLEAN_MAGIC and number.endswith(b"\n") and number[:-1].isdigit()
        if whole and int(number) != CLEAN_FORMAT and int(number) in LIKELY_FORMATS:
            raise ConfigError(
                f"{self.clean_mark} has format {int(number)}, this program reads format {CLEAN_FORMAT}: "
                "run the version that wrote it"
            )
        return whole and int(number) == CLEAN_FORMAT

    def is_stamped(self) -> bool:
        """Whether the clean-stop marker relies on the stamp. The first release's has no hash either, but is shorter."""
        return self.clean_mark.read_bytes() == _CLEAN_LINE

    def state_is_whole(self) -> bool:
        """Whether the state file matches the hash in the clean-stop marker. SQLite would not notice a flipped bit.

        A marker from the first release has no hash, and is trusted.
        """
        _, _, recorded = self.clean_mark.read_bytes()[:MAX_MARK_BYTES].partition(b"\n")
        return not recorded or recorded == _hash_line(self.state)

    def leave_clean_mark(self, *, is_stamped: bool = False) -> None:
        """Syncs the state file, which must be closed, and writes the clean-stop marker, by default with its hash."""
        fd = os.open(self.state, os.O_RDONLY)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)
        write_file(self.clean_mark, _CLEAN_LINE if is_stamped else _CLEAN_LINE + _hash_line(self.state))


def _hash_line(path: Path) -> bytes:
    """Returns the file's hash as a line. Mapping the file would count all of it as resident memory."""
    digest = blake3(max_threads=blake3.AUTO)
    with open(path, "rb", buffering=0) as file:
        while block := file.read(4 << 20):
            digest.update(block)
    return digest.hexdigest().encode() + b"\n"


def _remove_contents(folder: Path) -> None:
    """Durably empties a directory, which may be a mount point or a symbolic link."""
    for path in folder.iterdir():
        if path.name != LOST_FOUND:
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
    fsync_directory(folder)


def _lock_folder(path: Path) -> int:
    """Locks a directory during its setup, and returns the descriptor to close. Raises ConfigError if it is locked."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(fd)
        raise ConfigError(f"{path} is being set up by another raftmft process; give another directory") from None
    return fd


def _remove_empty_folders(path: Path, top: Path) -> None:
    """Removes `path` and its parents up to `top`, stopping at the first that is not empty."""
    for folder in (path, *path.parents):
        try:
            folder.rmdir()
        except OSError:
            return
        if folder == top:
            return
