"""Brings an owner's people and teams from GitHub or Gitea, with their roles and SSH keys."""
