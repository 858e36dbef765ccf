"""A property test of everything that a cluster stores: random operations and faults, compared with a model after each step.

    machine.py    the Hypothesis state machine            rules/        the rules and checks, one file for each feature
    scenario.py   what a rule works with                  model.py      what users were told is stored
    cluster.py    requests, commands and faults           commits.py    the clients' Git objects
    disks.py      real storage on simulated time          limits.py     the product's limits, made small

To test a new feature, add its data to ``model.py``, and a file to ``rules/``.
"""
