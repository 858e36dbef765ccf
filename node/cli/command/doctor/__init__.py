"""``gitquorum doctor``: finds problems, and prints how to fix each one."""
