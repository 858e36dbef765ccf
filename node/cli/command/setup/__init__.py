"""``gitquorum setup``, and the other commands for a node that runs as a service.

setup       the command, and the order of its steps
plan        the options, and the plan that they ask for
restoring   the restore that follows the first start
summary     the first admin, and what to do next
"""
