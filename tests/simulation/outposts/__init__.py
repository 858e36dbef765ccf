"""Explores every interleaving of user actions and reconciliation jobs. The jobs run the real
``node/outposts/decisions.py``.

python -m tests.simulation.outposts --moves 4 --outposts 1 --jobs 2
"""
