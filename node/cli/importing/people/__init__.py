"""Brings an owner's people and teams from GitHub or Gitea, with their roles and SSH keys.

``transfer.py`` has the steps. A host's module reads a ``Roster``, the plan gives each person and
team a name here, and ``marks.py`` remembers the result in the cluster.
"""
