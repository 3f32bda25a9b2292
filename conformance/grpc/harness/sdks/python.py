"""The Python SDK, rocketmq-python-client."""

import pathlib
import sys

from ..sdk import Command, Feature, Sdk


def interpreter(sdk: Sdk) -> pathlib.Path:
    """The Python of the virtual environment that holds the SDK."""
    return sdk.home / "venv" / "bin" / "python"


def install(sdk: Sdk) -> None:
    sdk.run([sys.executable, "-m", "venv", "--clear", sdk.home / "venv"])
    sdk.run([interpreter(sdk), "-m", "pip", "install", "--quiet", "--requirement", sdk.source / "requirements.txt"])


def command(sdk: Sdk, _scratch: pathlib.Path) -> Command:
    return [interpreter(sdk), sdk.source / "program.py"]


FEATURES = frozenset(Feature) - {Feature.BATCH, Feature.LITE_START, Feature.LITE_SUSPEND}
PYTHON = Sdk(name="python", title="Python 5.1.2", features=FEATURES, install=install, command=command)
SDKS = [PYTHON]
