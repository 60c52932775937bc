"""The table of guesses is the only place that knows the names of clients."""

import re
from pathlib import Path

import raftmft
from raftmft.wire.client_guesses import Guess

ROOT = Path(raftmft.__file__).parent
COMPARISON = re.compile(
    r"(software|client_version)\.(startswith|endswith|lower)\(|\.(search|match)\(.*(software|"
    r"client_version)|\" in [\w.]*(software|client_version)|software [!=]= "
)


def test_each_client_heuristic_names_the_module_that_uses_it():
    for guess in Guess:
        source = (ROOT / guess.module).read_text()
        assert guess.names is None or f"Guess.{guess.name}.applies_to(" in source, guess.name


def test_no_other_module_compares_the_name_of_a_client():
    paths = [path for package in ("files", "protocols", "wire", "worker") for path in (ROOT / package).rglob("*.py")]
    assert [path.name for path in paths if COMPARISON.search(path.read_text())] == ["client_guesses.py"]
