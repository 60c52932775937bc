"""decrypt and encrypt, beside a partner's gpg."""

import shutil
import subprocess
from dataclasses import replace
from tempfile import TemporaryDirectory

import pytest
import trio

from raftmft.node.actions.base import Failed
from tests.actions.world import checked, do, job

pytestmark = [pytest.mark.slow, pytest.mark.skipif(shutil.which("gpg") is None, reason="gpg is missing")]
DATA = bytes(range(256)) * 2000


@pytest.fixture(scope="module")
def gpg():
    with TemporaryDirectory(ignore_cleanup_errors=True) as home:  # short, for the agent's socket
        def run(words, data=b""):
            return subprocess.run(["gpg", "--homedir", home, "--batch", "--pinentry-mode", "loopback", "--passphrase",
                                   "word", *words.split()], input=data, capture_output=True, check=True).stdout
        with open(f"{home}/gpg-agent.conf", "w") as conf:
            conf.write("s2k-count 65536\n")
        for name in ("ours", "partner"):
            run(f"--quick-generate-key {name} future-default")
        yield run


def convert(kind, data, written, **options):
    async def write(path, pieces):
        written[path] = b"".join([piece async for piece in pieces])
    trio.run(lambda: do(kind, replace(job(b"a.csv", data), write=write), **{"passphrase": "word", **options}))
    return written


def test_both_ways_with_and_without_signatures(gpg):
    ours, theirs = gpg("-a --export-secret-keys ours").decode(), gpg("-a --export partner").decode()
    for signs in (False, True):
        message = gpg("-r ours -u partner -se", DATA)
        assert convert("decrypt", message, {}, key=ours, signer=theirs * signs, to="a") == {"/acme/a": DATA}
        assert gpg("-d", convert("encrypt", DATA, {}, key=theirs, signer=ours * signs)["/acme/a.csv.pgp"]) == DATA
    with pytest.raises(ValueError, match="private key"):
        checked("decrypt", key=theirs)


def test_nothing_is_published_unless_gpg_ends_well(gpg):
    ours, message, written = gpg("-a --export-secret-keys ours").decode(), gpg("-z0 -r ours -e", DATA), {}
    for data, options, why in (
            (message[:-1] + bytes([message[-1] ^ 1]), {}, "gpg"), (message, {"passphrase": "wrong"}, "gpg"),
            (gpg("--store", DATA), {}, "not encrypted"), (message, {"limit": "100KiB"}, "larger"),
            (message, {"signer": gpg("-a --export partner").decode()}, "signature")):
        with pytest.raises(Failed, match=why):
            convert("decrypt", data, written, key=ours, **options)
    assert not written
