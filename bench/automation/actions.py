"""Workloads of rules that do not leave the host."""

from __future__ import annotations

import shutil
from collections import Counter
from pathlib import Path

from bench.automation.site import Site
from bench.automation.stage import Pair, Rounds, Stage, digests, execute, files_in, require
from tests.support.cluster.released import LATEST

PGP_FILES = 60
PROGRAM_FILES = 130
ARCHIVE_ENTRIES = 2000
CONVERTED_MB = 100
MOVED_FILES = 230


def new_keyring(stage: Stage) -> str:
    """Creates a key with the defaults of gpg, and exports it as `public` and `private`. Returns the gpg command."""
    home = stage.new_directory()
    home.chmod(0o700)
    stage.callback(execute, ["gpgconf", "--homedir", home, "--kill", "all"])
    gpg = f"gpg --homedir {home} --batch --quiet --trust-model always"
    execute(f"{gpg} --passphrase '' --quick-generate-key billing@example.com default default never")
    execute(f"umask 77; {gpg} -a --export > public; {gpg} -a --export-secret-keys > private", cwd=stage.folder)
    return gpg


def pgp(stage: Stage) -> Rounds:
    """CPU milliseconds per file to sign and encrypt, and to decrypt and verify. Each side reads the other's result."""
    site = Site(stage)
    gpg = new_keyring(stage)
    public = stage.folder / "public"
    private = stage.folder / "private"
    for scale in stage.scales:
        clear = stage.small_files(PGP_FILES * scale)
        by_rule, by_gpg, opened = (stage.new_directory() for _ in range(3))
        site.store(clear)
        encrypt = Pair(
            site.rule_cpu_s(clear, f"encrypt key=@{public} signer=@{private} to=/demo/{by_rule.name}/{{{{name}}}}"),
            execute(f"for f in *; do {gpg} -r billing@example.com -o {by_gpg}/$f -se $f; done", cwd=clear).cpu_s,
        )
        site.cluster.sftp("n1", f'get {by_rule.name}/* "{by_rule}"')
        site.store(by_gpg)
        decrypt = Pair(
            site.rule_cpu_s(by_gpg, f"decrypt key=@{private} signer=@{public} to=/demo/{opened.name}/{{{{name}}}}"),
            execute(f"for f in *; do {gpg} --status-fd 3 -o {opened}/$f -d $f; done 3> ../status", cwd=by_rule).cpu_s,
        )
        count = len(files_in(clear))
        require(digests(opened) == digests(clear), "the encrypted files have other content")
        require((stage.folder / "status").read_text().count(" VALIDSIG ") == count, "a signature is missing")
        site.verify(opened.name, clear)
        yield [encrypt.ms_each(count), decrypt.ms_each(count)]


def programs(stage: Stage) -> Rounds:
    """CPU milliseconds per upload that a program inspects, and per upload that `command` passes to a program."""
    site = Site(stage)
    tee = str(shutil.which("tee"))
    site.allow_program(tee)

    def compare(trigger: str, scale: float) -> Pair:
        files, plain = (stage.small_files(PROGRAM_FILES * scale) for _ in range(2))
        seen = files.with_suffix(".seen")
        site.add_rule(files, f"command run='{tee} -a {seen}'", trigger)
        ours_s = site.cpu_of(site.upload, files) + site.cpu_of(site.drain, files.name)
        loop = f"for f in *; do {tee} -a {plain}.seen < $f; done"
        peer_s = site.cpu_of(site.upload, plain) + execute(loop, cwd=plain).cpu_s
        site.verify(files.name, files)
        # Programs that run at the same time may interleave their output.
        content = b"".join(file.read_bytes() for file in files_in(files))
        require(Counter(seen.read_bytes()) == Counter(content), "the program has not read each file once")
        site.cluster.run("rule", "remove", files.name, "--yes")
        return Pair(ours_s, peer_s).ms_each(len(files_in(files)))

    for scale in stage.scales:
        yield [compare("inspect", scale), compare("upload", scale)]


def unzip(stage: Stage) -> Rounds:
    """CPU seconds to store the entries of an archive."""
    site = Site(stage)

    def new_archive(scale: float) -> tuple[Path, Path]:
        files = stage.small_files(ARCHIVE_ENTRIES * scale, directories=7)
        return files, Path(shutil.make_archive(str(stage.new_directory() / "invoices"), "zip", files))

    for scale in stage.scales:
        files, archive = new_archive(scale)
        site.store(archive.parent)
        ours_s = site.rule_cpu_s(archive.parent, f"unzip entries=100000 to=/demo/{files.name}/")
        site.verify(files.name, files)
        _, archive = new_archive(scale)  # the node would recognize content that it already has
        unpacked = stage.new_directory()
        yield [Pair(ours_s, execute(["unzip", "-q", archive, "-d", unpacked]).cpu_s + site.store(unpacked))]


def convert(stage: Stage) -> Rounds:
    """CPU seconds to convert a large file from UTF-8 to Windows-1252."""
    site = Site(stage)
    for scale in stage.scales:
        file = stage.large_file(CONVERTED_MB * scale)
        result = stage.new_directory()
        site.store(file.parent)
        ours_s = site.rule_cpu_s(file.parent, f"convert charset=windows-1252 to=/demo/{result.name}/{file.name}")
        peer_s = execute(["iconv", "-f", "UTF-8", "-t", "WINDOWS-1252", "-o", result / file.name, file]).cpu_s
        site.verify(result.name, result)
        yield [Pair(ours_s, peer_s)]


def move_and_copy(stage: Stage) -> Rounds:
    """CPU milliseconds per file of a rule that only moves, and of one that only copies."""
    sites = [Site(stage), Site(stage, LATEST)]

    def cost_ms(site: Site, action: str, scale: float) -> float:
        files = stage.small_files(MOVED_FILES * scale)
        site.store(files)
        cpu_s = site.rule_cpu_s(files, f"{action} to=/demo/{files.name}-done/")
        site.verify(f"{files.name}-done", files)
        remaining = digests(files) if action == "copy" else {}
        require(site.stored_digests(files.name) == remaining, f"`{action}` has left the wrong files")
        return 1000 * cpu_s / len(files_in(files))

    for scale in stage.scales:
        yield [Pair(*(cost_ms(site, action, scale) for site in sites)) for action in ("move", "copy")]
