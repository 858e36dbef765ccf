"""Three nodes serve a build farm for a long time, while an operator does routine work.

In the first half, a fourth node joins and leaves, and the nodes restart in turn. A rename, a sweep,
``access export``, a backup and its restore, ``audit`` and ``verify`` follow. Their results are
compared with what the jobs were told. No job may fail, and a request may fail only during the
restart.

The run then compares the medians of the first and the last third of its second half. The memory of
a node's main process may grow by 4%, its descriptors by 15%, and the time of a job by 25%. Keep the
machine's other load steady meanwhile. A run of under 30 minutes only prints these figures.
"""
