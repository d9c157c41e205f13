"""The signatures that `help`, `inspect` and the reference show."""

from collections.abc import Callable
from inspect import Parameter, signature
from typing import Any, TypeVar

_Function = TypeVar("_Function", bound=Callable[..., Any])


# Without the underscore pdoc would print the decorator above each function.
def _shown_as_required(*names: str) -> Callable[[_Function], _Function]:
    """Hides the defaults of parameters that have one only because a call may give them in another way.

    The function itself is returned, since a wrapper would show in the time of a call. Type checkers need overloads.
    """

    def decorate(function: _Function) -> _Function:
        real = signature(function)
        shown = [
            each.replace(default=Parameter.empty) if each.name in names else each for each in real.parameters.values()
        ]
        vars(function)["__signature__"] = real.replace(parameters=shown)
        return function

    return decorate
