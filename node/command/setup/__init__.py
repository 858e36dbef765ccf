"""``gitquorum setup``: turns this machine into a node that runs as a service.

setup       the command, and the order of its steps
plan        what the command line asks for
folder      what an earlier run has left, and the node's files
checks      what must hold before anything is changed
service     the user, the folder and the unit: the only steps that run as root
waiting     the waits for the node to serve and to join
summary     the first admin, and what to do next
"""
