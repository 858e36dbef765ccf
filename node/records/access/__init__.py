"""Who may do what: accounts, groups, tokens and rights, as pure functions of the records in
``gitquorum/access``."""
