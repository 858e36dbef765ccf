"""Tells the story of a review in the distribution's Firefox, through WebDriver BiDi.

    unshare --net sh -c 'ip link set lo up && python -m tests.browser.firefox'

It needs the package ``firefox-esr``. Firefox calls public hosts, so give it only loopback.
Playwright 1.66 sends a command that Firefox 153 lacks, so put Playwright 1.61 in ``PYTHONPATH``.
"""

import shutil
import sys
import tempfile
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

from tests.browser import reading_story
from tests.browser.chromium import NOTE_ARRIVAL, WAIT_MS
from tests.browser.examination import SIDEWAYS
from tests.support.cluster.lab import lab


def main():
    program = shutil.which("firefox-esr") or sys.exit("firefox-esr is not installed")
    expect.set_options(timeout=WAIT_MS / 2)
    errors = []
    with (
        tempfile.TemporaryDirectory() as folder,
        lab(nodes=1, access="tokens") as cluster,
        sync_playwright() as playwright,
        playwright.firefox.launch(channel="moz-firefox", executable_path=program) as browser,
    ):
        url = cluster.node(1).url

        def tab(person):
            context = browser.new_context(base_url=url, viewport={"width": 1280, "height": 800})
            context.add_cookies([{"name": "gitquorum", "value": person.cookie(), "url": url}])
            context.add_init_script(NOTE_ARRIVAL)
            page = context.new_page()
            page.on("pageerror", lambda error: errors.append(f"{page.url} throws {error}"))
            return page

        def examine(page):
            assert not page.evaluate(SIDEWAYS), page.url

        petra, rolf, work = reading_story.prepare(cluster, Path(folder))
        reading_story.tell(reading_story.Story(petra, rolf, work, tab(petra), tab(rolf), examine))
        assert not errors, errors
        sys.stdout.write(f"The story has passed in Firefox {browser.version}.\n")


if __name__ == "__main__":
    main()
