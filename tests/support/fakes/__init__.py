"""Fakes of the ports, for tests: network, objects, clock, and a journal in memory."""
