"""Who may do what: accounts, groups, tokens, rights and protection rules, as pure functions of the
records in ``gitquorum/access``."""
