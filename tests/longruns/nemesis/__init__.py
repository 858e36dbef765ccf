"""Runs real nodes, a real broker and real git under faults, records what clients see, and checks
the record offline.

``history.py`` records operations, ``linearizability.py`` and ``chains.py`` check them, and
``replicas.py`` checks the disks. The other modules drive the cluster. Run it with ``python -m
tests.longruns.nemesis --minutes 10 --seed 1``.
"""
