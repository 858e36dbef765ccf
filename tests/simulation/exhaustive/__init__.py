"""Explores every interleaving of the real protocol machines, within bounds (``bounds.py``), breadth
first.

It runs the actual voter and coordinator of ``node/protocol``, not a model. ``search.py`` explores
the cluster states of ``space.py``. Each state has one part per node (``parts.py``, ``local.py``).
``copying.py`` explains how time is abstracted away. ``history_variables.py`` and ``views.py`` check
the invariants of every state, and ``settling.py`` checks that the cluster can still settle.

    python -m tests.simulation.exhaustive --list
    python -m tests.simulation.exhaustive --bound takeover --seconds 600 --json

The search reports a shortest counterexample. States are compared in full, not by hash. The
abstractions allow more behavior than a real system:

- Timers fire in any order, at any time. Keepalives only postpone timers, so none are sent.
- A sent message may be delivered any number of times, or never.
- A crash can fall between any two outputs, and preserves any prefix of the pending writes.

Messages that can no longer have an effect are pruned, and tests compare small bounds with and
without this reduction. Every majority must be able to settle every quiescent state. In the bounds
with handovers, all nodes but any one must do so, or all of them if a set has fewer than three
voters.
"""
