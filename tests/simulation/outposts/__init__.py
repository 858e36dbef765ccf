"""Explores every interleaving of user actions and reconciliation jobs. The jobs run the real
``node/service/outposts/decisions.py``.

python -m tests.simulation.outposts --moves 4 --outposts 1 --jobs 2

The search has one branch, and commits, force pushes or deletions at any end. It checks that no
commit is lost, no move is repeated, and the ends converge. Rights, large files, push times and
removal are tested on real nodes instead.
"""
