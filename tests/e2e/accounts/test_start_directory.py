"""Relative paths begin at the start directory in SFTP, SCP and FTPS."""

import asyncio
import io
import subprocess

import asyncssh

from tests.support.clients.ftps import ftplib_client


def test_every_client_uploads_into_the_start_directory(lone, tmp_path):
    lone.run("user", "set", "demo", "--start-directory", "home/{user}/")
    assert b"start directory: /home/demo" in lone.run("user", "show", "demo", "--effective").stdout
    (source := tmp_path / "sftp").write_bytes(b"content")
    host, port = lone.node("n1")["sftp"].rsplit(":", 1)
    key = lone.about["users"][0]["key"]
    known_hosts = lone.about["known_hosts"]
    lone.sftp("n1", f"put {source}\n")
    for option, target in (("-O", "scp1"), ("-O", "~/scp2"), ("-s", "scp3"), ("-s", "~/scp4")):
        subprocess.run(
            [
                "scp",
                option,
                "-F",
                "/dev/null",
                "-P",
                port,
                "-i",
                key,
                "-o",
                f"UserKnownHostsFile={known_hosts}",
                source,
                f"demo@{host}:{target}",
            ],
            check=True,
        )
    with ftplib_client(lone, "n1") as ftp:
        assert ftp.pwd() == "/home/demo"
        ftp.storbinary("STOR ftp1", io.BytesIO(b"content"))
        ftp.cwd("/")
        ftp.storbinary("STOR ~/ftp2", io.BytesIO(b"content"))

    async def without_asking_for_the_directory():
        async with (
            asyncssh.connect(
                host, int(port), username="demo", client_keys=[key], known_hosts=known_hosts, config=[], agent_path=None
            ) as connection,
            connection.start_sftp_client() as sftp,
        ):
            await sftp.put(source, "../../../outside")
            await sftp.rename("/outside", "renamed")
            return set(await sftp.listdir("/home/demo")) - {".", ".."}

    assert asyncio.run(without_asking_for_the_directory()) == {
        "sftp",
        "scp1",
        "scp2",
        "scp3",
        "scp4",
        "ftp1",
        "ftp2",
        "renamed",
    }
