"""Adjusts the signatures that `help`, `inspect` and the API reference show."""

from collections.abc import Callable
from inspect import Parameter, signature
from typing import Any, TypeVar

_Function = TypeVar("_Function", bound=Callable[..., Any])

NO_DEFAULT = Parameter.empty


# The name starts with an underscore because pdoc would otherwise print the decorator above each function.
def _shown_with_defaults(**defaults: object) -> Callable[[_Function], _Function]:
    """Returns a decorator that shows `defaults` in a function's signature, instead of the function's real defaults.

    The real defaults are sentinels that mean "this argument was omitted". The decorator returns the function itself,
    because a wrapper would slow down every call. Type checkers ignore the new signature, so they need overloads.
    """

    def decorate(function: _Function) -> _Function:
        actual = signature(function)
        shown = [old.replace(default=defaults.get(name, old.default)) for name, old in actual.parameters.items()]
        vars(function)["__signature__"] = actual.replace(parameters=shown)
        return function

    return decorate
