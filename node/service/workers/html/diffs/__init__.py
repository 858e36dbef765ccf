"""The one renderer of diffs, for commits, comparisons and pull requests.

A worker reads git's patch (``reading.py``), and colours it (``shown.py``). That result is the same
for all viewers. ``page.py`` and ``layout.py`` arrange it for one viewer, and need no git.
"""
