"""Reads the people and teams of an organization or a user on GitHub.

It costs two requests for each person and each team, and three for each repository.
"""

from node.cli.importing.people.github.reading import read

__all__ = ["read"]
