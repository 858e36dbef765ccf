"""Plants bugs by removing one rule at a time from the real core, and measures how many schedules it
takes to find each bug."""
