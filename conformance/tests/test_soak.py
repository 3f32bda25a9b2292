"""The soak's checkers, each with a history that it must reject."""

import pytest
from soak.ledger import STALL_MAX_S, Ledger, Sends
from soak.resources import DISK, FILES, MEMORY, levels_off
from soak.restore import differences
from soak.streams import DELAY_S, REMOTING, Reader, Stream

ALL = list(range(10))


def ledger_of(arrivals, kind="normal", unknown=(), at=DELAY_S, **reader):
    stream = Stream("test", REMOTING, kind, ())
    ledger = Ledger(Sends(stream, dict.fromkeys(ALL, 0.0), set(ALL) - set(unknown)), Reader("test", REMOTING, **reader))
    for number in arrivals:
        ledger.record(number, stream.body(number), at)
    return ledger


@pytest.mark.parametrize("ledger", [
    ledger_of(ALL + ALL, mode="orderly"),
    ledger_of(reversed(ALL)),
    ledger_of([1, 0, *ALL], mode="orderly"),
    ledger_of(ALL[1:], unknown=[0]),
    ledger_of([8, *ALL], unknown=[0], mode="orderly"),
    ledger_of([0, 5], every=5),
    ledger_of(set(ALL) - {3}, "transaction"),
    ledger_of(ALL, "timer"),
])
def test_legal_histories_pass(ledger):
    assert ledger.violations() == []


@pytest.mark.parametrize(("ledger", "violation"), [
    (ledger_of(ALL[:-1]), "1 acknowledged but not delivered: [9]"),
    (ledger_of([*ALL, 10]), "1 delivered but never sent: [10]"),
    (ledger_of(ALL, "transaction"), "1 delivered but rolled back: [3]"),
    (ledger_of([0, 1, 5], every=5), "1 delivered despite the filter: [1]"),
    (ledger_of(ALL, "timer", at=DELAY_S - 1), f"10 delivered early: {ALL}"),
    (ledger_of([8, *ALL], "fifo", mode="orderly"), "1 out of order: [0]"),
    (ledger_of([9, *ALL], "sessions", mode="wildcard"), "1 out of order: [1]"),
])
def test_broken_histories_fail(ledger, violation):
    assert ledger.violations() == [violation]


def test_a_repeat_with_another_body_fails():
    ledger = ledger_of(ALL)
    ledger.record(4, ledger.stream.body(5), DELAY_S)
    assert ledger.violations() == ["1 altered: [4]"]


def test_a_stream_must_make_progress_from_start_to_end():
    assert not ledger_of(ALL).stalls(end=STALL_MAX_S)
    assert ledger_of(ALL).stalls(end=2 * STALL_MAX_S)
    assert ledger_of(ALL, at=STALL_MAX_S + 1).stalls(end=STALL_MAX_S + 2)
    assert ledger_of(ALL, unknown=ALL).stalls(end=STALL_MAX_S)


@pytest.mark.parametrize("resource", [MEMORY, FILES, DISK])
def test_a_leak_fails_but_warming_up_and_peaks_do_not(resource):
    assert not levels_off(resource, [20 + minute / 2 for minute in range(60)])
    assert levels_off(resource, [min(5 * minute, 30) + (100 if minute > 55 else minute % 3) for minute in range(60)])


def test_a_disk_that_stays_nearly_full_fails():
    assert not levels_off(DISK, [75] * 60)


def test_a_restore_must_have_exactly_the_same_items():
    live = {("message", 0): "a", ("user", "shop"): "b"}
    assert not differences(live, dict(live))
    for restored in ({("message", 0): "a"}, live | {("message", 1): "c"}, live | {("message", 0): "c"}):
        assert len(differences(live, restored)) == 1
