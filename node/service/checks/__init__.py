"""Judges what nodes report, for ``doctor`` and the cluster page.

A check here contacts nothing. ``doctor`` passes it the answers of all nodes, and the page passes
what one node knows. Checks that probe machines or compare nodes are in
``node/cli/diagnose/doctor``.
"""
