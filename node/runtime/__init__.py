"""Builds one node from the other parts, starts its background jobs, and reports on it.

``serve.py`` creates the adapters and the front end, and ``runtime.py`` connects the components. No
decision about a request or a repository is made here.

It may import every part except ``cli``.
"""
