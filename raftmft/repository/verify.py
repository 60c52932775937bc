"""Checks that the snapshots in a repository can be restored, and limits the consequences of damage.

Verification uses an empty cache, so it sees what a restore on a new host would see. A damaged pack is *retired*: the
next run sends the chunks that the cluster still has again, which also repairs the older snapshots that need them. A
retired pack is reported only for as long as a snapshot needs something from it that cannot be read.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Collection, Iterator
from contextlib import closing
from dataclasses import dataclass, field

from raftmft.repository import THIS_AFFECTS, damage, keys, packs
from raftmft.repository.cache import Cache, number_of
from raftmft.repository.configs import REPEAT, is_config_of, write_config
from raftmft.repository.errors import ObjectDamaged
from raftmft.repository.idlists import IdList
from raftmft.repository.indexes import Indexes
from raftmft.repository.parallel import in_parallel
from raftmft.repository.records import RETIRED
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import Snapshot, read_snapshots, snapshot_ids
from raftmft.repository.storage.base import ObjectMissing
from raftmft.repository.usage import (
    MAX_TRACED_PACKS,
    OTHER_PACKS,
    BlobUsage,
    Progress,
    no_progress,
    raise_if_request_failed,
)
from raftmft.text.display import counted

MAX_PROBLEMS = 100
MAX_NAMED_SNAPSHOTS = 3
_FORGET = "remove it with raftmft backup prune --forget"

OnDamage = Callable[[str, list[str]], None]
"""Is called with the first damage that was found, and the sorted ids of the snapshots that may be affected."""


@dataclass(slots=True)
class VerifyReport:
    """The result of a verification, which succeeded if there are no `problems`.

    `affected` lists the snapshots that cannot be restored completely because of these problems. `incomplete` lists
    those that lacked chunks when they were made. `retired` is the number of packs that this verification retired.
    `read_bytes` counts whole packs, and `state_bytes` the states and audit packs that were read from other packs.
    """

    snapshots: int = 0
    packs: int = 0
    stored_bytes: int = 0
    blobs: int = 0
    packs_read: int = 0
    read_bytes: int = 0
    state_bytes: int = 0
    retired: int = 0
    affected: list[str] = field(default_factory=list)
    incomplete: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)


def verify(
    repository: Repository,
    *,
    read_share: float = 0.0,
    may_retire: bool = False,
    progress: Progress = no_progress,
    expected: Collection[str] = (),
    on_damage: OnDamage = lambda problem, snapshots: None,
) -> VerifyReport:
    """Reads each snapshot's lists, state and audit packs, and a random share (0 to 1) of all packs completely.

    `expected` are ids of snapshots that should exist, since nothing in the repository shows that one was deleted. With
    `may_retire`, damaged packs are retired, and indexes and the config's second copy are written again if necessary.
    Otherwise nothing is written. Raises StorageError or NoRepository if the location itself is not available.

    `on_damage` lets the findings survive a later failure. It gets all snapshots as soon as any damage is found, and
    only the affected ones once these are known.
    """
    assert 0 <= read_share <= 1
    repository.check_identity()
    with closing(repository.uncached()) as uncached:
        report = _Verification(uncached, may_retire, progress, expected, on_damage).run(read_share)
    # An unmounted directory must not be reported as lost data.
    repository.check_identity()
    if report.retired:
        repository.refresh()
    return report


class _Verification:
    """The steps of one verification."""

    def __init__(
        self,
        repository: Repository,
        may_write: bool,
        progress: Progress,
        expected: Collection[str],
        on_damage: OnDamage,
    ) -> None:
        self._repository = repository
        self._may_write = may_write
        self._progress = progress
        self._expected = expected
        self._on_damage = on_damage
        self._first_damage = ""
        self._report = VerifyReport()
        self._problems: list[str] = []
        self._damaged_packs: dict[str, str] = {}
        self._essential: list[IdList] = []
        # Snapshots and indexes are listed before packs, so that a concurrent run does not appear to lack packs.
        self._ids = snapshot_ids(repository)
        self._usage = BlobUsage(repository)
        self._indexes = repository.catalog.use(self._load_indexes)
        repository.refresh()

    def run(self, read_share: float) -> VerifyReport:
        report = self._report
        self._check_configs()
        self._check_owner()
        self._check_retired()
        self._usage.add(self._snapshots(), self._suspect_all)
        self._check_listing()
        self._read_essential(self._read_packs(read_share))
        self._usage.find_lost(self._damaged_packs)
        if self._usage.rows("SELECT 1 FROM lost LIMIT 1"):
            self._suspect_all(f"data is missing from {self._repository}")
        self._report_packs()
        if self._first_damage:
            self._repository.check_identity()
            self._on_damage(self._first_damage, sorted(report.affected))
        needs_index = self._check_indexes()
        if self._may_write and (self._damaged_packs or needs_index):
            self._repository.check_identity()
            damage.retire_damaged(self._repository, self._damaged_packs)
            self._repository.retire(self._indexes.damaged, "damaged")
            report.retired = len(self._damaged_packs)
            self._repository.refresh()
            self._repository.write_index()
        ((report.packs, stored_bytes),) = self._usage.rows("SELECT count(*), total(size) FROM listed")
        ((report.blobs,),) = self._usage.rows("SELECT count(*) FROM needed")
        report.stored_bytes = int(stored_bytes)
        report.affected.sort()
        report.problems = self._problems[:MAX_PROBLEMS]
        if len(self._problems) > MAX_PROBLEMS:
            report.problems.append(f"there are {counted(len(self._problems) - MAX_PROBLEMS, 'more problem')}")
        return report

    def _load_indexes(self, cache: Cache) -> Indexes:
        indexes = Indexes(self._repository.records, cache)
        indexes.load()
        return indexes

    def _suspect_all(self, problem: str, *, may_be_unmounted: bool = True) -> None:
        if not self._first_damage:
            if may_be_unmounted:
                self._repository.check_identity()
            self._first_damage = problem.partition(";")[0]
            self._on_damage(self._first_damage, sorted({*self._ids, *self._expected}))

    def _add_damaged_pack(self, name: str, found: str) -> None:
        self._damaged_packs.setdefault(name, found)
        self._suspect_all(
            f"{packs.path_of(name)} in {self._repository} {found}", may_be_unmounted=found == damage.MISSING
        )

    def _harmless(self, problem: str, is_repaired: bool) -> None:
        self._problems.append(f"{problem}; no snapshot is affected" + ", and it has been written again" * is_repaired)

    def _check_configs(self) -> None:
        storage = self._repository.storage
        own_keys = self._repository.keys
        configs = {name: keys.read_config(storage, name) for name in keys.CONFIGS}
        intact = [config for config in set(configs.values()) if config and is_config_of(storage, own_keys, config)]
        if len(intact) > 1:  # Only the administrator knows which of the passphrases has been kept.
            self._problems.append(
                f"a change of the passphrase of {storage} is unfinished, so both passphrases open it; {REPEAT}"
            )
            return
        for name, config in configs.items():
            if intact and config != intact[0]:
                may_repair = self._may_write and (config is None or not self._repository.append_only)
                if may_repair:
                    write_config(storage, name, intact[0])
                state = (
                    "is missing"
                    if config is None
                    else "has another passphrase"
                    if keys.id_in(config) == own_keys.id
                    else "is damaged"
                )
                self._harmless(f"{name} in {storage} {state}", may_repair)

    def _check_owner(self) -> None:
        try:
            if self._repository.owner() is None and self._ids:
                self._harmless(f"owners/ in {self._repository} is missing, so another cluster could write there", False)
        except ObjectDamaged as error:
            self._problems.append(str(error))

    def _check_retired(self) -> None:
        def problem_of(name: str) -> tuple[str, str]:
            try:
                self._repository.records.read(RETIRED, name, dict)
            except ObjectDamaged as error:
                return name, str(error)
            except ObjectMissing:
                pass
            return name, ""

        may_repair = self._may_write and not self._repository.append_only
        retired = [name for (name,) in self._usage.rows("SELECT name FROM retired")]
        for name, problem in in_parallel(problem_of, retired):
            if problem:
                if may_repair:
                    self._repository.retire([name], "unknown")
                self._harmless(problem, may_repair)

    def _snapshots(self) -> Iterator[Snapshot]:
        report = self._report
        for name in sorted(set(self._expected).difference(self._ids)):
            report.affected.append(name)
            self._problems.append(
                f"snapshots/{name} in {self._repository} is missing; run a backup, and find out what deleted it"
            )
            self._suspect_all(self._problems[-1])
        for name, found in read_snapshots(self._repository, self._ids):
            report.snapshots += 1
            self._progress("reading snapshots", report.snapshots, len(self._ids))
            if isinstance(found, Snapshot):
                if found.missing:
                    report.incomplete.append(name)
                self._essential += [found.state_list, found.audit_list]
                yield found
            else:
                report.affected.append(name)
                self._problems.append(f"{found}; this snapshot cannot be restored, so {_FORGET}")
                self._suspect_all(str(found))

    def _check_listing(self) -> None:
        """Compares the listing with the trailers, which reveals missing and truncated packs without reading them."""
        for name, size, expected in self._usage.rows(
            """SELECT p.name, l.size, p.size FROM packs p LEFT JOIN listed l USING (number)
                   WHERE l.size IS NOT p.size AND p.name NOT IN retired"""
        ):
            self._add_damaged_pack(name, damage.MISSING if size is None else f"has {size} bytes instead of {expected}")
        for (name,) in self._usage.rows(
            "SELECT name FROM listed WHERE number NOT IN (SELECT number FROM packs) AND name NOT IN retired"
        ):
            self._add_damaged_pack(
                name, damage.refusal_of(self._repository, name) or "is truncated or damaged at its end"
            )
        for name, found in damage.refused_packs(self._repository).items():
            self._add_damaged_pack(name, found)

    def _read_packs(self, share: float) -> list[str]:
        """Reads a share of the usable packs, and returns their names."""
        names = [name for (name,) in self._usage.rows("SELECT name FROM listed WHERE number IN usable")]
        sample = random.sample(names, math.ceil(share * len(names)))
        for pack, found in damage.examine(self._repository, sample):
            self._report.packs_read += 1
            self._report.read_bytes += pack.size
            if found:
                self._add_damaged_pack(pack.name, found)
            self._progress("reading packs", self._report.packs_read, len(sample))
        return sample

    def _read_essential(self, read_packs: list[str]) -> None:
        """Reads every usable copy of what a restore needs before it can start a cluster, except in `read_packs`."""
        total = self._usage.find_essential(self._essential)
        skipped = {*read_packs, *self._damaged_packs}
        places = (
            place for place in self._usage.places_of("essential", "+l.number IN usable") if place.pack not in skipped
        )
        for done, (place, content) in enumerate(self._repository.reader.read_places(places), 1):
            self._report.state_bytes += place.length
            if not isinstance(content, bytes):
                raise_if_request_failed(content)
                self._suspect_all(str(content))
            self._progress("reading the state", min(done, total), total)
        for name, found in damage.suspected_packs(self._repository).items():  # also those of the lists
            self._add_damaged_pack(name, found)

    def _report_packs(self) -> None:
        traced = list(dict.fromkeys([*self._usage.packs_of_lost_blobs(), *self._damaged_packs]))
        masks = self._usage.affected(traced)
        self._report.affected += masks

        def needing(bit: int) -> list[str]:
            return sorted(name for name, mask in masks.items() if mask & bit)

        for position, name in enumerate(traced[:MAX_TRACED_PACKS]):
            affected = needing(1 << position)
            if affected or name in self._damaged_packs:
                is_listed = self._usage.rows("SELECT 1 FROM listed WHERE number = ?", number_of(name))
                found = self._damaged_packs.get(name) or (
                    damage.refusal_of(self._repository, name) or damage.DAMAGED if is_listed else damage.MISSING
                )
                self._problems.append(
                    f"{packs.path_of(name)} in {self._repository} {found}; "
                    + self._consequence(affected, is_new=name in self._damaged_packs)
                )
        others = len(traced[MAX_TRACED_PACKS:])
        affected = needing(OTHER_PACKS)
        if others or affected:
            what = (
                f"{counted(others, 'more pack')} in {self._repository} cannot be read"
                if others
                else f"packs are missing from {self._repository}"
            )
            self._problems.append(f"{what}; {self._consequence(affected, is_new=True)}")

    def _consequence(self, affected: list[str], *, is_new: bool) -> str:
        if not affected:
            return "no snapshot is affected"
        named = ", ".join(affected[-MAX_NAMED_SNAPSHOTS:])
        older = f" and {len(affected) - MAX_NAMED_SNAPSHOTS} older" if len(affected) > MAX_NAMED_SNAPSHOTS else ""
        if not is_new:
            advice = "if another backup does not repair them, remove them with raftmft backup prune --forget"
        elif self._may_write:
            advice = "run a backup, which sends again what the cluster still has"
        else:
            advice = "run raftmft backup verify on the cluster that owns it, and then a backup"
        return f"{THIS_AFFECTS} {counted(len(affected), 'snapshot')} ({named}{older}); {advice}"

    def _check_indexes(self) -> bool:
        """Reports damaged and missing indexes. Returns whether there are any."""
        for problem in self._indexes.damaged.values():
            self._harmless(problem, self._may_write)
        if self._indexes.damaged:
            return True
        # The packs of an interrupted run or prune have no index either, but no snapshot depends on them.
        # The plus sign keeps SQLite from looking up every needed blob in every usable pack.
        ((unindexed,),) = self._usage.rows(
            """SELECT count(DISTINCT b.pack) FROM blobs b CROSS JOIN packs p ON b.pack = p.number
               WHERE NOT p.is_indexed AND +p.number IN usable AND b.id IN needed AND NOT EXISTS (
                   SELECT 1 FROM blobs o JOIN packs q ON q.number = o.pack WHERE o.id = b.id AND q.is_indexed)"""
        )
        if unindexed:
            self._harmless(
                f"the index of {counted(unindexed, 'pack')} in {self._repository} is missing", self._may_write
            )
        return bool(unindexed)
