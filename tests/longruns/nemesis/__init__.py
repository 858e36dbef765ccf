"""Runs real nodes, a real broker and real git under faults, records what clients see, and checks
the record offline.

``history.py`` records operations, and ``checks/`` judges them. Run it with ``python -m
tests.longruns.nemesis --minutes 10 --seed 1``.

Nine clients use three nodes while faults hit processes, disks, clocks, the network and the broker.
Full disks need root, and slow disks and clock faults need a C compiler. A seed fixes the faults,
but not their timing. Every second repository uses SHA-256. Stock git goes through a load balancer
that drops its connection, so that curl sends the POST again. Some of those copies reach an isolated
node while another user undoes the push (``repeats.py``). Independent checkers then verify these:

- All histories match, and have every acknowledged push once. No refused push is ever read.
- Each repository, as a whole, is linearizable (Wing and Gong's search, with Lowe's optimizations).
  An unknown write may take effect at any later time, or never.
- Refs, objects and certificates are valid on every disk.
- Every refusal was justified, and git has reported nothing false.
- No ``git push`` is written twice.

A run also fails on an internal error, an inconclusive search or a fault that never fired. It then
keeps its histories and logs. It waits for the backfill of history between two losses of a disk,
because old history would otherwise be lost.

With ``--no-broker``, the nodes use the direct transport. Other options add workloads:

- ``--pulls`` races merges with vetoes and pushes, asks for automatic merges with code owners, sends
  mail to a server that comes and goes, and lets readers push proposals.
- ``--placement`` keeps three copies on five nodes, changes the members, and renames repositories.
  Each repository must end on the voters that placement wants, and each certificate is checked
  against the voters in force. Repositories that are deleted and created again are not compared
  version by version.
- ``--grants`` grants and revokes access. A read must succeed once its grant is acknowledged, and
  fail ``access_max_age_s`` after its revocation is.
- ``--regions`` adds three nodes behind a link that is delayed and cut. ``--outposts`` adds two
  repositories with an outpost, whose acknowledged commits must all end at home.
"""
