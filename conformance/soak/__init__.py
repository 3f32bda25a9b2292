"""The soak: every feature at once, through an upgrade and an hour of faults."""
