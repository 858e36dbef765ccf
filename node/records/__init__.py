"""The records of accounts, rights, repositories and pull requests, and the pure functions that
judge and edit them.

Nothing here reads a clock, a disk or the network. The services supply the facts.

It may import ``common`` and ``protocol``.
"""
