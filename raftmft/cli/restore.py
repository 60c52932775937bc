"""raftmft restore"""

from __future__ import annotations

from pathlib import Path

import click

from raftmft.cli.host_options import host_options
from raftmft.cli.inputs import passphrase
from raftmft.cli.output import how_to_run, output_option, print_json, progress
from raftmft.cluster.keyexport import read_export
from raftmft.core.pause import NOTICE
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.preflight import check_host
from raftmft.node.host.settings import Settings
from raftmft.node.offline import backups
from raftmft.text.display import counted


@click.command(epilog="Example: raftmft restore files.backup --key-export k.export --passphrase-file pass --data-dir "
                      "/var/lib/raftmft --advertise 10.0.0.1")
@click.argument("file", type=click.Path())
@click.option("--key-export", type=click.Path(),
              help="A key export from the time of the backup. It restores the SSH host keys and other secrets.")
@click.option("--passphrase-file", envvar="RAFTMFT_PASSPHRASE_FILE", type=click.Path(),
              help="File with the passphrase of the key export.  [env: RAFTMFT_PASSPHRASE_FILE]")
@click.option("--new-host-key", is_flag=True,
              help="Generate a new SSH host key, if you have no key export. Clients will warn that the key has "
                   "changed.")
@click.option("--incomplete-audit", is_flag=True, help="Continue even if FILE lacks old audit records.")
@host_options
@output_option
def restore(file: str, data_dir: Path, settings: Settings, key_export: str | None, passphrase_file: str | None,
            new_host_key: bool, incomplete_audit: bool, output: str) -> None:
    """Create a new single-member cluster from a backup.

    FILE is a backup, or a member's raft/snapshot.* file. Give either --key-export with --passphrase-file, or
    --new-host-key. Other hosts can then join as usual.

    Users, file names, options, bans, admin tokens and the audit log are restored. Members, sessions and uploads in
    progress are not. The new cluster is paused until you run 'raftmft resume'.

    A backup contains no file content. Content that no member stores is reported as missing by 'raftmft status' and
    'raftmft file show', and cannot be read until it is uploaded again.
    """
    if new_host_key == (key_export is not None):
        raise click.UsageError("give --key-export with --passphrase-file, or --new-host-key if there is no export.")
    if key_export is not None and passphrase_file is None:
        raise click.UsageError("--key-export needs --passphrase-file.")
    keys = None
    if key_export is not None and passphrase_file is not None:
        keys = read_export(Path(key_export), passphrase(passphrase_file)).keys
    made = DataDir(data_dir)
    check_host(settings, made)
    with open(file, "rb") as backup, progress("restoring"), made.made():
        restored = backups.restore(backup, made, settings, keys, incomplete_audit=incomplete_audit)
    if output == "json":
        print_json({"cluster": restored.cluster, "cluster_id": restored.cluster_id, "name": settings.name,
                    "data_dir": str(data_dir), "index": restored.index, "users": restored.users,
                    "totp_users": restored.totp_users, "files": restored.files, "host_key": restored.host_public_key,
                    "paused": True})
        return
    click.echo(f"{restored.cluster} as of entry {restored.index} is restored, with {settings.name} as its only member: "
               f"{counted(restored.users, 'user')}, {counted(restored.files, 'file')}.")
    click.echo(f"SSH host key: {restored.host_public_key}")
    if new_host_key and restored.totp_users:
        click.echo(f"{counted(restored.totp_users, 'user')} with one-time codes cannot log in, because the seeds can "
                   "only be decrypted with a key export. Give each a new seed with raftmft user totp enable NAME.")
    if new_host_key and restored.is_encrypted:
        click.echo("The content of files is encrypted, so the content on the old disks can only be read with a key "
                   "export. If you still have an old member's data directory, run raftmft key export --data-dir OLD "
                   "and restore again.")
    click.echo(NOTICE)
    click.echo(how_to_run(data_dir))
