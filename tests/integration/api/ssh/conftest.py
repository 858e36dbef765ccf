from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.in_process.ssh_listener import SshSite, ssh_site
from tests.support.values.ssh import need


@pytest.fixture
async def here(tmp_path: Path) -> AsyncIterator[SshSite]:
    need("ssh")
    async with ssh_site(tmp_path) as made:
        yield made
