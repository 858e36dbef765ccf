"""Copies the releases of a repository on GitHub, Gitea or GitLab, with their files.
``copier.py`` leads."""
