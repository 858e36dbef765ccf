"""Explores every interleaving of users and reconciling jobs, using the decisions in ``node/outposts/decisions.py``.

python -m tests.simulation.outposts --moves 4 --outposts 1 --jobs 2
"""
