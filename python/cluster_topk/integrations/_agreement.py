"""Keeps the ranks of a server that sample the same rows on the same implementation.

Our sampler and the original give different tokens, so a rank that fell back alone would continue another text. A rank
cannot tell from its own error whether the others have it too: their drivers may differ. So the ranks vote once.
"""

from collections.abc import Callable, Iterable
from typing import Any

import torch

# The CPU process groups of a server along which the ranks sample the same rows.
Groups = tuple[Any, ...]


def cpu_groups(coordinators: Iterable[Any]) -> Groups:
    """The groups of these `GroupCoordinator`s of vLLM or SGLang, without those of a single rank."""
    return tuple(each.cpu_group for each in coordinators if each.world_size > 1)


class Agreement:
    """Whether the ranks use one replaced function or its original. Both callbacks get the arguments of the call.

    Args:
        groups: Returns the groups in which every rank makes this call, too.
        trial: Runs the kernels of the function, without changing an argument or using torch's generator.
    """

    def __init__(self, groups: Callable[..., Groups], trial: Callable[..., object]) -> None:
        self._groups = groups
        self._trial = trial
        # The outcome of each vote: the error of a rank whose trial failed, or None.
        self._failures: dict[Groups, str | None] = {}

    def expect(self, *args: Any, **kwargs: Any) -> None:
        """Raises a ValueError on every rank if the trial has failed on any. Only the first call communicates."""
        if not (groups := self._groups(*args, **kwargs)):
            return
        if groups not in self._failures:
            self._failures[groups] = _first_failure(groups, self._own_failure(*args, **kwargs))
        if (failure := self._failures[groups]) is not None:
            raise ValueError(failure)

    def forbids_fallback(self, error: Exception, /, *args: Any, **kwargs: Any) -> bool:
        """Whether the other ranks may go on with our function. They share any error in the arguments of a call."""
        return isinstance(error, RuntimeError) and bool(self._groups(*args, **kwargs))

    def _own_failure(self, *args: Any, **kwargs: Any) -> str | None:
        try:
            self._trial(*args, **kwargs)
        # Whatever went wrong, the other ranks wait for this vote.
        except Exception as error:
            return f"it has failed on rank {torch.distributed.get_rank()}: {error}"
        return None


def _first_failure(groups: Groups, failure: str | None) -> str | None:
    """The groups are the axes of a grid, so one round along each reaches all ranks."""
    for group in groups:
        failures: list[str | None] = [None] * torch.distributed.get_world_size(group)
        torch.distributed.all_gather_object(failures, failure, group)
        failure = next((each for each in failures if each is not None), None)
    return failure
