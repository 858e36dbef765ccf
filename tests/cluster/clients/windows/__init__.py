"""The client's commands with Windows' own Python, under Wine."""
