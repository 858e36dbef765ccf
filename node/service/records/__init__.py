"""Edits the accounts, the rights, and the lists of nodes and repositories, which are stored in
``gitquorum/access``."""
