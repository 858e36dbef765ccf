"""The command groups. Each module parses the options of one group, and calls the rest of ``node.command``."""
