"""Defaults and checks for the parameters of sampling and routing that other libraries interpret differently."""

from typing import Any, Literal

from .._torch.probes import holds
from .scalars import any_integer

Among = Literal["survivors", "vocabulary"]


def filter_arguments(ks: Any, temperature: Any, min_p: Any, top_p: Any, top_p_among: Among) -> dict[str, Any]:
    """The arguments by name. In place of None stands the number that turns that filter off."""
    return {
        "ks": ks,
        "top_p_among": top_p_among,
        "temperature": 1.0 if temperature is None else temperature,
        "min_p": 0.0 if min_p is None else min_p,
        "top_p": 1.0 if top_p is None else top_p,
    }


def checked_best_groups(groups: Any, best_groups: Any) -> Any:
    if best_groups is not None:
        return best_groups
    groups = any_integer("groups", groups)
    if holds(groups > 1):
        raise ValueError("groups needs best_groups: how many of the groups are selected for a token")
    return 1


def checked_min_tokens(given: Any) -> Any:
    if given is None:
        return 0
    given = any_integer("min_tokens_to_keep", given)
    if holds(given < 0):
        raise ValueError(f"min_tokens_to_keep is {given}: it must not be negative")
    return given
