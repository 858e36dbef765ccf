from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.kit.ssh import need
from tests.kit.ssh_listener import SshSite, ssh_site


@pytest.fixture
async def here(tmp_path: Path) -> AsyncIterator[SshSite]:
    need("ssh")
    async with ssh_site(tmp_path) as made:
        yield made
