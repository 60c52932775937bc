"""The page's policy, the encodings of the bundle, and the list of files that legacy pages request."""

import gzip
import re

import pytest

from raftmft.assets.site import BUNDLE, legacy_files
from raftmft.protocols.https.common.pages import static_files
from raftmft.protocols.https.http.responses import DEFAULT_HEADERS
from tests.support.browser.legacy_files import RELEASES, requested_files
from tests.support.cluster.released import is_in_history


def test_the_policy_of_the_page_differs_from_that_of_the_port_only_by_one_hash():
    policy = static_files().page.headers["content-security-policy"]
    assert re.subn(r" 'sha256-[^']+'", "", policy) == (DEFAULT_HEADERS["content-security-policy"], 1)


@pytest.mark.parametrize(
    "accepted, is_compressed",
    [("gzip, deflate", True), ("br, GZIP; q=0.5", True), ("", False), ("gzip;q=0", False), ("gzip;q=0.0, br", False)],
)
def test_the_bundle_is_compressed_for_clients_that_accept_it(accepted, is_compressed):
    bundle = static_files().static[BUNDLE]
    _, body, headers = bundle.reply({"accept-encoding": accepted})
    assert ("content-encoding" in headers) == is_compressed and headers["vary"] == "accept-encoding"
    assert (gzip.decompress(body) if is_compressed else body) == bundle.body


@pytest.mark.parametrize("application", RELEASES)
@pytest.mark.slow  # needs git
def test_the_stubs_export_every_name_that_a_legacy_release_imports(application):
    if not all(map(is_in_history, RELEASES[application])):
        pytest.skip("the git history is missing")
    assert {path: set(names) for path, names in legacy_files(application).items()} == requested_files(application)
