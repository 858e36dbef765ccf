"""Every interleaving of people and reconciling jobs, over the decisions in ``node/outposts/decisions.py``.

python -m tests.simulation.outposts --moves 4 --outposts 1 --jobs 2
"""
