"""Makes good and bad calls of the patched `torch.topk`. A bad one must raise what torch's own kernel does.

That exception of C++ passes through the wheel's frames. A released wheel has another unwinder than the wheels of CI, and
ends the process if one of these frames has anything to clean up. `cargo xtask release` runs this with `CLUSTER_TOPK=topk`.
"""

import torch
from cluster_topk.integrations.torch import counts, unpatch

KEYS = torch.arange(10.0)
BAD_CALLS = [
    lambda: KEYS.topk(11),
    lambda: KEYS.topk(1, dim=1),
    lambda: torch.zeros(4, dtype=torch.complex64).topk(1),
]


def exceptions() -> list[tuple[type, str]]:
    caught = []
    for call in BAD_CALLS:
        try:
            call()
        except (RuntimeError, IndexError) as error:
            caught.append((type(error), str(error).splitlines()[0]))
    return caught


def main() -> None:
    ours = exceptions()
    before = counts().served
    assert KEYS.topk(2).indices.tolist() == [9, 8]
    assert counts().served == before + 1, "the variable has not patched torch"
    unpatch()
    theirs = exceptions()
    assert len(theirs) == len(BAD_CALLS), theirs
    assert ours == theirs, (ours, theirs)
    print(f"bad calls raise the exceptions of torch {torch.__version__}")


if __name__ == "__main__":
    main()
