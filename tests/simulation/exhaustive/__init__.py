"""Explores every interleaving of the real protocol machines, within bounds (``bounds.py``), breadth first.

It runs the voter and coordinator of ``node/protocol`` themselves, not a model of them. ``search.py`` explores a ``space.py`` of
whole clusters. A cluster consists of ``parts.py``, one for each node, and each part is a ``local.py``. ``copying.py`` explains
how time is left out. ``history_variables.py`` and ``views.py`` check what must be true in every state, ``settling.py`` what
must be possible from it. ``docs/verification.md`` explains the abstractions and reductions.

    python -m tests.simulation.exhaustive --list
    python -m tests.simulation.exhaustive --bound takeover --seconds 600 --json
"""
