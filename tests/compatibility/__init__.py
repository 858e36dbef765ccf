"""Tests compatibility with earlier releases: their data must still open, and their clients must
still work.

``releases/`` has a folder for each release, written by that release's own program (``record.py``).
Never edit those files to make a test pass. The tests use only the command, HTTP and files, so
moving or renaming a module does not affect them.

Only the latest release has a description of its interfaces. The tests check flags, settings, chart
values and log events by name, and the calls in ``calls.txt`` by exit code, status, headers, fields
and types. ``INTENDED_BREAKS`` in ``test_interface.py`` lists what was given up on purpose.

The fixtures' trash expires after ten years, and their CA after twenty. Their signed history fixes
the ports 10940 to 10966 and 11931 to 11944, which must be free. It also fixes the folder
``/var/tmp/gitquorum-fixture-backup``, which the tests create and remove. The rolling upgrade takes
the latest release from this repository's history, so a shallow clone skips it.
"""
