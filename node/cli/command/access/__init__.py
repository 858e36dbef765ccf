"""Commands that show and change accounts, groups, tokens and rights, with one module for each
kind."""
