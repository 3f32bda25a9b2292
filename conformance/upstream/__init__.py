"""RocketMQ's own test suites and admin tools, run against Trireme."""
