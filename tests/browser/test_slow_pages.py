"""A browser shows a slow page's preview, and then only the complete page."""

import os

import pytest
from playwright.sync_api import expect

from tests.browser.chromium import tab
from tests.support.cluster.harness import Work
from tests.support.cluster.lab import lab
from tests.support.slow_git import SlowGit


@pytest.mark.long
def test_a_slow_blame_completes_itself_with_and_without_javascript(browser, tmp_path, monkeypatch):
    slow = SlowGit(tmp_path / "bin")
    monkeypatch.setenv("PATH", f"{slow.path}:{os.environ['PATH']}")
    with lab(nodes=1) as cluster:
        url = cluster.node(1).url
        cluster.create("acme/web")
        work = Work.init(tmp_path / "work")
        for name in "with.py", "without.py":
            (work.path / name).write_text("".join(f"print({n})\n" for n in range(1, 300)))
        work.git("add", ".")
        work.git("commit", "-m", "The subject")
        work.git("push", f"{url}/acme/web.git", "HEAD:main")

        for name, scripts in ("with.py", True), ("without.py", False):
            with tab(browser, url, java_script_enabled=scripts) as page:
                slow.hold("blame")
                page.goto(f"/acme/web/blame/main:{name}#L200", wait_until="commit")
                expect(page.get_by_text("This page completes itself")).to_be_visible()
                expect(page.locator(".pending .code")).to_contain_text("print(299)")
                slow.release()
                page.wait_for_load_state()
                expect(page.get_by_text("The subject")).to_be_attached()
                expect(page.locator(".pending")).to_be_hidden()
                expect(page.locator("#L200")).to_be_in_viewport()
