"""Tests that the errors of the surrounding code pass through the age library unchanged."""

import signal

import pytest

from node.cli.backup.stores.encryption import Encrypted, new_secret


class Interrupt(BaseException):
    """Stands for ``KeyboardInterrupt``."""


def interrupt(*_):
    raise Interrupt


def test_an_interruption_at_any_moment_does_not_look_like_damage():
    encryption = Encrypted(new_secret())
    stored = []
    encryption.encrypt([bytes(1024**2)], stored.append)

    def decrypt_until_interrupted():
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.001)
        while True:
            encryption.decrypt(stored, len)

    before = signal.signal(signal.SIGVTALRM, interrupt)
    try:
        for _ in range(20):
            with pytest.raises(Interrupt):
                decrypt_until_interrupted()
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


def test_an_error_of_the_last_write_is_raised():
    with pytest.raises(Interrupt):
        Encrypted(new_secret()).encrypt([b"short"], interrupt)
