"""The static files of the web client, and the operator's name and logo."""

import http.client
import json
import re
import types
from dataclasses import replace
from itertools import count, repeat

import pytest

from raftmft.core import commands as c
from raftmft.core.branding.logo import MAX_LOGO_BYTES
from raftmft.core.levels import CURRENT
from raftmft.core.options import OPTIONS
from raftmft.node.services.https.branding import BrandingService
from raftmft.protocols.https import branding
from raftmft.protocols.https.common import pages
from raftmft.protocols.https.http.routing import HttpRouter
from raftmft.wire.worker.routing import Routes
from tests.support.https.server import certificates, serving
from tests.support.node.api_world import MEMBERS, World

pytestmark = pytest.mark.slow

PNG = b"\x89PNG\r\n\x1a\n" + bytes(20)
SVG = b'<?xml version="1.0"?>\n<!-- a logo -->\n<svg xmlns="http://www.w3.org/2000/svg"><script>x()</script></svg>'


def getter(served):
    def get(path, **headers):
        connection = http.client.HTTPSConnection("127.0.0.1", served.port, context=certificates()[0])
        try:
            connection.request("GET", path, headers={name.replace("_", "-"): value for name, value in headers.items()})
            response = connection.getresponse()
            return types.SimpleNamespace(status=response.status, headers=response.headers, body=response.read())
        finally:
            connection.close()

    return get


def serving_routes(routes):
    router = HttpRouter(routes)
    return serving(lambda request: router.handler_of(request)(request))


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, member.id.encode(), "1.0", CURRENT.newest))
    world.ok(c.FeatureRaise(CURRENT.newest))
    return world


def test_static_files_are_revalidated_and_nothing_else_is_served():
    with serving_routes(pages.routes()) as served:
        get = getter(served)
        index = get("/")
        assert index.headers["content-type"] == "text/html; charset=utf-8"
        assert re.search("script-src 'self' 'sha256-[^']+';", index.headers["content-security-policy"])
        assert index.headers["cache-control"] == "no-store"
        script = get("/static/bundle.js")
        assert script.headers["content-type"].startswith("text/javascript") and script.body
        assert get("/static/bundle.js", if_none_match=f'"x", W/{script.headers["etag"]}').status == 304
        assert get("/static/shared/icon.svg", if_none_match=script.headers["etag"]).status == 200
        for path in (
            "",
            "/",
            "/README.md",
            "/actions.js",
            "/texts.js",
            "/pages/users.js",
            "/../web/texts.js",
            "/%2e%2e/web/texts.js",
            "/..%2fweb/texts.js",
            "/shared/../texts.js",
            "/shared/%2e%2e/texts.js",
            "/shared/texts.js",
            "/vendor/uPlot.iife.min.js",
            "//etc/passwd",
        ):
            assert get(f"/static{path}").status in (400, 404), path


def test_every_file_that_the_client_refers_to_is_served_and_none_names_an_administrative_route():
    site = pages.static_files()
    content = b"".join(asset.body for asset in [site.page, *site.static.values()]).decode()
    assert not re.search(r"/api/v1|/panel/|x-raftmft-panel", content)
    assert {"bundle.js"} < set(re.findall(r'"/static/([^"]+)"', content)) <= set(site.static)


@pytest.mark.parametrize(
    "image, media_type",
    [
        (PNG, "image/png"),
        (b"\xff\xd8\xff\xe0", "image/jpeg"),
        (b"RIFF\n\0\0\0WEBPVP8 ", "image/webp"),
        (SVG, "image/svg+xml"),
        (b'\xef\xbb\xbf\n<svg\nxmlns="http://www.w3.org/2000/svg"/>', "image/svg+xml"),
        (b"<html><svg ></svg>", None),
        (b"GIF89a", None),
        (PNG + bytes(MAX_LOGO_BYTES), None),
    ],
    ids=range(8),
)
def test_the_type_of_a_logo_comes_from_its_content(world, image, media_type):
    outcome = world.apply(c.LogoSet(image))
    info = world.machine.logo.info()
    assert (info and info.media_type) == media_type
    assert (outcome.rejection is None) == bool(media_type)


@pytest.mark.parametrize("name", ["two\nlines", "right\u202eto left", "x" * 81])
def test_the_name_is_one_short_line(world, name):
    assert "must be one line" in world.apply(c.ConfigSet("https.site_name", name)).rejection.text


@pytest.mark.parametrize("notice", ["\x1b[31mKeep out", "x" * 4097], ids=["escape", "long"])
def test_the_notice_is_plain_text_of_limited_length(world, notice):
    assert "must be text of at most 4096" in world.apply(c.ConfigSet("login.notice", notice)).rejection.text


def test_a_notice_keeps_its_lines_and_is_one_line_in_the_audit_log(world):
    assert world.ok(c.ConfigSet("login.notice", "\ufeff\r\n  Keep \r\n\r\nout\r\n")) == {"value": "  Keep\n\nout"}
    assert OPTIONS["login.notice"].shown("Keep\nout") == r"Keep\nout"


def test_the_name_and_logo_follow_the_state_and_a_logo_cannot_run_scripts(world, monkeypatch):
    answers = []
    node = Routes(BrandingService(world.state))

    async def ask(message):
        answers.append(await node.handler_of(message)(None, message))
        return replace(answers[-1])

    clock = types.SimpleNamespace(monotonic=count(0, 2 * branding.MAX_AGE_S).__next__)
    monkeypatch.setattr(branding, "time", clock)
    with serving_routes(branding.routes(types.SimpleNamespace(ask=ask))) as served:
        get = getter(served)
        assert json.loads(get("/api/site").body) == {
            "name": "File transfer",
            "logo": None,
            "password_reset": False,
            "notice": "",
        }
        assert get("/logo").status == 404
        world.ok(c.ConfigSet("https.site_name", "Müller & <Söhne>"))
        world.ok(c.LogoSet(SVG))
        site = json.loads(get("/api/site").body)
        logo = get(site["logo"])
        assert site["name"] == "Müller & <Söhne>" and logo.body == SVG
        assert logo.headers["content-type"] == "image/svg+xml" and logo.headers["content-disposition"] == "attachment"
        assert re.fullmatch("default-src 'none';.*; sandbox", logo.headers["content-security-policy"])
        assert "script-src" not in logo.headers["content-security-policy"]
        assert get("/logo", if_none_match=logo.headers["etag"]).status == 304
        assert [answer.logo for answer in answers if answer.logo] == [SVG], "the node sends an image only once"

        world.ok(c.LogoSet(PNG))
        assert get("/logo").body == PNG and json.loads(get("/api/site").body)["logo"] != site["logo"]
        world.ok(c.LogoSet(b""))
        clock.monotonic = repeat(clock.monotonic()).__next__  # the time stands still
        answers.clear()
        assert [get("/logo").status for _ in range(3)] == [404] * 3 and len(answers) == 1
