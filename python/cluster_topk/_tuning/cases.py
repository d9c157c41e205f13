"""The calls that `python -m cluster_topk tune` times: one for each class of indexer calls that a server makes.

An *indexer* is the top-k of sparse attention, and a *class* is a set of similar calls that share a table entry. In this
file, `context` is the server's context length in tokens. The *bound* of a call is its `max_length`, an upper bound on
its row lengths. A call's class depends on its bound, and not on the actual lengths.
"""

import itertools
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

# The *forms* of an indexer call, which are its combinations of options, each with its text for `--help`.
FORMS = {
    "plain": "lengths alone",
    "paged": "with a page table or index offsets",
    "raw": "with raw indices or next_n",
    "starts": "rows with starts, and a page table or index offsets",
    "ends": "rows with starts and ends",
}
# Row starts do not affect the class of a call, so these pairs of forms share their classes. With the output order
# "any", no other forms do.
_EQUIVALENT_FORMS = {"starts": "paged", "ends": "raw"}
PAGE_SIZE = 64

# The most rows in a CUDA graph that a server captures, in a decode batch of vLLM, and in one chunk of a prefill.
_MAX_CAPTURED_ROWS = 512
_MAX_DECODE_ROWS = 1024
_MAX_PREFILL_ROWS = 16_384
# DeepSeek-V4 and Qwen3.8-Flash-Next compute one score for each group of tokens.
_TOKENS_PER_COMPRESSED_SCORE = 4
# In SGLang's prefill, each row of scores has columns for all sequences of the batch. That full width is the bound if
# the call is captured or compiled, or if its caller does not report the longest request. We cover up to this
# many full contexts per row.
_MAX_CONTEXTS_PER_ROW = 8
# vLLM splits a prefill into calls of at most 512 MiB, or 2^27 float32 keys. We time the largest call of each class,
# which has up to four times as many keys as the smallest.
_MAX_VLLM_KEYS = 4 * 2**27
# SGLang limits a prefill only by the GPU's memory. We stop at this size, because the tuner needs twice the memory.
_MAX_SGLANG_KEYS = 2**32
_MAX_ROW_LENGTH = 2**31 - 1


@dataclass(frozen=True)
class Case:
    """The shape and form of a call to tune. See `Bookmark` before you rename a field."""

    rows: int
    # The row length. For an indexer call, the bound on the row lengths.
    length: int
    k: int
    # A key of `FORMS` for an indexer call, or None for a plain `topk` call.
    form: str | None = None
    is_sorted: bool = False
    # The length of the longest row, if it is less than the bound.
    longest: int | None = None
    # Whether a server may capture a call of this class in a CUDA graph. A captured call keeps its bound for every
    # replay, so its rows are often much shorter than the bound.
    is_of_graph: bool = False

    def __str__(self) -> str:
        shape = f"{self.rows:,} x {self.length:,}, {self.k:,}"
        return f"{shape}, {self.form}" if self.form else shape

    @property
    def key_count(self) -> int:
        return self.rows * self.length

    def lengths_by_batch(self) -> dict[str, list[int]]:
        """Returns the row lengths of each batch with which an indexer call is timed, by the batch's name."""
        longest = self.longest or self.length
        generator = random.Random(0)
        # A few long sequences among many that have just started.
        mixed = [longest if row % 10 == 1 else generator.randint(self.k // 2, 4 * self.k) for row in range(self.rows)]
        # Lengths that are spread evenly on a logarithmic scale, from short rows up to the longest.
        shortest = min(4 * self.k, longest / 4)
        spread = [round(shortest * (longest / shortest) ** ((row + 0.5) / self.rows)) for row in range(self.rows)]
        generator.shuffle(spread)
        batches = {"full": [longest] * self.rows, "spread": spread, "mixed": mixed}
        if self.is_of_graph and longest > 2 * self.k:
            # The most common step of a server has only short rows.
            batches["short"] = [generator.randint(2 * self.k, 6 * self.k) for _ in range(self.rows)]
        return {name: [min(length, longest) for length in lengths] for name, lengths in batches.items()}


def exact_bound_cases(k: int, bound: int, forms: Sequence[str], row_counts: Sequence[int]) -> list[Case]:
    """Returns the cases for `--exact`. The context length is unknown, so a CUDA graph may use any bound."""
    return [Case(rows, bound, k, form, is_of_graph=rows <= _MAX_CAPTURED_ROWS) for rows in row_counts for form in forms]


def indexer_cases(k: int, context: int, forms: Sequence[str], row_counts: Sequence[int] | None) -> list[Case]:
    """Returns one case for each class of a server's indexer calls, with the most common classes first.

    If `row_counts` is None, the cases cover every number of rows that the servers use.
    """
    case_by_class: dict[tuple[str, int, int], Case] = {}
    graph_classes = {_length_class(bound + page, k) for bound in _context_widths(k, context) for page in (0, PAGE_SIZE)}
    for form, rows, length in _calls_by_frequency(k, context, row_counts or _powers_of_two(1, _MAX_PREFILL_ROWS)):
        length_class = _length_class(length, k)
        is_of_graph = rows <= _MAX_CAPTURED_ROWS and length_class in graph_classes
        case = Case(rows, length, k, form, longest=min(length, context), is_of_graph=is_of_graph)
        is_requested = row_counts is not None and length <= context + PAGE_SIZE
        if form in forms and (is_requested or _is_made_by_a_server(case)):
            case_by_class.setdefault((_EQUIVALENT_FORMS.get(form, form), (rows - 1).bit_length(), length_class), case)
    return list(case_by_class.values())


def _length_class(bound: int, k: int) -> int:
    """Returns an integer that is equal for bounds of the same class. All bounds of at most `k` form one class."""
    return (bound - 1).bit_length() if bound > k else -1


def _context_widths(k: int, context: int) -> tuple[int, int]:
    """Returns the number of scores for a whole context, without and with compression."""
    return context, max(context // _TOKENS_PER_COMPRESSED_SCORE, k)


def _calls_by_frequency(k: int, context: int, row_counts: Sequence[int]) -> Iterator[tuple[str, int, int]]:
    """Yields the (form, rows, bound) of indexer calls, the most common first. A class may occur more than once."""

    def cheapest_first(forms: Sequence[str], rows: Sequence[int]) -> list[tuple[str, int, int]]:
        calls = [(form, count, bound) for form in forms for count in rows for bound in _bounds(form, k, context)]
        return sorted(calls, key=lambda call: call[1] * call[2])

    # In a CUDA graph, the bound is the whole context. SGLang adds one page to it.
    captured = [rows for rows in row_counts if rows <= _MAX_CAPTURED_ROWS]
    for bound, rows in itertools.product(_context_widths(k, context), captured):
        yield "paged", rows, min(bound + PAGE_SIZE, _MAX_ROW_LENGTH)
        yield "plain", rows, bound
    # For most other calls, the bound is the longest sequence of the batch. Decode steps come first, then prefills.
    yield from cheapest_first(["plain", "paged"], [rows for rows in row_counts if rows <= _MAX_DECODE_ROWS])
    yield from cheapest_first(["plain", "paged", "starts"], row_counts)
    yield from cheapest_first(["raw"], row_counts)
    yield from cheapest_first(["ends"], row_counts)


def _bounds(form: str, k: int, context: int) -> list[int]:
    """Returns the largest bound of each length class that calls of this form can have."""
    if form == "starts":
        widest = _MAX_CONTEXTS_PER_ROW * context
    elif form in ("plain", "paged", "raw"):
        widest = context + PAGE_SIZE
    else:
        widest = context
    widest = min(widest, _MAX_ROW_LENGTH)
    return [k, *_powers_of_two(k + 1, widest), widest]


def _is_made_by_a_server(case: Case) -> bool:
    # The prefills of these two forms are vLLM's.
    if case.form in ("plain", "ends") and case.rows > _MAX_DECODE_ROWS:
        return case.key_count < _MAX_VLLM_KEYS
    return case.key_count <= _MAX_SGLANG_KEYS


def _powers_of_two(minimum: int, maximum: int) -> list[int]:
    return [2**power for power in range(maximum.bit_length()) if 2**power >= minimum]
