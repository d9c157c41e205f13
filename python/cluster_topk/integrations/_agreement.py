"""Makes all ranks of a server that sample the same rows use the same sampler: ours, or the server's original.

The two samplers give different tokens, so a rank that fell back alone would generate a different text. A rank cannot
tell from its own error whether the other ranks have it too, because their drivers may differ. So the ranks vote once.

The vote goes through the key-value store of `torch.distributed`. A collective would wait forever for a rank without
the adapter, or be matched with that rank's next collective.

1. Each rank writes its ballot, and waits for the other ballots until a deadline. A missing ballot counts as "no".
2. The first rank to reach a verdict publishes it. Every rank follows that verdict, even a rank that has seen other
   ballots because it arrived later.
"""

import json
import time
from collections.abc import Callable, Iterable, Mapping
from itertools import product
from typing import Any, NamedTuple

from torch import distributed

from .. import __version__

# The server's CPU process groups whose ranks sample the same rows as this rank.
ProcessGroups = tuple[Any, ...]
# The ranks vote in the same step of the server, so they arrive almost together. The wait must end well before a
# server's watchdog fires, which by default takes minutes.
_MAX_WAIT_SECONDS = 30.0
_POLL_SECONDS = 0.01


def cpu_groups(coordinators: Iterable[Any]) -> ProcessGroups:
    """Returns the CPU process group of each `GroupCoordinator` of vLLM or SGLang that has more than one rank."""
    return tuple(coordinator.cpu_group for coordinator in coordinators if coordinator.world_size > 1)


class _Ballot(NamedTuple):
    """What one rank tells the others. Other versions of the package read it, so do not change or reorder its fields."""

    version: str
    # Whether `CLUSTER_TOPK_CHECK` is on, in which case the rank returns the original's tokens.
    is_checking: bool
    # The error that the rank got when it tried our kernels, or None if they worked.
    error: str | None


class Agreement:
    """The ranks' shared decision whether to use one of our functions or the original that it replaces.

    Args:
        name: The name of the function. Each function has its own vote.
        get_groups: Takes the arguments of a call, and returns the process groups whose ranks all make the same call.
        trial: Takes the arguments of a call, and tries the function's kernels. It must not modify an argument or use
            torch's random number generator.
        is_checking: Returns whether `CLUSTER_TOPK_CHECK` is on for this rank.
    """

    def __init__(
        self,
        name: str,
        get_groups: Callable[..., ProcessGroups],
        trial: Callable[..., object],
        is_checking: Callable[[], bool],
    ) -> None:
        self._name = name
        self._get_groups = get_groups
        self._trial = trial
        self._is_checking = is_checking
        # The verdict of each vote: the reason to use the original, or None to use our function.
        self._objections: dict[ProcessGroups, str | None] = {}

    def raise_unless_agreed(self, *args: Any, **kwargs: Any) -> None:
        """Raises a ValueError on every rank unless all ranks can use our function. Only the first call communicates."""
        if not (groups := self._get_groups(*args, **kwargs)):
            return
        if groups not in self._objections:
            ballot = _Ballot(__version__, self._is_checking(), self._trial_error(*args, **kwargs))
            self._objections[groups] = _vote(self._name, _ranks_in_grid(groups), ballot)
        if (objection := self._objections[groups]) is not None:
            raise ValueError(objection)

    def forbids_fallback(self, error: Exception, /, *args: Any, **kwargs: Any) -> bool:
        """Returns whether `error` may be particular to this rank, so that a fallback would make the ranks diverge.

        That is true of a RuntimeError, such as a failed launch. An invalid argument makes all ranks fall back alike.
        """
        return isinstance(error, RuntimeError) and bool(self._get_groups(*args, **kwargs))

    def _trial_error(self, *args: Any, **kwargs: Any) -> str | None:
        try:
            self._trial(*args, **kwargs)
        # Whatever went wrong, the other ranks should learn the cause.
        except Exception as error:
            return str(error)
        return None


def _ranks_in_grid(groups: ProcessGroups) -> list[int]:
    """Returns the global ranks that vote together: those in the grid of ranks whose axes are this rank's `groups`.

    Both servers number their ranks like the elements of an array, so a step along an axis adds the same offset
    everywhere. A separate vote in each group would be wrong, because two groups could disagree about a late rank.
    """
    this_rank = distributed.get_rank()
    axes = [[rank - this_rank for rank in distributed.get_process_group_ranks(group)] for group in groups]
    return sorted({this_rank + sum(offsets) for offsets in product(*axes)})


def _vote(name: str, ranks: list[int], ballot: _Ballot) -> str | None:
    """Casts this rank's ballot. Returns the reason why all `ranks` must use the original, or None."""
    store = distributed.group.WORLD.get_group_store()
    prefix = f"cluster_topk/{name}/{','.join(map(str, ranks))}"
    verdict_key = f"{prefix}/verdict"
    ballot_keys = {rank: f"{prefix}/ballot/{rank}" for rank in ranks}
    store.set(ballot_keys[distributed.get_rank()], json.dumps(ballot))

    # Poll, because `store.wait` could not return early when another rank publishes the verdict.
    deadline = time.monotonic() + _MAX_WAIT_SECONDS
    while not (store.check([*ballot_keys.values()]) or store.check([verdict_key]) or time.monotonic() > deadline):
        time.sleep(_POLL_SECONDS)

    ballots = {rank: _Ballot(*json.loads(store.get(key))) for rank, key in ballot_keys.items() if store.check([key])}
    # This writes the key only if it is missing, and returns the stored value in either case.
    verdict = store.compare_set(verdict_key, "", json.dumps(_find_objection(ranks, ballots)))
    objection: str | None = json.loads(verdict)
    return objection


def _find_objection(ranks: list[int], ballots: Mapping[int, _Ballot]) -> str | None:
    """Returns the reason why the `ranks` cannot all use our function, or None if they can."""
    first_rank, first = next(iter(ballots.items()))
    for rank in ranks:
        if rank not in ballots:
            return f"rank {rank} has not voted within {_MAX_WAIT_SECONDS:g} s. Check that it has the adapter"
        ballot = ballots[rank]
        if ballot.error is not None:
            return f"it has failed on rank {rank}: {ballot.error}"
        if ballot.version != first.version:
            return f"rank {first_rank} has cluster_topk {first.version}, but rank {rank} has {ballot.version}"
        if ballot.is_checking != first.is_checking:
            return f"CLUSTER_TOPK_CHECK differs between rank {first_rank} and rank {rank}"
    return None
