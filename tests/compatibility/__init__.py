"""The two compatibility promises as tests: what a release stored still opens, and programs written against it still work.

``releases/`` has a folder for each release, written by that release's own program (``record.py``). Never edit one to make a
test pass. The tests use only the command, HTTP and files, so moving or renaming a module does not affect them.
"""
