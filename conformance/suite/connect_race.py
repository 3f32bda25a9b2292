"""Recognizes a race in the C++ core, between a producer's first send and its first heartbeat."""

import re

FAILED_TRY = "send failed of times:"


def send_failed_while_connecting(logged: str) -> str | None:
    """One try gave up on the heartbeat's lock, and all tries failed before its connection was established."""
    locked_out = re.search(r"GetTransport of:(\S+) get timed_mutex timeout", logged)
    if not locked_out or "loseTransport of" in logged:
        return None
    connected_at = logged.find(f"connect server with addr:{locked_out[1]} success")
    is_race = locked_out.start() < logged.find(FAILED_TRY) <= logged.rfind(FAILED_TRY) < connected_at
    return "it failed a send while its first connection was being opened" if is_race else None
