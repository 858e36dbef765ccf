"""The lists of repositories and nodes in ``gitquorum/access``, and their changes, as pure functions."""
