"""Pure state machines that turn events into effects, with no clock, randomness or I/O. ``RULES.md``
lists their rules."""
