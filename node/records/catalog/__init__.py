"""The lists of repositories and nodes in ``gitquorum/access``, and the pure functions that change
them."""
