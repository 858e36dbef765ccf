"""Explores every interleaving of the real protocol machines, within bounds (``bounds.py``), breadth
first.

It runs the actual voter and coordinator of ``node/protocol``, not a model. ``search.py`` explores
the cluster states of ``space.py``. Each state has one part per node (``parts.py``, ``local.py``).
``copying.py`` explains how time is abstracted away. ``history_variables.py`` and ``views.py`` check
the invariants of every state, and ``settling.py`` checks that the cluster can still settle.
``tests/README.md`` explains the abstractions and reductions.

    python -m tests.simulation.exhaustive --list
    python -m tests.simulation.exhaustive --bound takeover --seconds 600 --json
"""
