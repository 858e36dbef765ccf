"""A property test of a cluster: random operations and faults, compared with a model after each
step.

    machine.py    the Hypothesis state machine            scenario.py      what a rule works with
    cluster.py    requests, commands and faults           commits.py       the clients' Git objects
    disks.py      real storage on simulated time          interleaving.py  several commands at once
    limits.py     the product's limits, made small      other_host.py    the target of push mirrors

It has two subjects. For *data*, ``model.py`` holds what users were told is stored, and ``rules/``
has the rules and checks, one file for each feature. To test a new feature, add to both. The subject
*rights* is in ``rights/``.
"""
