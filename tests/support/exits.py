"""Checks how a command fails."""

from contextlib import contextmanager

import pytest

from node.cli.client.errors import CommandError


@contextmanager
def refused(code, match=None):
    with pytest.raises(CommandError, match=match) as error:
        yield
    assert error.value.code is code
