"""The map in raftmft/DESIGN.md matches the source."""

import re
from pathlib import Path

import raftmft

ROOT = Path(raftmft.__file__).parent
DESIGN = (ROOT / "DESIGN.md").read_text()


def mapped_directories() -> set[Path]:
    """A line begins with a directory or, indented, a subdirectory. Its text may name further ones below that."""
    found = set()
    for line in DESIGN.split("```")[1].strip().splitlines():
        names = re.findall(r"(?<![\w/])((?:\w+/)+)(?!\w)", line)
        if re.match(r"\w+/", line):
            top = current = ROOT / names.pop(0)
        elif re.match(r"  \w+/", line):
            current = top / names.pop(0)
        found |= {current, *(current / name for name in names)}
    return found


def test_the_map_has_every_package_and_no_missing_directory() -> None:
    packages = {file.parent for file in ROOT.rglob("__init__.py")} - {ROOT}
    mapped = mapped_directories()
    assert not packages - mapped
    assert not {directory for directory in mapped if not directory.is_dir()}


def test_the_reading_list_has_ten_existing_files() -> None:
    listed = re.findall(r"^\| \d+\. `(\S+)` \|", DESIGN, re.MULTILINE)
    assert len(listed) == 10
    assert not [name for name in listed if not (ROOT / name).is_file()]
