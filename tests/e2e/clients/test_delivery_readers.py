"""After an interrupted overwrite, every reader gets the whole published file, except that the interrupted sender may
get an error. No resume mixes two versions. `./scripts/soak workflows` runs all cells, and the suite a few of them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from tests.support.clients.matrix_site import PARALLEL_CELLS, PASSIVE_PORTS, MatrixSite
from tests.support.clients.reader_matrix import CELLS, Cell, Trial, add_users
from tests.support.clients.uploaders import FTPS
from tests.support.cluster.fixtures import Clusters

IN_SUITE = {
    "sftp reget by SFTP reads, larger file, another address",
    "sftp reget by SFTP reads, larger file, after discard",
    "sftp get by SFTP reads, larger file, the sender",
    "fsspec ranges by SFTP reads, larger file, another client than OpenSSH by SFTP",
    "fsspec ranges by SFTP reads, larger file, the sender",
    "OpenSSH by SFTP resumes, smaller file, another address",
    "OpenSSH by SFTP resumes, smaller file, after a rename by another user",
}
assert IN_SUITE <= set(map(str, CELLS))
Trials = dict[Cell, tuple[Trial, Future[str]]]


@pytest.fixture(scope="module")
def trials(
    request: pytest.FixtureRequest, module_clusters: Clusters, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Trials]:
    """Starts the cells that were selected, in the order of their tests."""
    selected = [item.callspec.params["cell"] for item in request.session.items if item.path == request.path]
    cells = [cell for cell in selected if not cell.missing]
    site = MatrixSite(module_clusters(3, start=False), tmp_path_factory.mktemp("readers"))
    site.start(PASSIVE_PORTS if any(FTPS in (cell.sender.protocol, cell.client.protocol) for cell in cells) else ())
    add_users(site, cells)
    pool = ThreadPoolExecutor(PARALLEL_CELLS)
    yield {cell: (trial := Trial(site, cell), pool.submit(trial.run)) for cell in cells}
    pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize(
    "cell",
    [pytest.param(cell, id=str(cell), marks=() if str(cell) in IN_SUITE else pytest.mark.soak) for cell in CELLS],
)
def test_readers_get_a_complete_file_after_an_interrupted_overwrite(
    trials: Trials, cell: Cell, record_property: Callable[[str, str], None]
) -> None:
    if cell.missing:
        pytest.skip(cell.missing)
    trial, result = trials[cell]
    try:
        record_property("result", result.result())
    finally:
        print(*trial.outputs, sep="\n")
