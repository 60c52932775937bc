"""After success, exactly one identical file was delivered. After failure, nothing was damaged.

RAFTMFT_SENDER_SEEDS=FIRST:END replays a seed, or runs more of them.
"""

import asyncio
import os
import random
from contextlib import suppress

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.partials import EXPIRE_AFTER_MS
from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import FILE_ERRORS, CannotResume
from raftmft.files.stream_upload import APPEND
from raftmft.protocols.ssh.sftp.packets import FXF_READ, FXF_WRITE
from tests.support.files import sender_world as s
from tests.support.worker.raw_client import Status

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]

SEEDS = range(*map(int, os.environ.get("RAFTMFT_SENDER_SEEDS", "0:50").split(":")))
STARTERS = [(s.put, "sftp", ""), (s.ftp_store, "ftps", ""), (s.https_put, "https", ""), (s.put, "sftp", "OpenSSH")]
ALWAYS_SUCCEED = [
    (s.lftp, "sftp", "OpenSSH"),
    (s.curl, "sftp", "libssh2"),
    (s.ftp_append, "ftps", ""),
    (s.filezilla, "ftps", "FileZilla"),
]
RESUMERS = (
    ALWAYS_SUCCEED
    + [(send, "sftp", "") for send in (s.reput, s.append_without_offset, s.psftp, s.resume_by_lstat)]
    + [(s.reput, "sftp", "OpenSSH")]
)
OLD = b"o" * 2000
NEW = b"n" * 3000
PATH = b"in/a"
SHARED = b"f/a"
SENDER = {"software": "OpenSSH"}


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


async def attempt(world, rng, sender, path, data, *, is_cut, can_resume):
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
        assert sender not in STARTERS and not (can_resume and sender in ALWAYS_SUCCEED)
        await world.leave(files)
        return False
    await world.leave(files)
    return True


async def deliver(world, seed, has_rule):
    rng = random.Random(seed)
    path = b"in/%d" % seed
    new = rng.randbytes(rng.choice([1, 300, 5000, 70_000]))
    old = rng.choice([None, *(rng.randbytes(size) for size in (len(new) // 2, len(new), len(new) + 7))])
    if old is not None:
        await world.store(path, old)
        if has_rule:
            assert await world.take() == [old]
            old = None
    senders = [rng.choice(STARTERS if old else STARTERS + RESUMERS), *rng.choices(RESUMERS, k=3), STARTERS[0]]
    if rng.random() < 0.5 or (old and len(old) >= len(new)):  # another client could take the true size for its own
        resumer = rng.choice(RESUMERS)
        senders[:4] = [(s.put if resumer[1] == "sftp" else s.ftp_store, *resumer[1:]), *[resumer] * 3]
    cuts = rng.randint(0, 3)
    for number, sender in enumerate(senders):
        clients = {earlier[1:] for earlier in senders[:number]}
        # Any client resumes a new name, unless another one may have replaced its own partial upload.
        can_resume = clients <= {sender[1:]} or not (old or sender[1:] in clients)
        if await attempt(world, rng, sender, path, new, is_cut=number < cuts, can_resume=can_resume):
            break
        assert (await world.content(path), await world.take()) == (old, []), sender
    await world.notice()
    assert await world.content(path) == new, sender
    async with world.session() as files:
        assert await s.stat_size(files, path) == len(new)
    assert await world.take() == [new] * has_rule
    assert world.world.machine._db.execute("SELECT sum(partial_bytes) FROM users").fetchone() == (0,)


@pytest.mark.parametrize("has_rule", [False, True])
def test_a_successful_overwrite_leaves_the_new_content_and_a_failed_one_the_old(run, has_rule):
    async def test(world):
        for seed in SEEDS:
            try:
                await deliver(world, seed, has_rule)
            except Exception as error:
                error.add_note(f"replay with RAFTMFT_SENDER_SEEDS={seed}:{seed + 1}")
                raise

    run(test, has_rule=has_rule)


async def interrupt(world, path=PATH, old=OLD, how=s.REPLACE, **client):
    if old:
        await world.store(path, old)
    with suppress(s.Cut):
        await s.put(files := await world.connect(**client), path, NEW, 1500, how)
    await world.cut(files)


def test_after_an_interrupted_overwrite_resumes_start_over_and_appends_append(run):
    async def test(world):
        for send in s.reput, s.paramiko_append, s.append_without_offset:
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
        filezilla = await world.connect("ftps", "FileZilla")
        assert await s.listing(filezilla) == {b"a": len(OLD), b"partial": 1499}
        await interrupt(world, protocol="ftps", software="FileZilla")
        assert await s.listing(filezilla) == {b"a": None, b"partial": 1499}

    run(test)


def test_a_login_sees_either_the_resume_offset_or_the_old_content_but_never_both(run):
    async def test(world):
        await interrupt(world, **SENDER)
        mount, download = [world.sftp_of(await world.connect(**SENDER)) for _ in range(2)]
        await mount.lstat(".")
        await download.realpath(".")
        await download.lstat("in/a")
        for reader in mount, download:
            assert (await reader.stat("in/a")).size == len(OLD) and await reader.read_all("in/a") == OLD

        one = await world.connect(**SENDER)
        other = world.sftp_of(one)  # a second channel
        await other.realpath(".")
        handle = await other.open_file("in/a", FXF_READ)
        assert await stated(one) is None
        await other.close_handle(handle)
        assert await stated(one) == 1499
        await one.symlink(b"link", PATH)
        with pytest.raises(Status, match="was told the progress"):
            await other.read_all("link")
        await discard(world)
        assert (await other.stat("in/a")).size == len(OLD) and await other.read_all("in/a") == OLD
        with pytest.raises(FILE_ERRORS, match="was told the progress"):
            await one.open_read(PATH)

    run(test)


@pytest.mark.parametrize("quota_bytes, progress", [(3400, 0), (3500, 1499)])
def test_openssh_resumes_from_any_offset_without_truncating_a_read_or_the_old_file(run, quota_bytes, progress):
    async def test(world):
        world.arrange("set user ann", quota_bytes=quota_bytes)
        await interrupt(world, **SENDER)
        async with world.session(**SENDER) as files:
            assert await stated(files) == progress
            with pytest.raises(FILE_ERRORS, match="was told the progress"):
                await files.open_read(PATH)
            await world.sftp_of(files).setstat("in/a", await files.stat(PATH, query=s.Query.SIZE))
            assert await world.content(PATH) == OLD
            await s.reput(files, PATH, NEW)
            assert await world.sftp_of(files).read_all("in/a") == NEW

    run(test)


@pytest.mark.parametrize("quota_bytes", [3400, 9000], ids=["nothing saved", "saved"])
def test_scp_can_replace_a_file_after_seeing_a_resume_offset_but_an_in_place_edit_cannot(run, quota_bytes):
    async def write(world, data):
        await stated(files := await world.connect(**SENDER))
        sftp = world.sftp_of(files)
        await sftp.write(handle := await sftp.open_file("in/a", FXF_WRITE), 0, data)
        return files, sftp, handle

    async def test(world):
        world.arrange("set user ann", quota_bytes=quota_bytes)
        await interrupt(world, **SENDER)
        await world.cut((await write(world, b"x" * 500))[0])
        assert await stated(await world.connect(**SENDER)) in (0, 1499)
        files, sftp, handle = await write(world, b"x" * 500)
        with pytest.raises(Status, match="upload the whole file again"):
            await sftp.close_handle(handle)
        await world.leave(files)
        assert await world.content(PATH) == OLD
        await interrupt(world, **SENDER)
        files, sftp, handle = await write(world, b"y" * 500)
        await sftp.fsetstat(handle, FileAttrs(size=500))
        await sftp.close_handle(handle)
        assert (await world.content(PATH), await stated(files), unfinished(world)) == (b"y" * 500, 500, [])

    run(test)


def test_other_users_can_append_after_an_unfinished_overwrite_is_discarded(run):
    async def test(world):
        share(world)
        await interrupt(world, SHARED, **SENDER)
        await discard(world)
        await s.reput(await world.connect(user="bob"), SHARED, OLD + b"line")
        assert await world.content(SHARED) == OLD + b"line"

    run(test)


async def stated(files, path=PATH):
    with suppress(CannotResume):
        return (await files.stat(path, query=s.Query.SIZE)).size


def unfinished(world):
    return world.world.machine.unfinished.of_session(world.world.login(), 0, 10)


async def discard(world):
    (item,) = unfinished(world)
    world.world.ok(c.DiscardUpload(world.world.login(), item.id))


async def expire(world):
    world.world.now_ms += 30 * EXPIRE_AFTER_MS


async def upload_by_another_user(world):
    await s.put(await world.connect(user="bob"), SHARED, OLD)


async def upload_by_another_client(world):
    await s.https_put(await world.connect("https"), SHARED, OLD)


async def rename_over(world):
    """Rules and restores also give the name to another file."""
    await world.store(b"f/other", OLD)
    await (await world.connect(**SENDER)).rename(b"f/other", SHARED, replace=True)


def share(world):
    world.arrange("add folder f")
    for user in "ann", "bob":
        world.arrange(f"grant user {user}", folder="f", at="/f", path="/", rights="all")


async def assert_true_size_and_no_resume(world, client):
    is_ftp = client.get("protocol") == "ftps"
    for send in (s.ftp_append,) if is_ftp else (s.reput, s.lftp, s.append_without_offset, s.psftp):
        async with world.session(**client) as files:
            assert await stated(files, SHARED) == len(OLD)
            with pytest.raises(CannotResume):
                await send(files, SHARED, NEW)
    assert await world.content(SHARED) == OLD


@pytest.mark.parametrize(
    "other",
    [
        {"host": "192.0.2.11"},
        {"software": "SSH-2.0-OpenSSH_9.3"},
        {"user": "bob"},
        {"software": "paramiko"},
        {"protocol": "ftps"},
    ],
    ids=str,
)
def test_anyone_but_the_sender_gets_the_true_size_and_can_append_but_not_resume(run, other):
    async def test(world):
        share(world)
        await interrupt(world, SHARED, **SENDER)
        await assert_true_size_and_no_resume(world, SENDER | other)
        assert await stated(await world.connect(**SENDER), SHARED) == 1499
        await s.paramiko_append(await world.connect(**SENDER | other), SHARED, b"line")
        assert await world.content(SHARED) == OLD + b"line"
        async with world.session(**SENDER | other) as files:
            await s.put(files, SHARED, NEW)
            await s.reput(files, SHARED, NEW + b"grown")

    run(test)


@pytest.mark.parametrize("software, answer", [("OpenSSH", 1499), ("paramiko", None)])
@pytest.mark.parametrize("end", [discard, expire, upload_by_another_user, upload_by_another_client, rename_over])
def test_resumes_stay_refused_after_the_sender_view_ends(run, end, software, answer):
    async def test(world):
        share(world)
        await interrupt(world, SHARED, software=software)
        assert await stated(late := await world.connect(software=software), SHARED) == answer
        await end(world)
        for host in "192.0.2.1", "192.0.2.2":
            await assert_true_size_and_no_resume(world, {"software": software, "host": host})
        assert not [item for item in unfinished(world) if not item.size]
        if answer:
            with pytest.raises(FILE_ERRORS, match="upload the whole file again"):
                await late.open_write(SHARED, APPEND)

    run(test)


@pytest.mark.parametrize("how", ["reset", "silent", "dead node"])
@pytest.mark.parametrize("take_name", [upload_by_another_user, rename_over])
def test_a_file_that_takes_the_name_of_a_partial_upload_is_not_continued(run, take_name, how):
    async def test(world):
        share(world)
        with suppress(s.Cut):
            await s.put(files := await world.connect(**SENDER), SHARED, NEW, 1500)
        await world.register_inline_uploads()
        await files.user.uploads()[0].checkpoints.now()
        await world.cut(files, how)
        await take_name(world)
        await assert_true_size_and_no_resume(world, SENDER)

    run(test)


@pytest.mark.parametrize("old", [OLD, None], ids=["overwrite", "new name"])
def test_a_sender_does_not_continue_the_bytes_of_a_later_sender(run, old):
    async def test(world):
        await interrupt(world, old=old, **SENDER)
        await interrupt(world, old=None, host="192.0.2.2", **SENDER)
        with pytest.raises(FILE_ERRORS, match="upload the whole file again"):
            await s.reput(await world.connect(**SENDER), PATH, b"x" * 3000)
        await s.reput(await world.connect(host="192.0.2.2", **SENDER), PATH, NEW)
        assert await world.content(PATH) == NEW

    run(test)


@pytest.mark.parametrize("rights", ["all", "drop-box"])
def test_only_the_current_sessions_of_the_sender_see_a_file_that_a_rule_has_taken(run, rights):
    async def test(world):
        world.arrange("add folder f")
        world.arrange("grant user ann", folder="f", at="/f", path="/", rights=rights)
        sender = await world.connect()
        pooled = await world.connect()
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
        new = random.Random(1).randbytes(240_000)
        buffer_end = 1499 + (224 << 10)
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
