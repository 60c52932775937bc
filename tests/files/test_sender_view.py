"""After success, exactly one identical file was delivered. After failure, nothing was damaged.

RAFTMFT_SENDER_SEEDS=FIRST:END replays a seed, or runs more of them.
"""

import asyncio
import os
import random
from contextlib import suppress

import pytest

from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import FILE_ERRORS, CannotResume
from raftmft.files.stream_upload import APPEND
from raftmft.protocols.ssh.sftp.packets import FXF_READ, FXF_WRITE
from tests.support.files import sender_world as s
from tests.support.worker.raw_client import Status

pytestmark = pytest.mark.slow

SEEDS = range(*map(int, os.environ.get("RAFTMFT_SENDER_SEEDS", "0:50").split(":")))
STARTERS = [(s.put, "sftp", ""), (s.ftp_store, "ftps", ""), (s.https_put, "https", ""), (s.put, "sftp", "OpenSSH")]
ALWAYS_SUCCEED = [(s.lftp, "sftp", "OpenSSH"), (s.curl, "sftp", "libssh2"), (s.ftp_append, "ftps", ""),
                  (s.filezilla, "ftps", "FileZilla")]
RESUMERS = ALWAYS_SUCCEED + [(send, "sftp", "") for send in (
    s.reput, s.append_without_offset, s.psftp, s.resume_by_lstat)] + [(s.reput, "sftp", "OpenSSH")]
OLD, NEW, PATH = b"o" * 2000, b"n" * 3000, b"in/a"


@pytest.fixture
def run(tmp_path, monkeypatch):
    def running(test, **options):
        async def main():
            world = s.Senders(tmp_path, **options)
            monkeypatch.setattr("raftmft.node.services.files.now_ms", lambda: world.world.now_ms)
            try:
                await test(world)
            finally:
                await world.close()
        asyncio.run(main())
    return running


async def attempt(world, rng, sender, path, data, *, is_cut):
    """Returns whether the client reports success."""
    send, protocol, software = sender
    files = await world.connect(protocol, software, node=rng.randrange(2))
    try:
        await send(files, path, data, rng.choice([0, rng.randint(0, len(data)), len(data)]) if is_cut else None)
    except s.Cut:
        how = rng.choice(["reset", "reset", "silent", "dead node"])
        if how == "silent" or (how == "dead node" and rng.random() < 0.5):
            await world.register_inline_uploads()
            for upload in files.user.uploads():
                await upload.checkpoints.now()
        await world.cut(files, how)
        return False
    except FILE_ERRORS:
        assert sender not in ALWAYS_SUCCEED + STARTERS
        await world.leave(files)
        return False
    await world.leave(files)
    return True


async def deliver(world, seed, has_rule):
    rng, path = random.Random(seed), b"in/%d" % seed
    new = rng.randbytes(rng.choice([1, 300, 5000, 70_000]))
    old = rng.choice([None, *(rng.randbytes(size) for size in (len(new) // 2, len(new), len(new) + 7))])
    if old is not None:
        await world.store(path, old)
        if has_rule:
            assert await world.take() == [old]
            old = None
    senders = [rng.choice(STARTERS if old else STARTERS + RESUMERS), *rng.choices(RESUMERS, k=3), STARTERS[0]]
    cuts = rng.randint(0, 3)
    for number, sender in enumerate(senders):
        if await attempt(world, rng, sender, path, new, is_cut=number < cuts):
            break
        assert (await world.content(path), await world.take()) == (old, []), sender
    await world.notice()
    assert await world.content(path) == new, sender
    async with world.session() as files:
        assert await s.stat_size(files, path) == len(new)
    assert await world.take() == [new] * has_rule
    assert world.world.machine._db.execute("SELECT sum(partial_bytes) FROM users").fetchone() == (0,)


@pytest.mark.parametrize("has_rule", [False, True])
def test_success_means_the_new_content_and_failure_the_old(run, has_rule):
    async def test(world):
        for seed in SEEDS:
            try:
                await deliver(world, seed, has_rule)
            except Exception as error:
                error.add_note(f"replay with RAFTMFT_SENDER_SEEDS={seed}:{seed + 1}")
                raise
    run(test, has_rule=has_rule)


async def interrupt(world, path=PATH, old=OLD, how=s.REPLACE):
    if old:
        await world.store(path, old)
    with suppress(s.Cut):
        await s.put(files := await world.connect(), path, NEW, 1500, how)
    await world.cut(files)


def test_after_an_interrupted_overwrite_resumes_start_over_and_appends_append(run):
    async def test(world):
        for send in s.reput, s.psftp, s.append_without_offset:
            await interrupt(world)
            async with world.session() as files:
                await send(files, PATH, NEW)
                await s.reput(files, PATH, NEW + b"grown")
            assert await world.content(PATH) == NEW + b"grown"
        await interrupt(world)
        async with world.session() as files:
            with pytest.raises(CannotResume):  # it could be an append, or the resume of another file
                await s.reput(files, PATH, b"x" * 3000)
        async with world.session() as files:
            await s.put(files, PATH, b"line", how=APPEND)
            with pytest.raises(CannotResume):
                await s.reput(files, PATH, NEW)
        assert await world.content(PATH) == OLD + b"line"
    run(test)


def test_an_overwrite_that_did_not_truncate_or_was_overtaken_cannot_be_resumed(run):
    async def test(world):
        await interrupt(world, how=s.IN_PLACE)
        with suppress(s.Cut):
            await s.put(slow := await world.connect(), b"in/b", NEW, 1500)
        await world.register_inline_uploads()
        await world.store(b"in/b", OLD)
        await world.cut(slow)
        for path in PATH, b"in/b":
            for send, protocol, _ in ALWAYS_SUCCEED:
                async with world.session(protocol) as files:
                    with pytest.raises(CannotResume):
                        await send(files, path, NEW)
            assert await world.content(path) == OLD
    run(test)


def test_the_size_is_hidden_only_once_the_writer_has_gone(run):
    async def test(world):
        await world.store(PATH, OLD)
        writer, reader, rclone = [await world.connect(software=name) for name in ("", "", "SSH-2.0-rclone/v1.60")]
        await writer.open_write(PATH)
        assert await s.stat_size(reader, PATH) == len(OLD)
        await world.cut(writer, "silent")
        assert (await s.stat_size(reader, PATH), await s.stat_size(rclone, PATH)) == (0, len(OLD))
        for name in "SSH-2.0-PuTTY_Release_0.78", "SSH-2.0-AsyncSSH_2.24":
            assert await s.stat_size(await world.connect(software=name), PATH) == len(OLD)
        await interrupt(world, b"in/partial", None)
        assert await s.listing(reader) == {b"a": len(OLD)}
        assert await s.listing(await world.connect("ftps", "FileZilla")) == {b"a": None, b"partial": 1499}
    run(test)


def test_a_mount_gets_the_published_size_and_cannot_read_a_file_for_which_it_has_cached_a_smaller_one(run):
    async def test(world):
        await interrupt(world)
        mounted, reconnected, sender = [world.sftp_of(await world.connect(software="OpenSSH")) for _ in range(3)]
        await mounted.lstat(".")
        assert (await mounted.stat("in/a")).size == len(OLD)

        await sender.realpath(".")
        await sender.lstat("in/a")
        assert await sender.read_all("in/a") == OLD and (await sender.stat("in/a")).size == 0

        assert (await reconnected.stat("in/a")).size == 0
        for _ in range(2):  # the kernel keeps the size for a second
            handle = await reconnected.open_file("in/a", FXF_READ)
            with pytest.raises(Status, match="open it again"):
                await reconnected.stat("in/a")
            await reconnected.close_handle(handle)
        assert (await reconnected.stat("in/a")).size == len(OLD)
        await reconnected.open_file("in/a", FXF_READ)
        assert (await reconnected.stat("in/a")).size == len(OLD)
    run(test)


@pytest.mark.parametrize("rights", ["all", "drop-box"])
def test_only_the_senders_run_sees_a_file_that_a_rule_has_taken(run, rights):
    async def test(world):
        world.arrange("add folder f")
        world.arrange("grant user ann", folder="f", at="/f", path="/", rights=rights)
        sender, pooled = await world.connect(), await world.connect()
        await s.put(sender, b"f/a", OLD)
        assert await s.listing(sender, b"f") == {b"a": len(OLD)}
        await world.take()
        assert (await s.listing(sender, b"f"), await s.listing(pooled, b"f")) == ({b"a": len(OLD)}, {})
        later = await world.connect("ftps")
        assert [await s.stat_size(files, b"f/a") for files in (sender, pooled, later)] == [len(OLD), len(OLD), 0]
        for send in s.lftp, s.reput, s.append_without_offset:
            for data in NEW, NEW[:2000], NEW[:9]:
                async with world.session() as files:
                    with pytest.raises(CannotResume):
                        await send(files, b"f/a", data)
        assert await world.take() == [] and (await later.stat(b"f/a")).size == len(OLD)
        await world.leave(sender)
        with pytest.raises(FILE_ERRORS):
            await later.stat(b"f/a")
    run(test, has_rule=True)


def test_lftp_resumes_an_overwrite_where_it_was_cut_although_it_closes_too_early(run):
    async def test(world):
        new, buffer_end = random.Random(1).randbytes(240_000), 1499 + (224 << 10)
        await world.store(PATH, OLD)
        with suppress(s.Cut):
            await s.put(files := await world.connect(software="OpenSSH"), PATH, new, 1500)
        await world.cut(files)
        sftp = world.sftp_of(files := await world.connect(software="OpenSSH"))
        assert (await sftp.stat("in/a")).size == 1499
        await sftp.write(handle := await sftp.open_file("in/a", FXF_WRITE), 1499, new[1499:buffer_end])
        await sftp.fsetstat(handle, FileAttrs(size=buffer_end))
        with pytest.raises(asyncio.IncompleteReadError):
            await sftp.close_handle(handle)
        await world.leave(files)
        assert await world.content(PATH) == OLD
        async with world.session(software="OpenSSH") as files:
            assert await s.stat_size(files, PATH) == buffer_end - 1
            await s.lftp(files, PATH, new)
        assert await world.content(PATH) == new
    run(test)


@pytest.mark.parametrize("quota_bytes, progress", [(3400, 0), (3500, 1499)])
def test_an_overwrite_keeps_its_progress_only_if_that_fits_beside_the_old_file(run, quota_bytes, progress):
    async def test(world):
        world.arrange("set user ann", quota_bytes=quota_bytes)
        await world.store(PATH, OLD)
        with suppress(s.Cut):
            await s.put(files := await world.connect(software="OpenSSH"), PATH, NEW, 1500)
        await world.cut(files)
        async with world.session(software="OpenSSH") as files:
            assert await s.stat_size(files, PATH) == progress
            await s.lftp(files, PATH, NEW)
        assert await world.content(PATH) == NEW
    run(test)
