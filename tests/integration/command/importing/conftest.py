import tempfile

import pytest

from node.command.repo.importing import repository


@pytest.fixture(autouse=True)
def private_folders(tmp_path, monkeypatch):
    """Uses private cache and temporary folders, because an import may leave its copy of the source in either folder."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


@pytest.fixture(autouse=True)
def quick_imports(monkeypatch):
    """Raises the time limit for a one-push import, so that the number of pushes does not depend on machine load."""
    monkeypatch.setattr(repository, "QUICK_S", 600)
