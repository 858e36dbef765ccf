"""Tests company login with npm's oidc-provider.
Chromium runs without JavaScript, and a load balancer adds a path prefix."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.support.cluster.lab import lab
from tests.support.cluster.people import Person

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]

PROVIDER = Path(os.environ.get("GITQUORUM_TEST_OIDC") or Path(sys.prefix, "oidc"))


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch, browser: Browser) -> Iterator[str]:
    """Yields the public URL of three nodes that trust the OIDC provider.
    The account "ada" exists, but has no company login."""
    if not (PROVIDER / "node_modules/oidc-provider").is_dir():
        pytest.skip("oidc-provider is not installed; run: tools/browser oidc")
    command = ["node", Path(__file__).with_name("company.mjs"), PROVIDER]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as company:
        urls = json.loads(next(line for line in company.stdout if line.startswith("{")))
        corp = {"name": "corp", "url": urls["issuer"], "audience": "git", "client_id": "gitquorum"}
        corp |= {
            "client_secret": "a secret: 100%",
            "create_accounts": True,
            "groups": {"Web team": {"acme": "write"}},
        }
        monkeypatch.setenv("GITQUORUM_ISSUERS", json.dumps([corp]))
        with lab(access="tokens") as cluster:
            for number, node in enumerate(cluster.nodes, 1):
                node.config.write_text(f'public_url = "{urls["site"]}"\n{node.config.read_text()}')
                cluster.kill(number)
                cluster.start(number)
            cluster.wait_well()
            print(json.dumps([node.url for node in cluster.nodes]), file=company.stdin, flush=True)
            Person.add(cluster, "ada", admin=True)
            yield urls["site"]


def log_in(page: Page, name: str) -> None:
    page.fill("[name=login]", name)
    page.press("[name=login]", "Enter")


def test_a_user_can_sign_in_through_a_real_oidc_provider(browser: Browser, site: str) -> None:
    with browser.new_context(java_script_enabled=False) as context:
        page = context.new_page()
        page.goto(f"{site}/-/sign-in?next=/-/account")
        page.click("text=Sign in with corp")
        log_in(page, "carol")
        expect(page.locator("main h1")).to_have_text("carol")
        expect(page.locator("tr", has_text="acme")).to_contain_text("write")
        assert page.url == f"{site}/-/account"

        page.fill("#name", "laptop")
        page.click("text=Create token")
        expect(page.get_by_role("alert")).to_contain_text("confirm with corp first")
        with context.expect_page() as opened:
            page.get_by_role("link", name="confirm with corp").click()
        log_in(opened.value, "carol")
        expect(opened.value.locator("main h1")).to_have_text("Confirmed")
        opened.value.close()
        page.click("text=Create token")
        expect(page.locator("main pre")).to_contain_text("gqt_")

        context.clear_cookies()
        page.goto(f"{site}/-/sign-in")
        page.click("text=Sign in with corp")
        log_in(page, "ada")
        expect(page.get_by_role("alert")).to_contain_text("the name ada is taken")
