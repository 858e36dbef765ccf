"""This folder's tests share one cluster, one browser and one process, so no test may change data
that another test reads."""

import json
import os
from collections.abc import Iterator
from contextlib import ExitStack
from unittest.mock import patch

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.browser.chromium import CHROMIUM, MISSING, WAIT_MS, chromium, tab
from tests.browser.other_host import other_host
from tests.browser.scene import Scene, arrange
from tests.support.cluster.lab import lab

expect.set_options(timeout=WAIT_MS / 2)


@pytest.fixture(scope="package")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    if not CHROMIUM:
        pytest.skip(MISSING)
    with ExitStack() as stack:
        host = stack.enter_context(other_host())
        with patch.dict(os.environ, GITQUORUM_MIRROR_TARGETS=json.dumps([host.url])):
            cluster = stack.enter_context(lab(access="tokens"))
        yield arrange(cluster, host, tmp_path_factory.mktemp("scene"))


@pytest.fixture(scope="package")
def browser(scene: Scene) -> Iterator[Browser]:
    with chromium() as made:
        yield made


@pytest.fixture
def page(browser: Browser, scene: Scene) -> Iterator[Page]:
    """A tab in which an admin is signed in."""
    with tab(
        browser, scene.url, scene.session, permissions=["clipboard-read", "clipboard-write"]
    ) as made:
        yield made
