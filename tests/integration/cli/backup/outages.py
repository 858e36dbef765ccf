"""Makes one step of a restore fail as if something were unavailable."""

from contextlib import contextmanager
from unittest.mock import patch

import pytest

from node.cli.client.errors import CommandError, Exit


@contextmanager
def outage_in(owner, method, applies=lambda *_: True):
    original = getattr(owner, method)

    def fail(self, *arguments):
        if applies(*arguments):
            raise CommandError("it does not answer", Exit.UNAVAILABLE)
        return original(self, *arguments)

    with patch.object(owner, method, fail), pytest.raises(CommandError) as raised:
        yield
    assert raised.value.code is Exit.UNAVAILABLE
