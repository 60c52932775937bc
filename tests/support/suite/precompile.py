"""Fills pytest's cache of test modules with rewritten assertions, on all cores.

    python -m tests.support.suite.precompile [--quick | --remaining]

pytest's processes collect the same files at the same time, so with an empty cache each would rewrite most of them.
pytest has no public interface for this. It validates each cached file, and rewrites those that are missing.
"""

from __future__ import annotations

import gc
import sys
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

from _pytest.assertion import rewrite
from hypothesis import strategies

from tests.support import tiers


def precompile(source: Path) -> None:
    """Caches one test module, unless the cache is up to date. Errors in the module are left for pytest to report."""
    cached = rewrite.get_cache_dir(source) / f"{source.stem}{rewrite.PYC_TAIL}"
    if rewrite.try_makedirs(cached.parent) and not rewrite._read_pyc(source, cached):
        with suppress(SyntaxError):
            version, code = rewrite._rewrite_test(source, None)
            rewrite._write_pyc(SimpleNamespace(trace=print), code, version, cached)


def cache_unicode_tables() -> None:
    """Makes Hypothesis write its tables of characters to .hypothesis. Each process would compute them otherwise."""
    strategies.text().validate()


if __name__ == "__main__":
    part = sys.argv[1].removeprefix("--") if sys.argv[1:] else None
    with ProcessPoolExecutor(initializer=gc.disable) as pool:  # syntax trees have no cycles
        pool.submit(cache_unicode_tables)
        list(pool.map(precompile, tiers.files_of(part, Path(__file__).parents[3]), chunksize=10))
