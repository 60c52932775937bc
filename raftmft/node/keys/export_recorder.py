"""Records the key exports that were made from this node's data directory in the replicated state."""

from __future__ import annotations

import logging
import time
from functools import partial
from pathlib import Path

import trio

from raftmft.core.commands import KeyExported
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.errors import RaftmftError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.export_receipts import Receipt, list_receipts, read_receipt
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.tasks import idle_until, note_error, note_run

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0
RETRY_AFTER_S = 5.0
STAMP_RESOLUTION_NS = 2 * 10**9


async def record_key_exports(me: str, data_dir: DataDir, settings: ClusterSettings, epoch: Epoch) -> None:
    """Proposes a command for each receipt (node/host/export_receipts.py), and then deletes it. Runs until cancelled."""
    while True:
        stamp = _settled_stamp(data_dir)
        try:
            for path in await trio.to_thread.run_sync(list_receipts, data_dir, abandon_on_cancel=True):
                await _record(path, me, settings, epoch)
        except (RaftmftError, OSError) as error:
            note_error(error)
            log.info("a key export cannot be recorded yet: %s", error)
            stamp = None
            await trio.sleep(RETRY_AFTER_S)
        note_run()
        await idle_until(partial(_may_have_changed, data_dir, stamp), LOOK_EVERY_S)


def _settled_stamp(data_dir: DataDir) -> int | None:
    """Returns when the directory last changed, or None if that is unknown or a further change might keep that time."""
    try:
        changed_ns = data_dir.path.stat().st_ctime_ns
    except OSError:
        return None
    return changed_ns if abs(time.time_ns() - changed_ns) > STAMP_RESOLUTION_NS else None


def _may_have_changed(data_dir: DataDir, stamp: int | None) -> bool:
    return stamp is None or stamp != _settled_stamp(data_dir)


async def _record(path: Path, me: str, settings: ClusterSettings, epoch: Epoch) -> None:
    receipt = await trio.to_thread.run_sync(read_receipt, path)
    is_valid = False
    if receipt is not None and _is_ours(receipt, settings):
        rejection = (await epoch.execute(KeyExported(me, tuple(receipt.keys), receipt.made_ms))).rejection
        if rejection is not None and rejection.code != Code.INVALID:
            raise RaftmftError(rejection.text)
        is_valid = rejection is None
    if not is_valid:
        log.warning(
            "%s does not describe a key export of this cluster, and is deleted; run raftmft key export again", path
        )
    await trio.to_thread.run_sync(path.unlink)


def _is_ours(receipt: Receipt, settings: ClusterSettings) -> bool:
    """`recover` changes the cluster's id together with its key, so a cluster with its first key has had only one id."""
    return receipt.cluster == settings.cluster and (receipt.cluster_id == settings.cluster_id or bool(settings.key))
