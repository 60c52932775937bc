"""The page's policy and the encodings of the bundle."""

import gzip
import re

import pytest

from raftmft.assets.site import BUNDLE
from raftmft.protocols.https.common.pages import static_files
from raftmft.protocols.https.http.responses import DEFAULT_HEADERS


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


def test_the_bundle_names_no_source_map_because_none_is_served():
    assert b"sourceMappingURL" not in static_files().static[BUNDLE].body
