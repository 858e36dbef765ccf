"""``gitquorum repo import``: copies a repository from any other Git server, as one change."""
