"""The checks of ``gitquorum doctor``.

A check is a function that returns findings and changes nothing. Each module covers one subject.
The checks that the cluster page shares are in ``node/service/checks``.
"""
