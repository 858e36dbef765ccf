"""A synchronous client of a cluster, shared by the commands, backups and imports.

rest, writes    requests to a node, and the outcome of a write
records         access records; ``patches`` and ``renames`` compute changes to them
sending         pushes of any size; ``uploads`` sends large files
errors          the failure of an operation, with its exit code
progress        how an operation reports to its caller, because nothing here prints
"""
