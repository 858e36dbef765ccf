"""Runs real nodes, a real broker and real git under faults, records what clients see, and checks it with pure functions.

``history.py`` records the operations, ``linearizability.py`` and ``chains.py`` check it, and ``replicas.py`` checks the disks.
The other modules drive the cluster. Run it with ``python -m tests.longruns.nemesis --minutes 10 --seed 1``.
"""
