"""Follows the README's steps in RabbitMQ's management UI."""

import re

from playwright.sync_api import expect

from broker.topology import INSPECT_QUEUE, OPERATOR
from tests.browser.chromium import WAIT_MS, chromium
from tests.support.waiting import wait

ROUTING_KEY = re.compile(r"Routing Key\s+node-\d\.node-\d\.(\w+)")


def watch(url, password, push):
    """Returns the kinds of the messages that the page shows for ``push()``, in order."""
    with chromium() as browser:
        page = browser.new_page()
        page.set_default_timeout(WAIT_MS)
        page.on("dialog", lambda dialog: dialog.accept())
        page.goto(url)
        page.fill("[name=username]", OPERATOR)
        page.fill("[name=password]", password)
        page.get_by_role("button", name="Login").click()
        page.get_by_role("link", name="Queues").first.click()
        page.get_by_role("link", name=INSPECT_QUEUE).click()
        page.get_by_role("heading", name="Purge").click()
        page.get_by_role("button", name="Purge Messages").click()
        expect(page.get_by_text("Queue purged")).to_be_visible(timeout=WAIT_MS)
        page.get_by_text("Close", exact=True).click()
        push()
        page.get_by_role("heading", name="Get messages").click()
        page.fill("[name=count]", "10")

        def shown():
            page.get_by_role("button", name="Get Message(s)").click()
            page.wait_for_selector("#msg-wrapper .box")
            kinds = ROUTING_KEY.findall(page.inner_text("#msg-wrapper"))
            return kinds if kinds.count("commit") >= 2 else None

        return wait(shown, 60, "the page shows the commit messages")
