"""Consensus, as pure state machines that turn events into effects.

It has no clock, randomness or I/O. ``RULES.md`` lists its rules, and ``cluster/replica`` performs
its effects.

It imports no other part.
"""
