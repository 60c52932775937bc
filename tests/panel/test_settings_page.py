"""The cluster's settings are shown by subject, with labels, units and a control that suits each value."""

import pytest
from playwright.sync_api import expect

from raftmft.core.options import DELETE_AFTER_KEY, FTP_CAS_KEY, OPTIONS
from tests.support.browser.accessibility import faults
from tests.support.browser.steps import SHARED_TAB, begin, do, picture, visit

pytestmark = [pytest.mark.slow, SHARED_TAB]


def setting(page, key):
    return page.locator(".settings li").filter(has=page.get_by_text(key, exact=True))


def edit_button(page, key):
    return f"Edit: {setting(page, key).locator('h3').inner_text()}"


def stored(ann, key):
    return ann.ask("GET", f"/api/v1/config/{key}").json


def test_every_option_has_a_subject_and_a_distinct_label(page):
    visit(page, "options")
    labels = page.evaluate("async () => (await import('/static/bundle.js')).$modules['texts.js'].T.optionLabels")
    assert labels.keys() == OPTIONS.keys(), "update raftmft/web/texts/options.js"
    assert len(set(labels.values())) == len(labels)
    expect(page.locator(".setting-value")).to_have_count(len(OPTIONS))
    expect(page.get_by_role("main")).not_to_contain_text("`")
    expect(setting(page, "password.cache_s").locator("strong")).to_have_text("25 hours")
    picture(page, "settings")


def test_every_control_starts_with_the_current_value_and_offers_only_valid_choices(page, ann):
    """The controls are rendered alone, because each dialog would render the whole page again."""
    options = {option["key"]: option for option in ann.ask("GET", "/api/v1/config").json["options"]}
    keys = sorted(OPTIONS.keys() - {DELETE_AFTER_KEY, FTP_CAS_KEY})
    visit(page, "documents")
    controls = page.evaluate(
        """async (options) => {
      const { "preact.js": { html, render }, "options/control.js": { OptionControl } } =
        (await import("/static/bundle.js")).$modules;
      return options.map((option) => {
        const form = document.createElement("form");
        render(html`<${OptionControl} name="value" subject=${option} />`, form);
        return [form.checkValidity(), form.value.value, [...form.querySelectorAll("option")].map((one) => one.value)];
      });
    }""",
        [options[key] for key in keys],
    )
    for key, (is_valid, value, choices) in zip(keys, controls, strict=True):
        assert is_valid and value == options[key]["value"], key
        if OPTIONS[key].kind == "word":
            assert value in [OPTIONS[key].parse(choice) for choice in choices or ("on", "off")], key


def test_a_choice_keeps_its_value_when_the_browser_translates_its_text(page):
    visit(page, "documents")
    value = page.evaluate(
        """async () => {
      const { "preact.js": { html, render }, "forms/input.js": { Input } } =
        (await import("/static/bundle.js")).$modules;
      const form = document.createElement("form");
      render(html`<${Input} name="group" choices=${["suppliers"]} />`, form);
      form.querySelector("option").textContent = "Lieferanten";
      return form.group.value;
    }"""
    )
    assert value == "suppliers"


@pytest.mark.parametrize(
    ("key", "fields", "value", "shown"),
    [
        ("panel.idle_s", {"Value": "2", "Unit": "hour"}, "7200", "2 hours"),
        ("repair.after_s", {"Value": "0"}, "0", "Until the member is removed"),
        ("links.max_days", {"Value": "1"}, "1", "1 day"),
        ("limit.upload_rate", {"Value": "100 MB"}, "100000000", "100 MB/s"),
        ("symlinks.create", {"Enabled": False}, "off", "Off"),
        ("tls.ciphers", {"Value": "compat"}, "compat", "compat"),
        ("login.protocols", {"HTTPS": True}, "sftp,https", "SFTP, HTTPS"),
        (
            "login.max_startups",
            {"Concurrent handshakes (start)": "50"},
            "50:30:300",
            "50 handshakes, 300 open, drop 30%",
        ),
        ("upload.temporary_names", {"Value": "*.a\n\n *.b"}, "*.a, *.b", "*.a, *.b"),
        ("guess.always", {"Value": ""}, "none", "None"),
        ("https.site_name", {"Value": "<b>Site"}, "<b>Site", "<b>Site"),
    ],
)
def test_a_setting_is_changed(page, ann, key, fields, value, shown):
    visit(page, f"options?key={key}")
    page.locator("main [type=checkbox]").check()  # hides the other settings, which makes each step faster
    do(page, edit_button(page, key), fields)
    assert stored(ann, key)["value"] == value
    expect(setting(page, key).locator("strong")).to_have_text(shown)
    assert ann.ask("PUT", f"/api/v1/config/{key}", {"value": ""}).status == 200


def test_a_link_leads_to_a_setting_which_is_then_reset(page, ann):
    key = "links.max_days"
    assert ann.ask("PUT", f"/api/v1/config/{key}", {"value": "2"}).status == 200
    visit(page, f"options?key={key}")
    expect(setting(page, key)).to_be_in_viewport()
    default = setting(page, key).locator("small").inner_text().removeprefix("Default: ")
    do(page, edit_button(page, key), {f"Use the default: {default}": True})
    assert not stored(ann, key)["is_set"]


def test_a_duration_outside_its_range_cannot_be_saved(page):
    visit(page, "options")
    dialog = begin(page, "Edit: Login timeout", {"Value": "61", "Unit": "minute"})
    expect(dialog).to_contain_text("From 1 second to 1 hour.")
    expect(dialog.locator("input:invalid")).to_have_count(1)
    assert not faults(page)


def test_only_the_changed_settings_can_be_shown(page, cluster):
    cluster.run("config", "set", "mail.per_user", "7")
    visit(page, "options")
    page.get_by_label("Show only changed settings").check()
    expect(setting(page, "mail.per_user")).to_be_visible()
    expect(setting(page, "mail.per_address")).to_have_count(0)
