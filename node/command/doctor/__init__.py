"""``gitquorum doctor``: finds problems, and prints how to fix each one.

A check is a function that returns findings and changes nothing. Each module covers one subject;
``run`` lists them. The checks that the cluster page shares are in ``node/checks``.
"""
