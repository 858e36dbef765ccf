"""Reads the pull requests of a repository on GitHub, which allows 5,000 requests an hour.

REST lists the pull requests, and the comments of the whole repository, 100 at a time. It has no
such list of reviews, so GraphQL supplies the rest for many pull requests at once.
"""

from node.cli.importing.pulls.github.source import GithubPulls

__all__ = ["GithubPulls"]
