"""The front ends: git over HTTP and SSH, Git LFS, REST, GitHub's API and the web UI.

A front end parses a request, has it authorized (``authorization.py``), calls a service, and formats
the answer. ``server`` accepts the connections, and ``app.py`` passes each HTTP request to ``git``,
``lfs``, ``rest``, ``github`` or ``web``. The last two build on ``shared``, and neither imports the
other. ``forwarding`` sends a request on to a node that has the repository.

It may import ``node.service`` and the parts below it, but not ``cli``, ``runtime``, ``storage`` or
``broker``.
"""
