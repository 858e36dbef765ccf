from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.support.in_process.ssh_listener import SshSite, children, ssh_site
from tests.support.values.ssh import need
from tests.support.waiting import wait


@pytest.fixture(autouse=True)
def _no_earlier_connections() -> None:
    """Tests inspect the children of the fork server, which is kept from earlier tests."""
    left = children()
    if left:
        for child in left:
            with suppress(psutil.NoSuchProcess):
                child.kill()
        wait(lambda: not children(), what="the processes of earlier connections have ended")


@pytest.fixture
async def here(tmp_path: Path) -> AsyncIterator[SshSite]:
    need("ssh")
    async with ssh_site(tmp_path) as made:
        yield made
