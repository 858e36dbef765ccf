"""Tests ``make install`` and ``make rollback``."""
