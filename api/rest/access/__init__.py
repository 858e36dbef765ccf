"""The routes for accounts, groups, tokens, rights, protection and quotas."""
