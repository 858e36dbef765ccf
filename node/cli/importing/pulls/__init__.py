"""Copies the pull requests of a repository on GitHub or Gitea, with their comments, reviews and
commits."""
