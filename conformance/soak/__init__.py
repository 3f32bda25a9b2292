"""The soak: every feature at once, through an upgrade and two hours of faults."""
