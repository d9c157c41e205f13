"""Locks that are safe across a fork.

A thread that forks first acquires all of these locks. If another thread held one during the fork, the child process
would wait for that lock forever, or would see half-written state.
"""

from __future__ import annotations

import os
from contextlib import ExitStack
from threading import RLock
from weakref import WeakSet

_locks: WeakSet[RLock] = WeakSet()
# `get_lock` acquires the gate before it returns a lock, and a forking thread acquires the gate first. The fork
# therefore waits only for threads that have already passed the gate.
_gate = RLock()
_held_for_fork = ExitStack()


def get_lock(owner: object) -> RLock:
    """Returns the lock in the attribute `_lock` of `owner`, and creates the lock on first use.

    The lock is created lazily because a copy of the owner has no lock, and because `torch.compile` cannot trace a
    constructor that creates one.
    """
    with _gate:
        lock: RLock = vars(owner).setdefault("_lock", RLock())
        _locks.add(lock)
        return lock


def _acquire_all() -> None:
    _held_for_fork.enter_context(_gate)
    for lock in list(_locks):
        _held_for_fork.enter_context(lock)


def _release_all() -> None:
    # Empty the stack first: as soon as the gate is released, a fork in another thread may fill the stack again.
    _held_for_fork.pop_all().close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_acquire_all, after_in_parent=_release_all, after_in_child=_release_all)
