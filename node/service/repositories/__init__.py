"""Creates, renames, forks, deletes and exports repositories."""
