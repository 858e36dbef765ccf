"""The machine that a node runs on: requirements, clock, load, disk encryption."""
