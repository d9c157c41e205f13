"""Generates the random calls of `anywhere.py`, their equivalents in plain torch, and the checks of their results."""

import math
from collections.abc import Callable
from functools import cache, partial
from random import Random
from typing import Any, NamedTuple

import torch

from cluster_topk import filter_logits, merge, route, sample, sparsify, topk

# The relative frequency of each function. `topk-options` is `topk` with lengths, a mask or magnitudes.
FUNCTIONS = {"topk": 22, "topk-options": 4, "sample": 3, "filter_logits": 2, "sparsify": 4, "route": 4, "merge": 4}
KEY_TYPES = {"float32": 30, "bfloat16": 13, "float16": 4, "float64": 6, "int64": 6, "int32": 4}
KEY_TYPES |= {"int16": 1, "int8": 1, "uint8": 1}
LOGIT_TYPES = {"float32": 2, "bfloat16": 1}
# Integer keys are normal numbers times this, rounded.
SCALES = {"int64": 2**40, "int32": 2**24, "int16": 2**12, "int8": 2**5, "uint8": 2**5}
TOP_P = 0.9
# The share of a row's probability by which sums in float32 may miss the exact ones.
TOLERANCE = 2e-5
# The id of the first place of a query's lists. It needs 64 bits.
FIRST_ID = 2**40


class Call(NamedTuple):
    """The description of one generated call."""

    number: int
    function: str
    case: str
    dtype: str
    # The shape of the input; the call selects along dimension 1. For `merge`, the numbers of parts and queries.
    sizes: tuple[int, ...]
    # 0 if there is no top-k.
    k: int

    @property
    def rows_and_length(self) -> tuple[int, int]:
        if self.function == "merge":
            parts, queries = self.sizes
            return queries, parts * self.k
        return math.prod(self.sizes) // self.sizes[1], self.sizes[1]

    @property
    def whole_case(self) -> str:
        """The name of the case, plus any sizes that `rows_and_length` does not show."""
        if self.function == "merge":
            return f"{self.sizes[0]} parts"
        return f"{self.case} {'x'.join(map(str, self.sizes))} dim 1" if len(self.sizes) == 3 else self.case

    def __str__(self) -> str:
        rows, length = self.rows_and_length
        return f"call {self.number}: {self.function}, {self.whole_case}, {self.dtype} {rows} x {length}, k {self.k}"


class Work(NamedTuple):
    ours: Callable[[], Any]
    torch: Callable[[], Any]
    # Takes the results of both.
    is_right: Callable[[Any, Any], bool]


def draw(seed: int, number: int, most_keys: int) -> Call:
    """Generates call `number` of a seed, with at most `most_keys` keys. `most_keys` must be at least 1,024."""
    random = Random(f"{seed} {number}")

    def one_of(weights: dict[str, int]) -> str:
        return random.choices(list(weights), list(weights.values()))[0]

    def size(least: int, most: int) -> int:
        """Log-uniform. Half of them are powers of two, as many sizes in programs are."""
        exponent = random.uniform(math.log2(least), math.log2(most))
        if random.random() < 0.5:
            exponent = round(exponent)
        return min(max(round(math.pow(2, exponent)), least), most)

    def any_k(length: int) -> int:
        ks = [size(1, min(length, 128)), size(1, length), length // 2, length]
        return random.choices(ks, [45, 43, 6, 6])[0]

    function = one_of(FUNCTIONS)
    dtype = one_of(KEY_TYPES if function == "topk" else LOGIT_TYPES)
    call = partial(Call, number, function)
    if function == "topk":
        length = size(2, most_keys // 4)
        rows = size(1, most_keys // length)
        case = one_of({"sorted": 3, "unsorted": 1})
        if rows > 1 and random.random() < 0.22:
            inner = size(2, rows)
            return call(case, dtype, (rows // inner, length, inner), any_k(length))
        return call(case, dtype, (rows, length), any_k(length))
    if function in ("topk-options", "sparsify"):
        length = size(4, most_keys // 4)
        cases = {"plain": 3, "magnitude": 2} if function == "sparsify" else {"lengths": 1, "mask": 1, "magnitude": 1}
        return call(one_of(cases), dtype, (size(1, most_keys // length), length), any_k(length))
    if function in ("sample", "filter_logits"):
        length = size(4, min(2**18, most_keys))
        case = one_of({"plain": int(function == "sample"), "top-k": 1, "top-p": 1, "top-k+top-p": 1})
        k = size(1, min(length, 1000)) if "top-k" in case else 0
        return call(case, dtype, (size(1, most_keys // length), length), k)
    if function == "route":
        experts = size(4, 1024)
        return call("softmax", dtype, (size(1, min(2**18, most_keys // experts)), experts), size(1, min(experts, 16)))
    parts = size(2, 256)
    k = size(1, min(2048, most_keys // 4 // parts))
    return call("sorted", dtype, (parts, size(1, most_keys // 4 // (parts * k))), k)


def work_of(call: Call, device: str) -> Work:
    """Creates the inputs of a call, and returns the work to time. The inputs depend only on the call and the device."""
    generator = torch.Generator(device).manual_seed(call.number)
    return MAKERS[call.function](call, generator)


def keys(dtype_name: str, sizes: tuple[int, ...], generator: Any) -> Any:
    dtype = getattr(torch, dtype_name)
    drawn = torch.float64 if dtype_name in ("float64", "int64") else torch.float32
    x = torch.randn(sizes, dtype=drawn, device=generator.device, generator=generator)
    if dtype_name in SCALES:
        bounds = torch.iinfo(dtype)
        middle = (bounds.min + bounds.max + 1) // 2
        x = (x * SCALES[dtype_name] + middle).round().clamp(float(bounds.min), float(bounds.max))
    return x.to(dtype)


def are_distinct(indices: Any, length: int, is_item: Any) -> bool:
    """Whether the items have distinct indices within their rows, and the other places have -1."""
    if not torch.where(is_item, (indices >= 0) & (indices < length), indices == -1).all():
        return False
    # The other places mark a spare element.
    marks = is_item.new_zeros((indices.shape[0], length + 1, *indices.shape[2:]))
    marks.scatter_(1, torch.where(is_item, indices, length), is_item)
    return bool(marks.count_nonzero() == is_item.count_nonzero())


def is_selection(x: Any, ours: Any, best: Any, *, is_sorted: bool = True, by_magnitude: bool = False) -> bool:
    """Whether our values and indices are items of `x`, in which -inf is no item.

    Of equal keys torch may take any, so only its `best` values are compared.
    """
    values, indices = ours
    if values.shape != best.shape or indices.shape != best.shape:
        return False
    ranked = torch.abs if by_magnitude else torch.positive
    own, theirs = ranked(values), ranked(best)
    if not is_sorted:
        own, theirs = own.sort(1).values, theirs.sort(1).values
    is_item = values != -math.inf if values.is_floating_point() else torch.ones_like(values, dtype=torch.bool)
    if not own.equal(theirs) or not are_distinct(indices, x.shape[1], is_item):
        return False
    return bool(((x.gather(1, indices.clamp(min=0)) == values) | ~is_item).all())


def topk_work(call: Call, generator: Any) -> Work:
    x, is_sorted = keys(call.dtype, call.sizes, generator), call.case == "sorted"
    return Work(
        lambda: topk(x, call.k, 1, sorted=is_sorted),
        lambda: torch.topk(x, call.k, 1, sorted=is_sorted),
        lambda ours, theirs: is_selection(x, ours, theirs.values, is_sorted=is_sorted),
    )


def options_work(call: Call, generator: Any) -> Work:
    x, k = keys(call.dtype, call.sizes, generator), call.k
    rows, length = call.sizes
    if call.case == "magnitude":

        def by_magnitude() -> tuple[Any, Any]:
            indices = x.abs().topk(k).indices
            return x.gather(1, indices), indices

        return Work(
            lambda: topk(x, k, by_magnitude=True),
            by_magnitude,
            lambda ours, theirs: is_selection(x, ours, theirs[0], by_magnitude=True),
        )

    if call.case == "mask":
        option = torch.rand(call.sizes, device=x.device, generator=generator) < 0.5
    else:
        option = torch.randint(length + 1, (rows,), device=x.device, generator=generator)
    columns, nothing = torch.arange(length, device=x.device), x.new_full((), -math.inf)

    def allowed() -> Any:
        return torch.where(option if call.case == "mask" else columns < option[:, None], x, nothing)

    return Work(
        lambda: topk(x, k, **{call.case: option}),
        lambda: allowed().topk(k),
        lambda ours, theirs: is_selection(allowed(), ours, theirs.values),
    )


def filters(call: Call) -> dict[str, Any]:
    return {"k": call.k or None, "top_p": TOP_P if "top-p" in call.case else 1.0}


def candidates(x: Any, call: Call) -> tuple[Any, Any]:
    """The logits that top-k leaves, with -inf for those that top-p removes, and their tokens."""
    has_top_p = "top-p" in call.case
    logits, tokens = x.topk(call.k, sorted=has_top_p) if call.k else x.sort(descending=True)
    if has_top_p:
        probabilities = logits.softmax(1, dtype=torch.float32)
        logits = logits.masked_fill(probabilities.cumsum(1) - probabilities >= TOP_P, -math.inf)
    return logits, tokens


def weights_of(logits: Any) -> Any:
    """Probabilities, relative to the largest of each row."""
    logits = logits.float()
    return (logits - logits.amax(1, keepdim=True)).exp()


def is_filtered(x: Any, call: Call, filtered: Any) -> bool:
    """Whether the best logits are kept, and as many as the filters say. torch's own sums are too rough for that."""
    is_kept = filtered != -math.inf
    if not torch.where(is_kept, x, -math.inf).equal(filtered):
        return False
    worst_kept = torch.where(is_kept, x, math.inf).amin(1)
    if (torch.where(is_kept, -math.inf, x).amax(1) > worst_kept).any():
        return False
    counts = is_kept.sum(1)
    if "top-p" not in call.case:
        return bool((counts == call.k).all())
    total = weights_of(x.topk(call.k, sorted=False).values if call.k else x).sum(1)
    share = weights_of(filtered).sum(1) / total
    of_worst = (worst_kept.float() - x.amax(1).float()).exp() / total
    is_fewest = (share > TOP_P - TOLERANCE) & (share - of_worst < TOP_P + TOLERANCE)
    return bool((is_fewest & (counts <= (call.k or x.shape[1]))).all())


def filter_work(call: Call, generator: Any) -> Work:
    x = keys(call.dtype, call.sizes, generator)

    def theirs() -> Any:
        logits, tokens = candidates(x, call)
        return torch.full_like(x, -math.inf).scatter_(1, tokens, logits)

    return Work(partial(filter_logits, x, **filters(call)), theirs, lambda ours, _: is_filtered(x, call, ours))


@cache
def key_of_race(position: int) -> list[int]:
    """Philox4x32-10 of this position, under the seed 0."""
    words = [position, 0, 0, 0]
    for nth in range(10):
        first, third = words[0] * 0xD2511F53, words[2] * 0xCD9E8D57
        high = (third >> 32) ^ words[1] ^ (nth * 0x9E3779B9), (first >> 32) ^ words[3] ^ (nth * 0xBB67AE85)
        words = [word % 2**32 for word in (high[0], third, high[1], first)]
    return words


def variates(position: int, like: Any) -> Any:
    """Those of the tokens of a row like this one, by the formulas of `abi/src/sampling/race.rs`."""

    def mixed(a: int, b: int, c: int, d: int) -> Any:
        words = (torch.arange(like.shape[-1], device=like.device) * (d | 1) + a) % 2**32
        words = ((words ^ (words >> 16)) * 0x21F0AAAD + b) % 2**32
        return ((words ^ (words >> 15)) * 0x735A2D97 + c) % 2**32

    a, b, c, d = key_of_race(position)
    fractions = ((mixed(b, c, d, a) >> 9).double() + 0.5) / 2**23
    return -(-((mixed(a, b, c, d) >> 1) + fractions) / 2**31).log1p()


def sample_work(call: Call, generator: Any) -> Work:
    x, position = keys(call.dtype, call.sizes, generator), call.number % 16

    def winners(logits: Any) -> Any:
        probabilities = logits.softmax(1, dtype=torch.float32)
        return (probabilities / torch.empty_like(probabilities).exponential_()).argmax(1, keepdim=True)

    def theirs() -> Any:
        if call.case == "plain":
            return winners(x)
        logits, tokens = candidates(x, call)
        return tokens.gather(1, winners(logits))

    def is_right(ours: Any, _: Any) -> bool:
        """Of the survivors the drawn token must have the highest score."""
        survivors = x
        if call.case != "plain":
            survivors = filter_logits(x, **filters(call))
            if not is_filtered(x, call, survivors):
                return False
        tokens = ours.tokens.long()[:, None]
        if ((tokens < 0) | (tokens >= x.shape[1])).any():
            return False
        scores = weights_of(survivors) / variates(position, x)
        return bool((scores.gather(1, tokens)[:, 0] >= scores.amax(1) * (1 - TOLERANCE)).all())

    seeds = torch.zeros(len(x), dtype=torch.int64, device=x.device)
    return Work(partial(sample, x, seed=seeds, position=position, **filters(call)), theirs, is_right)


def sparsify_work(call: Call, generator: Any) -> Work:
    x, k, by_magnitude = keys(call.dtype, call.sizes, generator), call.k, call.case == "magnitude"

    def theirs() -> Any:
        if by_magnitude:
            indices = x.abs().topk(k, sorted=False).indices
            values = x.gather(1, indices)
        else:
            values, indices = x.topk(k, sorted=False)
        return torch.zeros_like(x).scatter_(1, indices, values)

    def is_right(ours: Any, theirs: Any) -> bool:
        """The results may differ only in which of the keys that equal the k-th they keep."""
        ranked = x.abs() if by_magnitude else x
        is_tied = ranked == ranked.topk(k, sorted=False).values.amin(1, keepdim=True)
        is_plausible = torch.where(is_tied, (ours == x) | (ours == 0), ours == theirs)
        return bool(is_plausible.all() and ours.count_nonzero(1).equal(theirs.count_nonzero(1)))

    return Work(lambda: sparsify(x, k, by_magnitude=by_magnitude), theirs, is_right)


def route_work(call: Call, generator: Any) -> Work:
    x = keys(call.dtype, call.sizes, generator)

    def theirs() -> tuple[Any, Any]:
        scores, experts = x.softmax(1, dtype=torch.float32).topk(call.k)
        return experts, scores / scores.sum(1, keepdim=True)

    def is_right(ours: Any, theirs: Any) -> bool:
        """Rounding may swap experts whose scores are nearly equal, so their logits are compared."""
        experts = ours.experts.long()
        if not are_distinct(experts, x.shape[1], torch.ones_like(experts, dtype=torch.bool)):
            return False
        are_best = torch.allclose(x.gather(1, experts).float(), x.gather(1, theirs[0]).float(), rtol=0, atol=1e-5)
        return bool(are_best and torch.allclose(ours.weights, theirs[1], rtol=1e-4, atol=0))

    return Work(lambda: route(x, call.k, activation="softmax", weight_sum=1.0), theirs, is_right)


def merge_work(call: Call, generator: Any) -> Work:
    (parts, queries), k = call.sizes, call.k
    values = keys(call.dtype, (parts, queries, k), generator).sort(descending=True).values
    places = torch.arange(parts * k, device=values.device).view(parts, 1, k)
    ids = (FIRST_ID + places).expand(parts, queries, k).contiguous()

    def joined(lists: Any) -> Any:
        return lists.transpose(0, 1).reshape(queries, parts * k)

    def theirs() -> tuple[Any, Any]:
        best, places = joined(values).topk(k)
        return best, joined(ids).gather(1, places)

    return Work(
        lambda: merge(values, ids, k, largest=True),
        theirs,
        lambda ours, theirs: is_selection(joined(values), (ours.values, ours.indices - FIRST_ID), theirs[0]),
    )


MAKERS: dict[str, Callable[[Call, Any], Work]] = {
    "topk": topk_work,
    "topk-options": options_work,
    "sample": sample_work,
    "filter_logits": filter_work,
    "sparsify": sparsify_work,
    "route": route_work,
    "merge": merge_work,
}
