"""One module per language. Each defines `SDKS`, a list of `Sdk`, and the runner finds it by itself."""

import importlib
import pkgutil

from ..sdk import Sdk


def all_sdks() -> list[Sdk]:
    """Every SDK, in the order of the modules' names."""
    modules = (importlib.import_module(f"{__name__}.{module.name}") for module in pkgutil.iter_modules(__path__))
    return [sdk for module in modules for sdk in module.SDKS]
