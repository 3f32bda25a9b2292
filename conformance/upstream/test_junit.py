"""RocketMQ's JUnit suites. Each of their tests is a subtest here, and one that fails runs once more on its own."""

import collections

import pytest

from .exclusions import REASONS
from .junit import Suite
from .routes import add_groups, route_addresses


@pytest.mark.counts_subtests
@pytest.mark.timeout(3 * 3600)
@pytest.mark.parametrize("kind", [pytest.param(kind, marks=pytest.mark.case(name=kind)) for kind in ("e2e", "grpc", "test")])
def test_suite(cluster, kind, module, pytestconfig, subtests, record_property):
    suite, options = Suite(kind, module, cluster), pytestconfig.option
    classes = [name for name in suite.classes() if not options.only or any(part in name for part in options.only)]
    assert classes, f"{module}/target/test-classes has no matching test class"
    # RocketMQ's proxy creates no topics, and limits delays to a day.
    cluster.up(settings=["autoCreateTopicEnable=false", "timerMaxDelaySec=86400"] if kind == "grpc" else [])
    # `test` expects three brokers. The order checks of `e2e` tell queues apart by id alone, so it needs a single one.
    add_groups(cluster, 2 if kind == "test" else 0)
    print(f"\n{len(classes)} classes; routes name {', '.join(route_addresses(cluster).values())}")
    # A test fails twice if its teardown fails too.
    results = {(result.name, result.outcome): result for result in suite.run(classes, options.junit_jobs)}
    assert results, "the classes have no tests"
    counts = collections.Counter()
    for (name, outcome), result in sorted(results.items()):
        detail = REASONS.get(name, result.detail)[:300]
        if outcome == "failed" and "#" in name:
            record_property("retried", f"{name}: {detail}")
            if [again.outcome for again in suite.run([name], 1) if again.outcome != "excluded"] == ["passed"]:
                outcome = "passed, 2nd"
        counts[outcome] += 1
        print(f"{outcome:12}{name.removeprefix('org.apache.rocketmq.')}  {detail}".rstrip())
        with subtests.test(name):
            if outcome in ("excluded", "disabled"):
                pytest.skip(detail)
            assert outcome.startswith("passed"), detail
    print(f"\n{counts['excluded']} excluded, {counts['disabled']} disabled upstream, {counts['passed, 2nd']} needed a second attempt")
