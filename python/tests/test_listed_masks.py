"""Tests the masks that `token_mask` builds from lists, and packed bitmasks in calls that have a `dim`."""

import numpy as np
import pytest

from cluster_topk import pack_mask, select, sparsify, token_mask, topk

X = [[1, 9, 2, 3], [1, 2, 9, 3]]


def test_a_part_of_a_listed_mask_and_a_list_of_such_masks(kind):
    x, mask = kind.put(X, "float32"), token_mask([[1], [2]], 4, allowed=False)
    rows = [token_mask([token], 4, allowed=False) for token in (1, 2)]
    for keys, each, expected in [
        (x[:1], mask[:1], [[3]]),
        (x, mask[::-1], [[1], [2]]),
        (x, mask[0], [[3], [2]]),
        (x, token_mask([1, 40], 64, allowed=False)[:1], [[3], [2]]),
        (x, rows, [[3], [3]]),
        (x, tuple(rows), [[3], [3]]),
        (x, mask[:1] + mask[1:], [[3], [3]]),
        (x[None], [mask], [[[3], [3]]]),
    ]:
        assert kind.get(topk(keys, 1, mask=each).indices).tolist() == expected
    with pytest.raises(ValueError, match="mask is a list"):
        topk(x, 1, mask=[rows[0], token_mask([1], 64, allowed=False)])
    with pytest.raises(TypeError, match="mask is a list"):
        topk(x, 1, mask=[rows[0], [1]])


@pytest.mark.only("torch")
def test_a_listed_mask_from_outside_a_compiled_function(kind):
    torch, x = kind.xp, kind.put(X, "float32")
    if torch.__version__ < "2.10":
        pytest.skip("its compiler cannot read a subclass of list")
    mask = token_mask([[1], [2]], 4, allowed=False)

    def calls(x, given):
        masks = [mask, given, given[::-1], [mask[1], mask[0]], mask[0][:1]]
        return [topk(x, 1, mask=each).indices for each in masks]

    found = torch.compile(calls, fullgraph=True, backend="eager")(x, mask)
    assert [each.ravel().tolist() for each in found] == [[3, 3], [3, 3], [1, 2], [1, 2], [3, 2]]


@pytest.mark.parametrize("allowed", [True, False])
def test_a_list_of_arrays_of_tokens(kind, allowed):
    rows = [[1, 35, -1], [2], [], [0, 39, 40]]
    expected = np.array([[(token in row) == allowed for token in range(40)] for row in rows])
    words = pack_mask(expected).tolist()
    arrays = [kind.put(row, "int64") for row in rows]
    assert kind.get(token_mask(arrays, 40, allowed=allowed)).tolist() == words
    assert kind.get(token_mask([rows[0], *arrays[1:]], 40, allowed=allowed)).tolist() == words
    assert kind.get(token_mask([arrays[:2], arrays[2:]], 40, allowed=allowed)).tolist() == [words[:2], words[2:]]
    with pytest.raises(ValueError, match="differ in shape"):
        token_mask([arrays[0], arrays[1][None]], 40, allowed=allowed)


@pytest.mark.parametrize("rows", [8, 16])
def test_words_lie_along_the_last_dimension_at_any_size(kind, rows):
    x, allowed = kind.put(np.ones((rows, 16)), "float32"), np.tri(rows, 16, dtype=bool)
    of_columns, shared = pack_mask(kind.put(allowed.T)), pack_mask(kind.put(allowed[:, 0]))
    for function in (topk, select, sparsify):
        for words in (of_columns, shared):
            with pytest.raises(ValueError, match="dim is not the last dimension"):
                function(x, 1, 0, mask=words)
    with pytest.raises(ValueError, match="dim is not the last dimension"):
        topk(x, 1, -2, mask=of_columns, mask_rows=list(range(16)))
    first_rows = [column if column < rows else -1 for column in range(16)]
    assert kind.get(topk(x, 1, 0, mask=kind.put(allowed)).indices).tolist() == [first_rows]


@pytest.mark.parametrize("allowed", [True, False])
@pytest.mark.parametrize("length", [31, 64, 100])
def test_the_words_of_a_list_are_those_of_its_booleans(kind, allowed, length):
    rows = [[0, 2, 31, 63, 99, 100, -1], [], [30, 30, 32]]
    expected = np.array([[(token in row) == allowed for token in range(length)] for row in rows])
    mask = token_mask(rows, length, allowed=allowed)
    assert mask == pack_mask(expected).tolist()
    x = kind.put(np.ones((3, length)), "float32")
    assert (kind.get(sparsify(x, length, mask=mask)) == expected).all()
    # The call reads the list as it is now.
    mask[1][0], expected[1, :32] = 5, [token in (0, 2) for token in range(min(length, 32))]
    assert (kind.get(sparsify(x, length, mask=mask)) == expected).all()


@pytest.mark.only("torch")
@pytest.mark.parametrize("count", [5, 32, 40])
def test_a_compiled_mask_whose_length_depends_on_data(kind, count):
    torch = kind.xp
    if torch.__version__ < "2.10":
        pytest.skip("its compiler cannot compare such a length")

    def masks(flags, tokens):
        places = flags.nonzero()
        return token_mask(tokens, places.shape[0], allowed=False), pack_mask(places[:, 0] % 3 == 0)

    flags, tokens = torch.arange(50) < count, torch.tensor([[1, 35], [4, -1]])
    with torch._dynamo.config.patch(capture_dynamic_output_shape_ops=True):
        found = torch.compile(masks, fullgraph=True, backend="aot_eager")(flags, tokens)
    assert kind.lists(found) == kind.lists(masks(flags, tokens))
