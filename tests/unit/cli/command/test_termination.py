"""An import that is told to end gets to clean up."""

import signal

import pytest

from node.cli.command.repo import imports
from tests.support.fakes.command_cluster import Recorder


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_terminated_import_is_interrupted(monkeypatch, number):
    def terminated(*_):
        assert callable(signal.getsignal(number)), "the signal would end the tests"
        signal.raise_signal(number)

    monkeypatch.setattr(imports, "import_repository", terminated)
    before = signal.signal(number, signal.SIG_DFL)
    try:
        with pytest.raises(KeyboardInterrupt):
            imports.import_("http://127.0.0.1:1", "source.git", "acme/web", Recorder())
        assert signal.getsignal(number) is signal.SIG_DFL
    finally:
        signal.signal(number, before)
