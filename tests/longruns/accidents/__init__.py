"""Tests recovery from operator errors.
Each seed damages a cluster, then repairs it using only the advice of ``doctor``.

Even seeds use a local cluster of one to five nodes, or two regions. Odd seeds use machines that
``setup`` founds and grows, where a command sees only its own machine's files. Clients push during
the accidents. After each round, a seed runs only the commands that ``doctor`` prints, and frees
disk space. It checks that no push was acknowledged on a history that lacks an earlier one, that the
cluster ends healthy without its dead nodes, and that ``doctor`` announced each lost push.

The simulation runs the real commands and routes, with journals, objects and the network in memory.
``--real`` uses processes, ``--trace`` prints a seed's steps, and ``--without FIX`` removes one fix.
"""
