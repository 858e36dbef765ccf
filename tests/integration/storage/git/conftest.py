"""A store on a real disk."""

from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import patch

import pytest

from node.storage.git.packs import repacker
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects


@pytest.fixture
async def objects(tmp_path: Path) -> AsyncIterator[DiskObjects]:
    store = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0))
    # At low priority, git would take seconds while other tests run.
    with patch.object(repacker, "NICE", 0):
        yield store
    await store.close()
