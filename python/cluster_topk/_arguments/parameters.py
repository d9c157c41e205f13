"""Defaults and checks for the parameters of sampling and routing that other libraries interpret differently."""

from typing import Any, Literal

from .._torch.probes import holds
from .scalars import MOST_K, any_integer, are_several, wrong_class

Among = Literal["survivors", "vocabulary"]
# The parameters of sampling that are no integers.
FLOATS = ("temperature", "min_p", "top_p")


def top_k_arguments(k: Any, ks: Any, max_k: Any) -> dict[str, Any]:
    """The arguments by name, if they fit together."""
    if k is not None and not isinstance(k, int) and are_several(k):
        raise wrong_class("k", k, "one integer for all rows. For a k of each row pass them as ks, in its place")
    if k is not None and ks is not None:
        raise TypeError("k and ks are both given: pass one of them. A bound of ks, which is faster on a GPU, is max_k")
    if max_k is not None:
        if ks is None:
            raise TypeError("max_k is given without ks, of which it is the bound: for all rows alike pass k")
        max_k = any_integer("max_k", max_k)
        if holds(max_k < 1) or holds(max_k > MOST_K):
            raise ValueError(f"max_k is {max_k}: it must be from 1 to {MOST_K}, or None")
    return {"k": k, "ks": ks, "max_k": max_k}


def filter_arguments(temperature: Any, min_p: Any, top_p: Any, top_p_among: Among) -> dict[str, Any]:
    """The arguments by name. In place of None stands the number that turns that filter off."""
    return {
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
