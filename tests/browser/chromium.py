"""Launches the distribution's Chromium, and opens tabs that record forbidden page behavior."""

import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urldefrag

from playwright.sync_api import Browser, ConsoleMessage, Dialog, Page, Request, sync_playwright

CHROMIUM = next(
    filter(None, map(shutil.which, ("chromium-headless-shell", "chromium", "chromium-browser"))),
    None,
)
"""Prefers the headless shell, which is Chromium without windows and uses less CPU."""
MISSING = "Chromium is not installed; run: tools/browser"
WAIT_MS = 60_000
NOTE_ARRIVAL = """addEventListener("pageshow", ({persisted}) => {
    document.documentElement.dataset.arrival = persisted ? "restored" : "loaded";
})"""


@contextmanager
def chromium(environment: Mapping[str, str] | None = None) -> Iterator[Browser]:
    """Launches the browser, with the back/forward cache on, as users have it.
    While the browser is open, this thread cannot run another event loop."""
    assert CHROMIUM, MISSING
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=Path(__file__).with_name("without_netlink.py"),
            # The headless shell needs a switch of its own for that cache.
            args=["--disable-gpu", "--enable-bfcache"],
            ignore_default_args=["--disable-back-forward-cache"],
            env={**(environment or os.environ), "CHROMIUM": CHROMIUM},
        )
        try:
            yield browser
        finally:
            browser.close()


def press(page: Page, name: str) -> None:
    """Presses the button of this name, and waits for the next page."""
    with page.expect_navigation():
        page.get_by_role("button", name=name, exact=True).click()


def back(page: Page) -> bool:
    """Presses Back, and returns whether the page has come from the back/forward cache.
    ``Page.go_back`` alone would wait for a load event, which such a page does not fire."""
    page.evaluate("delete document.documentElement.dataset.arrival")
    page.go_back(wait_until="commit")
    return page.get_attribute("html[data-arrival]", "data-arrival") == "restored"


@contextmanager
def tab(browser: Browser, url: str, cookie: str = "", **options: Any) -> Iterator[Page]:
    """Yields a tab.
    Fails on exit if there was a console error, a script's alert, or a request outside ``url``."""
    wrong: list[str] = []

    def logged(message: ConsoleMessage) -> None:
        is_own = urldefrag(message.location["url"]).url == urldefrag(page.url).url
        own_status = is_own and message.text.startswith("Failed to load resource")
        # A test may end a session or stop a node while a page is still fetching its count.
        is_late_count = "/-/pulls/count" in message.location["url"] and any(
            cause in message.text for cause in ("401", "503", "net::")
        )
        # The caller checks the page's HTTP status.
        if message.type in ("error", "warning") and not (own_status or is_late_count):
            wrong.append(f"{page.url}: the console says {message.text} ({message.location['url']})")

    def asked(request: Request) -> None:
        if not request.url.startswith(f"{url}/"):
            wrong.append(f"{page.url} asks for {request.url}")

    def alerted(dialog: Dialog) -> None:
        wrong.append(f"{page.url} runs a script that says {dialog.message}")
        dialog.dismiss()

    with browser.new_context(
        base_url=url, **{"viewport": {"width": 1280, "height": 800}, **options}
    ) as context:
        context.set_default_timeout(WAIT_MS)
        context.add_cookies([{"name": "gitquorum", "value": cookie, "url": url}] if cookie else [])
        context.add_init_script(NOTE_ARRIVAL)
        context.on("request", asked)
        page = context.new_page()
        page.on("console", logged)
        page.on("dialog", alerted)
        page.on("pageerror", lambda error: wrong.append(f"{page.url} throws {error}"))
        yield page
    assert not wrong, "\n".join(wrong)
