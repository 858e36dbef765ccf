"""Runs the real protocol code in virtual time, under seeded faults.

A seed selects message faults, crashes, torn writes, clock jumps and lost or rolled-back disks, with
profiles that make rare states common. The invariants in ``scenarios/invariants.py`` are checked
after every step. When the faults stop, all nodes must converge and accept writes. A run fails if
any kind of fault never fires. ``python -m tests.simulation.replay --seed 7`` prints one schedule.

- One schedule in ten has slow disks, stalls and paused processes, and little else. In all schedules
  with keepalives, a refusal must be justified (``scenarios/refusals.py``).
- One in twenty has links of 2 to 20 Mbit/s and large pushes (``networks.py``). Messages and
  downloads queue behind each other, but keepalives and catch-up use no bandwidth. Each peer may be
  sent 1.4 times the pushed bytes, plus 16 kB for each request, and no push may fail. If pushes
  arrive at several nodes, the factor is four, and a push may be aborted in a way that the service
  repeats.
- Another one in twenty cuts links for up to 2 s of every 5 s. No push may then be unknown, and each
  must be answered within 2 s of the outage's end.
- In 70% of the schedules, nodes delegate pushes to the owner of the round, often in a burst during
  which that owner crashes.

``--handovers`` runs only the profiles that change the voters among four to seven nodes. They have
no large files, and the members do not change. ``--regions`` adds bounded reads at nodes without a
vote.
"""
