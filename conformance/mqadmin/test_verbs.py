"""Each call of RocketMQ's mqadmin. A call depends on those before it, so selecting one also runs them."""

import contextlib

import pytest
from compare import comparable, told_apart
from runner.installs import MAVEN, install_client, locked
from story import Story
from suite import reference
from suite.binary import ROOT
from suite.clients import choose
from tool import VERSIONS
from verbs import verbs_of

REFERENCE = ROOT / "conformance" / "reference" / "rocketmq"
REFERENCE_PORT_SHIFT = 500


def pytest_generate_tests(metafunc):
    parameters = []
    for version in dict.fromkeys(metafunc.config.option.tools or VERSIONS):
        assert verbs_of(version), f"there are no verbs for version {version}"
        parameters += [pytest.param(version, verb, id=f"{version}-{verb.name}", marks=pytest.mark.xdist_group(version))
                       for verb in verbs_of(version)]
    metafunc.parametrize(("story", "verb"), parameters, indirect=["story"], scope="module")


@pytest.fixture(scope="module")
def story(request, new_cluster):
    install_client(*choose(["java-5.3.3"]))
    with new_cluster(request.param) as cluster:
        story = Story(request.param, cluster.trireme, cluster.directory / "trireme", cluster.port_offset,
                      signs=request.config.option.signed)
        with locked(MAVEN):
            story.tool.prepare()
        yield story


@pytest.fixture(scope="module")
def rocketmq_lines(story, pytestconfig):
    """With `--compare`, what each verb that can be compared prints against RocketMQ."""
    if not pytestconfig.option.compare:
        return None
    with locked(MAVEN):
        reference.prepare()
    other = Story(story.version, REFERENCE, story.directory.with_name("rocketmq"), story.group.port_offset + REFERENCE_PORT_SHIFT,
                  is_reference=True)
    return {verb.name: comparable(verb, output, other) for verb, _, output, _ in list(other.tell()) if verb.words}


@pytest.fixture(scope="module")
def calls(story):
    """Makes the next call each time that it is advanced."""
    with contextlib.closing(story.tell()) as calls:
        yield calls
        # After the last call, this checks that the group stops cleanly.
        next(calls, None)


def test_verb(story, rocketmq_lines, calls, verb, record_property):
    call = next((call for call in calls if call[0] is verb), None)
    if call is None:
        pytest.fail("not called, because an earlier error ended the sequence", pytrace=False)
    _, complaint, output, seconds = call
    if rocketmq_lines is not None and verb.words and verb.shape != "nothing":
        differences, reasons = told_apart(story.version, verb.name, rocketmq_lines[verb.name], comparable(verb, output, story))
        for reason in reasons:
            record_property("mqadmin difference", (story.version, reason, verb.name))
        if differences:
            complaint = "\n  ".join([complaint or "differs", *differences])
    record_property("mqadmin", (story.version, verb.name, complaint is None, seconds))
    if complaint is not None:
        pytest.fail(complaint, pytrace=False)
