"""The ways in which partners download one file, for reader_matrix.py. They are set up like those of uploaders.py."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Callable
from dataclasses import dataclass

from tests.support.clients.senders import CURRENT, missing_programs
from tests.support.clients.uploaders import (
    FTPS,
    HTTPS,
    PROGRAMS,
    SFTP,
    UPLOADERS,
    Command,
    Job,
    Uploader,
    curl_login,
    lftp,
    psftp,
    run_once,
    sftp,
)


@dataclass(frozen=True)
class Reader:
    """To the server, `sender` is the same software. With `resumes`, the local file has the beginning of the content."""

    name: str
    sender: Uploader
    command: Command
    resumes: bool = False
    lacks: str = ""

    @property
    def protocol(self) -> str:
        return self.sender.protocol

    @property
    def missing(self) -> str:
        return self.lacks or self.sender.missing


def uploader(name: str, protocol: str) -> Uploader:
    return next(one for one in UPLOADERS if (one.name, one.protocol) == (name, protocol))


def _python(function: str) -> Command:
    return lambda _: [sys.executable, PROGRAMS / "read_back.py", function]


def _batch(program: Callable[[Job, str], list[object]], verb: str) -> Command:
    return lambda job: program(job, f"{verb} {job.remote} {job.local}\n")


def _scp(*options: str) -> Command:
    return lambda job: [
        "scp",
        *options,
        "-P",
        job.door.port,
        *job.door.ssh_options(),
        f"{job.door.user}@{job.door.host}:{job.remote}",
        job.local,
    ]


def _lftp(verb: str) -> Command:
    return lambda job: lftp(job, f"set pget:min-chunk-size 100000; {verb} {job.path} -o {job.local}")


def _curl(job: Job) -> list[object]:
    return [*curl_login(job), *["-C", "-"] * job.resume, "-o", job.local, job.url]


def _wget(job: Job) -> list[object]:
    return [
        "wget",
        "-Sc",
        "--progress=dot:giga",
        "-O",
        job.local,
        f"--ca-certificate={job.ca}",
        f"--user={job.door.user}",
        f"--password={job.door.password}",
        job.url,
    ]


def _sshfs(*options: str) -> Command:
    def command(job: Job) -> list[object]:
        mount = shlex.join(
            [
                "sshfs",
                f"{job.door.user}@{job.door.host}:/",
                "mount",
                "-p",
                str(job.door.port),
                *job.door.ssh_options(),
                *options,
            ]
        )
        return [
            "sh",
            "-ec",
            f"mkdir -p mount; {mount}; trap 'fusermount3 -uz mount' EXIT; cp mount{job.remote} {job.local}",
        ]

    return command


def _rclone(name: str, program: str, protocol: str) -> Reader:
    backend = "sftp" if protocol == SFTP else "ftp"

    def copy(job: Job, *words: object) -> list[object]:
        password = run_once(program, "--config", os.devnull, "obscure", "--", job.door.password).strip()
        login = {"host": job.door.host, "port": job.door.port, "user": job.door.user, "pass": password}
        return [
            program,
            "copyto",
            "-vv",
            "--ftp-explicit-tls",
            "--retries=1",
            "--low-level-retries=1",
            *(f"--{backend}-{key}={value}" for key, value in login.items()),
            *words,
        ]

    in_place = ["--inplace"] * (program != "rclone")  # which is all that the old version can do
    sender = Uploader(
        name,
        protocol,
        lambda job: copy(job, *in_place, job.local, f":{backend}:{job.remote}"),
        missing_programs(program),
    )
    return Reader(name, sender, lambda job: copy(job, f":{backend}:{job.remote}", job.local))


OPENSSH = uploader("OpenSSH", SFTP)
PARAMIKO = Uploader("paramiko", SFTP, _python("paramiko_put"))
_CURLS = (uploader("curl", SFTP), uploader("curl", FTPS), uploader("curl -T", HTTPS))
_SSHFS = missing_programs("sshfs") or ("" if os.access("/dev/fuse", os.W_OK) else "a writable /dev/fuse is missing")

READERS = (
    Reader("sftp get", OPENSSH, _batch(sftp, "get")),
    Reader("sftp reget", OPENSSH, _batch(sftp, "reget"), resumes=True),
    Reader("scp", OPENSSH, _scp()),
    Reader("scp -O", OPENSSH, _scp("-O")),
    Reader("sshfs", OPENSSH, _sshfs(), lacks=_SSHFS),
    Reader("sshfs with follow_symlinks", OPENSSH, _sshfs("-o", "follow_symlinks"), lacks=_SSHFS),
    Reader("psftp get", uploader("psftp", SFTP), _batch(psftp, "get")),
    Reader("psftp reget", uploader("psftp", SFTP), _batch(psftp, "reget"), resumes=True),
    Reader("paramiko get", PARAMIKO, _python("paramiko_get")),
    Reader("paramiko read of the stated size", PARAMIKO, _python("paramiko_sized_read")),
    Reader("asyncssh", Uploader("asyncssh", SFTP, _python("asyncssh_put")), _python("asyncssh_get")),
    *(
        Reader("fsspec ranges", sender, _python("fsspec_ranges"), lacks=uploader("fsspec", FTPS).missing)
        for sender in (PARAMIKO, uploader("fsspec", FTPS), uploader("fsspec", HTTPS))
    ),
    *(
        Reader(f"lftp {verb}", uploader("lftp", protocol), _lftp(verb), resumes=verb == "get -c")
        for protocol in (SFTP, FTPS, HTTPS)
        for verb in ("get", "get -c", "pget")
    ),
    *(
        Reader("curl -C" if resumes else "curl", sender, _curl, resumes)
        for sender in _CURLS
        for resumes in (False, True)
    ),
    *(
        _rclone(name, program, protocol)
        for protocol in (SFTP, FTPS)
        for name, program in (("old rclone", "rclone"), ("current rclone", str(CURRENT / "rclone")))
    ),
    Reader("wget -c", uploader("wget", HTTPS), _wget, resumes=True),
)
RESUMERS = (
    OPENSSH,
    uploader("lftp", SFTP),
    uploader("psftp", SFTP),
    PARAMIKO,
    *_CURLS[:2],
    uploader("lftp", FTPS),
    uploader("aioftp", FTPS),
)
"""One client for each way to resume an upload."""
