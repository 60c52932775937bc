"""raftmft apply, raftmft export"""

from __future__ import annotations

import json
from typing import IO, Any

import click
import yaml

from raftmft.cli.client import Client, node_options
from raftmft.cli.output import print_json, progress, terminal_width
from raftmft.cli.tables import wrapped
from raftmft.core.names import clipped, counted
from raftmft.core.texts import text_of_bytes

MAX_FILE_BYTES = 24 << 20
LIMIT_S = 180.0
_SafeLoader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class _Loader(_SafeLoader):
    """Leaves text as it is: the user `no` is not False, nor `007` seven. The node knows what each field is."""

    yaml_implicit_resolvers = {first: [one for one in resolvers if one[0].endswith((":merge", ":null"))]
                               for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()}

    def construct_mapping(self, node: Any, deep: bool = False) -> Any:
        seen = set()
        for key, _ in node.value if isinstance(node, yaml.MappingNode) else ():
            if (name := str(key.value)) in seen:
                raise yaml.MarkedYAMLError(problem=f"{clipped(name, 64)} is given twice", problem_mark=key.start_mark)
            seen.add(name)
        return super().construct_mapping(node, deep)


@click.command(epilog="Example: raftmft apply -f cluster.yaml --dry-run")
@click.option("-f", "--file", type=click.File("rb"), required=True, help="YAML or JSON; - for standard input.")
@click.option("--dry-run", is_flag=True, help="Show the difference, and change nothing.")
@click.option("--prune", is_flag=True, help="Remove what the file's sections do not list, unless it has files.")
@node_options
def apply(client: Client, output: str, file: IO[bytes], dry_run: bool, prune: bool) -> None:
    """Make options, folders, groups, directories and users as a file says: all of it, or nothing.

    A field that is left out gets its default; passwords stay. raftmft export writes such a file.
    """
    with progress("applying"):
        document = read_document(file.read(MAX_FILE_BYTES + 1), file.name)
        value = client.call("POST", "/api/v1/apply", {"document": document, "dry_run": dry_run, "prune": prune},
                            timeout_s=LIMIT_S)
    if output == "json":
        print_json(value)
        return
    width = terminal_width()
    for line in value["changes"]:
        click.echo("\n    ".join(wrapped(line, width and width - 4)))
    done = "would be made; run it again without --dry-run" if dry_run else "made"
    click.echo(f"{counted(len(value['changes']), 'change')} {done}" if value["changes"] else "nothing to change")


@click.command(epilog="Example: raftmft export > cluster.yaml")
@click.option("--with-hashes", is_flag=True, help="With the hashes of passwords, for another cluster. Keep it private.")
@node_options
def export(client: Client, output: str, with_hashes: bool) -> None:
    """Print options, folders, groups, directories and users, as raftmft apply reads them; without secrets."""
    with progress("exporting"):
        document = client.call("GET", "/api/v1/export" + "?hashes=true" * with_hashes, timeout_s=LIMIT_S)
    if output == "json":
        print_json(document)
        return
    click.echo(yaml.dump(document, Dumper=getattr(yaml, "CSafeDumper", yaml.SafeDumper), sort_keys=False,
                         allow_unicode=True, width=1 << 20), nl=False)


def read_document(data: bytes, name: str) -> dict[str, Any]:
    """What the file says. A usage error with one line."""
    try:
        if len(data) > MAX_FILE_BYTES:
            raise ValueError(f"it is over {MAX_FILE_BYTES >> 20} MiB; apply it in parts")
        text = text_of_bytes(data, other="cp1252").replace("\u00a0", " ")  # as it is copied out of a page
        document = yaml.load(text, _Loader)
        if not isinstance(document, dict):
            raise ValueError("it has no sections like 'users:'; raftmft export shows the form")
        size = 0
        for piece in json.JSONEncoder().iterencode(document):
            if (size := size + len(piece)) > MAX_FILE_BYTES:
                raise ValueError(f"written out it is over {MAX_FILE_BYTES >> 20} MiB; apply it in parts")
        return document
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        hint = "" if error.context is None else "; indent by blanks, and put quotes around text that begins with * or !"
        raise click.UsageError(f"{name}, line {line}: {error.problem}{hint}") from None
    except (yaml.YAMLError, ValueError, TypeError, RecursionError) as error:
        raise click.UsageError(f"{name}: {' '.join(str(error).split())}") from None
