"""A property test of a cluster: random operations and faults, compared with a model after each
step.

    machine.py    the Hypothesis state machine            scenario.py      what a rule works with
    cluster.py    requests, commands and faults           commits.py       the clients' Git objects
    disks.py      real storage on simulated time          interleaving.py  several commands at once
    limits.py     the product's limits, made small      other_host.py    the target of push mirrors

It has two subjects. For *data*, ``model.py`` holds what users were told is stored, and ``rules/``
has the rules and checks, one file for each feature. To test a new feature, add to both. The subject
*rights* is in ``rights/``.

Three simulated nodes run the real routes, commands, journal and git storage. For *data*, these hold
after each step:

- The cluster shows the model, unless a failing exit code has announced the loss. The commands that
  it prints work.
- A refused request has changed nothing, and one that makes things smaller is not refused for size.
- No expiry or eviction has improved a combined status, and nothing has left the trash early.
- No pruning has removed the only copy of a lost write.
- Storage is at most twice the content, plus twice the size and 4 KiB for each write since the last
  ``sweep --now``.
- The target of a current push mirror has the repository's refs and large files. A mirror that is
  not current names a remedy that works.
- A mirror has sent nothing after an import, a restore or a rollback until it was resumed, and has
  discarded no foreign commit without a permit.

The temporary folder's file system must store times of creation, because nodes recognize a rollback
by them. A run fails if a rule never took effect. CI runs ``--quick``, which tries each rule once. A
finding prints its steps for ``--replay``, and ``--shrink`` shortens them.
"""
