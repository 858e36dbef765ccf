"""The distribution's Chromium, and tabs that note whatever a page must not do."""

import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from playwright.sync_api import Browser, ConsoleMessage, Dialog, Page, Request, sync_playwright

CHROMIUM = next(filter(None, map(shutil.which, ("chromium-headless-shell", "chromium", "chromium-browser"))), None)
"""The first is the same browser without its windows, and takes less processor time."""
MISSING = "Chromium is not installed; run: tools/browser"
WAIT_MS = 60_000


@contextmanager
def chromium(environment: Mapping[str, str] | None = None) -> Iterator[Browser]:
    """Meanwhile this thread can run no event loop of its own."""
    assert CHROMIUM, MISSING
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--disable-gpu"], env=environment)
        try:
            yield browser
        finally:
            browser.close()


@contextmanager
def tab(browser: Browser, url: str, cookie: str = "", **options: Any) -> Iterator[Page]:
    """Fails at its end after an error in the console, a script's alert, or a request to anywhere but ``url``."""
    wrong: list[str] = []

    def logged(message: ConsoleMessage) -> None:
        own_status = message.location["url"] == page.url and message.text.startswith("Failed to load resource")
        if message.type in ("error", "warning") and not own_status:  # whoever opens a page checks its status
            wrong.append(f"{page.url}: the console says {message.text} ({message.location['url']})")

    def asked(request: Request) -> None:
        if not request.url.startswith(f"{url}/"):
            wrong.append(f"{page.url} asks for {request.url}")

    def alerted(dialog: Dialog) -> None:
        wrong.append(f"{page.url} runs a script that says {dialog.message}")
        dialog.dismiss()

    with browser.new_context(base_url=url, **{"viewport": {"width": 1280, "height": 800}, **options}) as context:
        context.set_default_timeout(WAIT_MS)
        context.add_cookies([{"name": "gitquorum", "value": cookie, "url": url}] if cookie else [])
        context.on("request", asked)
        page = context.new_page()
        page.on("console", logged)
        page.on("dialog", alerted)
        page.on("pageerror", lambda error: wrong.append(f"{page.url} throws {error}"))
        yield page
    assert not wrong, "\n".join(wrong)
