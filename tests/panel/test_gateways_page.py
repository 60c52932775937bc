"""A gateway is added, gets a new token and is removed in the panel."""

import socket

from playwright.sync_api import expect

from raftmft.wire import gateway_token
from tests.support.browser.accessibility import faults_in_soak, too_wide
from tests.support.browser.steps import ONE_NODE, begin, do, visit


@ONE_NODE
def test_the_token_is_shown_once_and_the_gateway_awaits_its_enrollment(page, cluster):
    main = page.get_by_role("main")
    visit(page, "gateways")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        dialog = begin(page, "Add gateway", {"Name": "dmz1", "Address": address})
        dialog.locator(".primary").click()
        token = dialog.locator(".gateway-command").inner_text().split()[-1]
        assert gateway_token.decode(token).name == "dmz1"
        dialog.get_by_role("button", name="Close").click()
        expect(main).to_contain_text("Not enrolled yet")
        assert token not in page.content() and not faults_in_soak(page) and not too_wide(page)
        assert f"gateway dmz1 ({address}): pending".encode() in cluster.run("status").stdout
        dialog = begin(page, "Edit: dmz1", {})
        dialog.get_by_label("Require TLS session reuse for FTPS").check()
        dialog.locator(".primary").click()
        expect(dialog).to_be_hidden()
        expect(main.get_by_role("cell", name="required")).to_be_visible()
        assert b" required " in cluster.run("gateway", "list").stdout
        assert b'"require_session_reuse": true' in cluster.run("gateway", "list", "-o", "json").stdout
        do(page, "Remove: dmz1", {"Type dmz1 to confirm": "dmz1"})
    expect(main).to_contain_text("No gateways")
