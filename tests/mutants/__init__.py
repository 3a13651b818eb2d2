"""Mutation testing: plant faults by lot, and count those that the default tests miss."""
