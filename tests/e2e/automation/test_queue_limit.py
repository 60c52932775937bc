"""Every protocol reports a full queue as a temporary error, and the same file is accepted once there is space."""

import ftplib
import io

import pytest

from tests.support.as2.peers import PYAS2LIB, post, running_peer
from tests.support.as2.setup import as2_url, enable_as2, introduce
from tests.support.clients.ftps import ftplib_client
from tests.support.clients.https import Session
from tests.support.cluster.harness import wait_for
from tests.support.cluster.pull_jobs import Jobs

TRY_LATER = "try again later"


def test_a_full_queue_refuses_files_temporarily(lone, sftp_partner, tmp_path):
    enable_as2(lone)
    jobs = Jobs(lone)
    sftp_partner.put("pulled", b"order")
    jobs.add("job", sftp_partner, after="delete")
    lone.run("config", "set", "rules.max_queue", "1")
    lone.run("rule", "add", "internal", "--on", "upload", "--attempts", "1", "--do", "unzip")
    https = Session(lone)
    assert https.put("/files/first", data=b"no archive").ok

    refused = https.put("/files/https", data=b"order")
    assert (refused.status_code, "retry-after" in refused.headers) == (503, True)
    assert TRY_LATER in refused.text and "internal" not in refused.text
    assert lone.sftp("n1", f"put {__file__} sftp", check=False).returncode
    with ftplib_client(lone, "n1") as client, pytest.raises(ftplib.error_temp, match=TRY_LATER):
        client.storbinary("STOR ftps", io.BytesIO(b"order"))
    jobs.start("job")
    jobs.finish("job")
    assert sftp_partner.files() == {"pulled": b"order"}
    assert b"Uploads are being refused" in lone.run("status", check=False).stdout
    wait_for("the failed transfers", lambda: len(lone.audit("--kind", "upload_failed")) >= 3)
    assert all(TRY_LATER in record["outcome"] for record in lone.audit("--kind", "upload_failed"))

    with running_peer(PYAS2LIB, tmp_path) as peer:
        introduce(lone, "acme", peer)
        message = peer.build("as2", b"order")
        assert post(as2_url(lone), message, lone.ca).status == 503
        lone.run("config", "set", "rules.max_queue", "100")
        assert peer.judge(post(as2_url(lone), message, lone.ca)) == "processed"
    jobs.start("job")
    jobs.finish("job")
    assert not sftp_partner.files()
