"""Pure state machines that turn events into effects, with no clock, randomness or I/O. ``docs/rules.md`` lists their rules."""
