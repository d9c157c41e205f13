"""Tests the command `python -m cluster_topk`, and the function `prepare`."""

import json
import re
import sys
from functools import partial
from itertools import product

import numpy as np
import pytest
from process import python, run

from cluster_topk import __version__, _native, prepare
from cluster_topk.__main__ import main
from cluster_topk._commands import check, rows, servers, timing


@pytest.fixture
def small(monkeypatch):
    monkeypatch.setattr(check, "SHAPES", check.SHAPES[-2:])
    monkeypatch.setattr(timing, "SHAPES", [(3, 100, 5)])
    monkeypatch.setattr(servers, "indexer_checks", lambda gpu, dtype: [])
    monkeypatch.setattr(servers, "sampler_and_router_checks", lambda gpu: [])
    monkeypatch.setattr(check, "remaining_kernel_checks", list)


@pytest.fixture(scope="module")
def first_round():
    """The command with only the checks that always run."""
    # The emulator would take a minute to give the longest rows to each.
    program = """
from cluster_topk._commands import check, main, servers
del check.TIE_RUN_SHAPES[0]
servers.BLOCK_SIZES, servers.VOCABULARY = (512,), 4200
raise SystemExit(main.main())
"""
    return python("-c", program, "--seconds", "0", "--no-times", CLUSTER_TOPK_LOG_KERNELS="1")


@pytest.mark.only("emulated")
def test_every_family_is_checked(first_round):
    done = first_round
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"cluster-topk {__version__}" in done.stdout
    assert "GPU 0: emulated GPU, compute capability 9.0" in done.stdout
    assert "it runs PTX that the driver compiles, since the driver has refused the cubin" in done.stdout
    lines = [line for line in done.stdout.splitlines() if line.startswith("  ")]
    names = list(dict.fromkeys(line.split()[0] for line in lines))
    launches = ["serving-t512", "serving-cluster-t512-w2", "serving-t512-divided"]
    assert names[:8] == [*launches, "prefill", "sampler", "filter", "log_softmax", "router"]
    *listed, count = lines
    assert count == f"  {len(listed)} of {len(listed)} are right"
    last = r"All answers are right\. Left out of (\d+) checks: (\d+) for lack of time \(see --seconds\)\."
    total, left_out = map(int, re.fullmatch(last, done.stdout.splitlines()[-1]).groups())
    assert total - left_out == len(listed)
    for is_run in (False, True):
        verdicts = dict(line.split()[:2] for line in lines if ("a run of ties" in line) == is_run)
        assert {family: verdicts[family] for family in _native.families()} == dict.fromkeys(_native.families(), "right")
    of_the_fault = "sampled_cooperative_32 for a run of ties in float32, 8 x 262,144, k = 64"
    assert check.TieRunCheck("sampled-cooperative").run(0) == (of_the_fault, True)


@pytest.mark.only("emulated")
def test_every_kind_of_kernel_is_checked(first_round):
    def loaded(done):
        return set(re.findall(r"loading \w+ of (\w+)_\d+:", done.stderr))

    program = "import cluster_topk; cluster_topk.prepare('float32', 0)"
    every_kind = loaded(python("-c", program, CLUSTER_TOPK_LOG_KERNELS="1", EMULATED_LOADS_CUBINS="1"))
    # Only Rust has the calls on several GPUs.
    assert every_kind - loaded(first_round) == {"shard_candidates"}
    # These share their modules with other kernels.
    for kernel in ("draw_32_short", "draw_32_short_filter", "sort_block_32", "sort_block_32_segment"):
        assert f" {kernel} for " in first_round.stdout
    assert len(set(re.findall(r"draw_\w+_log_softmax", first_round.stdout))) >= 2


@pytest.mark.only("emulated")
def test_a_slot_that_is_not_written_gives_status_1(small, monkeypatch, capsys):
    def wrong(case, ordinal, family, trial=_native.trial):
        answer = trial(case, ordinal, family)
        if answer and getattr(case, "prefers_larger", False):
            answer[2][5 * case.k] = -1
        return answer

    monkeypatch.setattr(_native, "trial", wrong)
    monkeypatch.setattr(_native, "families", lambda: ["warp"])
    assert main(["--seconds", "0", "--no-times"]) == 1
    assert capsys.readouterr().out.count("WRONG") == 1


@pytest.mark.only("emulated")
@pytest.mark.parametrize("is_right", [True, False])
def test_a_family_that_cannot_sort_is_checked_in_any_order(monkeypatch, is_right):
    def unsorted_only(case, ordinal, family, trial=_native.trial):
        if ordinal is not None and case.is_sorted:
            return None
        kernel, values, indices = trial(case, ordinal, family)
        if ordinal is not None:
            # Two items change places, with or without their values.
            indices[:2] = indices[1::-1]
            values = values[4:8] + values[:4] + values[8:] if is_right else values
        return kernel, values, indices

    monkeypatch.setattr(_native, "trial", unsorted_only)
    what, verdict = check.TopKCheck("warp", "float32", [(5, 200, 8)], has_ties=False, has_options=False).run(0)
    assert (what.endswith("in any order"), verdict) == (True, is_right)


def stages_of_checks(folder, setup, checks):
    """Runs some checks in a process of their own. For each its line, and its last launch's kernel and stages."""
    program = f"""
import json, pathlib
from cluster_topk._commands import servers
{setup}
for check in {checks}:
    what, is_right = check.run(0)
    assert is_right, what
    kernel, *fields = pathlib.Path({str(folder)!r}, "work.csv").read_text().splitlines()[-1].split(",")
    stages = [field.removeprefix("stage ") for field in fields if field.startswith("stage ")]
    print(json.dumps([what, kernel, stages]))
"""
    return [json.loads(line) for line in run(program, EMULATED_PROFILE=str(folder)).splitlines()]


@pytest.mark.only("emulated")
@pytest.mark.parametrize("threads", servers.BLOCK_SIZES)
def test_the_fast_path_decides_the_rows_in_a_block_a_cluster_and_a_divided_launch(tmp_path, threads):
    setup = f"servers.BLOCK_SIZES, servers._NEGATIVE_NAN = ({threads},), bytes(4)"
    checks = "[check for check in servers.indexer_checks(0, 'float32') if check.name != 'prefill']"
    found = stages_of_checks(tmp_path, setup, checks)
    reached = set()
    for what, kernel, stages in found:
        assert kernel.endswith(f"_32_t{threads}")
        assert ("ascending" in kernel) == what.endswith("ascending")
        # Only short rows have the first, and only long ones the second.
        assert {"count", "long"} <= set(stages), what
        assert "general" not in stages, what
        launch = "cluster" if "cluster" in kernel else "divided" if "hand_over" in stages else "block"
        reached.add((launch, "ascending" in kernel, "starts" in what))
    launches = ("block", "cluster") if threads == 256 else ("block", "cluster", "divided")
    assert reached == set(product(launches, (False, True), (False, True)))


@pytest.mark.only("emulated")
def test_every_variant_that_a_check_names_exists():
    case = servers.serving_case("float32", 1, 1, 8, has_starts=False, is_ascending=True)
    checks = [each for checks in check.rounds_of_checks(0) for each in checks]
    for variant in {each.variant for each in checks if isinstance(each, servers.IndexerCheck)}:
        assert _native.trial_of_indexer(case, None, variant)
    with pytest.raises(ValueError, match="no variant is called"):
        _native.trial_of_indexer(case, None, "serving-t256-divided")


@pytest.mark.only("emulated")
def test_the_check_of_a_prefill_takes_the_kernel_for_prefills(tmp_path, monkeypatch):
    monkeypatch.setenv("EMULATED_GPU", "H200")
    checks = "[check for check in servers.indexer_checks(0, 'float32') if check.name == 'prefill']"
    assert [kernel.split("_")[:2] for _, kernel, _ in stages_of_checks(tmp_path, "", checks)] == [["prefill", "32"]] * 2


@pytest.mark.only("emulated")
@pytest.mark.parametrize("dtype", ["float32", "bfloat16"])
def test_the_nan_lies_behind_every_sample_and_is_selected(dtype):
    for has_starts in (False, True):
        case = servers.serving_case(dtype, 256, 1, 512, has_starts, is_ascending=True)
        bits = np.frombuffer(case.keys, "uint32" if dtype == "float32" else "uint16").astype("uint32")
        keys = (bits if dtype == "float32" else bits << 16).view("float32")
        end = (case.starts[0] if has_starts else 0) + case.lengths[0]
        (place,) = np.flatnonzero(np.isnan(keys))
        assert np.signbit(keys[place])
        assert end // 4 * 4 <= place == end - 1
        page, in_page = divmod(case.lengths[0] - 1, case.page_size)
        slot = case.page_table[case.page_rows[0] if has_starts else 0][page] * case.page_size + in_page
        assert _native.trial_of_indexer(case, 0, "serving-t256")[1][case.k - 1] == slot


@pytest.mark.only("emulated")
def test_the_checks_load_the_kernels_of_a_server():
    """These are the kernels of all launches. A capture refuses to load any."""
    program = """
import emulated as e, cluster_topk as c
from cluster_topk._commands import servers
for threads in servers.BLOCK_SIZES:
    for variant in (f"serving-t{threads}", f"serving-cluster-t{threads}-w2"):
        servers._variant_checks(variant, "float32", threads, blocks=1, k=512)[0].run(0)
servers.sampler_and_router_checks(0)[-1].run(0)
x, lengths, logits = e.empty((2, 2048), "float32"), e.empty((2,), "int32"), e.empty((2, 128), "float32")
for is_dependent in (True, False):
    c.set_dependent_launches(is_dependent)
    try:
        with e.graph():
            c.select(x, 512, lengths=lengths, order="sorted_by_index")
            c.route(logits, 8, activation="sigmoid")
        print("loaded")
    except RuntimeError as error:
        print("not loaded yet" in str(error))
"""
    assert run(program) == "loaded\nloaded\n"


@pytest.mark.only("emulated")
@pytest.mark.parametrize("is_ascending", [False, True])
@pytest.mark.parametrize("fault", ["first launch", "second launch", "fill in front"])
def test_a_wrong_index_of_the_indexer_is_found(monkeypatch, fault, is_ascending):
    def wrong(case, ordinal, variant, trial=_native.trial_of_indexer):
        kernels, indices = trial(case, ordinal, variant)
        if ordinal is not None and fault == "fill in front":
            indices[-case.k :] = reversed(indices[-case.k :])
        elif ordinal is not None:
            indices[0 if fault == "first launch" else -case.k] += 1
        return kernels, indices

    monkeypatch.setattr(_native, "trial_of_indexer", wrong)
    case = partial(servers.serving_case, "float32", 256, 1, 512, False, is_ascending)
    assert servers.IndexerCheck("serving-t256", "float32", case).run(0)[1] is False


@pytest.mark.only("emulated")
@pytest.mark.parametrize("job", ["sampler", "filter", "log_softmax", "router", "merge", "sparsify", "pack_mask"])
def test_a_wrong_result_of_a_job_is_found(monkeypatch, job):
    trial = getattr(_native, f"trial_of_{job}")

    def wrong(case, ordinal):
        kernels, results = trial(case, ordinal)
        return kernels, results if ordinal is None else results[:-1] + bytes([results[-1] ^ 1])

    monkeypatch.setattr(servers, "VOCABULARY", 200)
    monkeypatch.setattr(_native, f"trial_of_{job}", wrong)
    first = next(
        each
        for each in servers.sampler_and_router_checks(0) + rows.merge_sparsify_and_mask_checks()
        if each.name == job
    )
    assert first.run(0)[1] is False


@pytest.mark.only("emulated")
@pytest.mark.parametrize("logits", ["equal", "nearly equal", "bfloat16"])
def test_a_draw_that_is_wrong_only_for_some_logits_is_found(monkeypatch, logits):
    def kind_of(case):
        if case.dtype == "bfloat16":
            assert len(case.logits) == 2 * case.rows * case.vocabulary
            return "bfloat16"
        spread = np.ptp(np.frombuffer(case.logits, "float32"))
        return "equal" if spread == 0 else "nearly equal" if spread < 0.02 else "normal"

    def wrong(case, ordinal, trial=_native.trial_of_sampler):
        kernels, tokens = trial(case, ordinal)
        return kernels, tokens[::-1] if ordinal is not None and kind_of(case) == logits else tokens

    monkeypatch.setattr(servers, "VOCABULARY", 200)
    monkeypatch.setattr(_native, "trial_of_sampler", wrong)
    verdicts = [each.run(0)[1] for each in servers.sampler_and_router_checks(0) if each.name == "sampler"]
    assert verdicts.count(False) == 1


@pytest.mark.only("emulated")
@pytest.mark.parametrize(("gpu", "arch"), [("RTX-4090", "sm_80"), ("H200", "sm_90")])
def test_the_package_holds_cubins(gpu, arch):
    program = """
import emulated as e, cluster_topk as c
c.prepare("float32", 0)
print(c._native.describe(0))
c.plan(e.empty((2, 100_000), "float32"), 50)
"""
    machine = {"EMULATED_GPU": gpu, "EMULATED_LOADS_CUBINS": "1", "EMULATED_JIT_FAILS": ".version"}
    done = python("-c", program, **machine, CLUSTER_TOPK_LOG_KERNELS="1")
    assert done.returncode == 0, done.stderr
    assert f"; it runs the cubin for {arch}\n" in done.stdout
    assert f"\ncode      the cubin for {arch}\n" in done.stdout
    assert f"cluster-topk: loading serving_32_t512 of serving_32: the cubin for {arch}\n" in done.stderr


@pytest.mark.only("emulated")
def test_a_driver_that_would_compile_wrongly_fails_the_check():
    done = python("-m", "cluster_topk", "--gpu", "0", EMULATED_DRIVER_VERSION="12040", CUDA_FORCE_PTX_JIT="1")
    assert done.returncode == 1
    assert "CUDA 12.4 compiles the kernels wrongly" in done.stdout
    assert "install driver 555 or newer" in done.stdout


@pytest.mark.only("emulated")
def test_only_the_checks_that_apply_to_a_gpu_without_clusters_are_counted():
    program = """
from cluster_topk._commands import main, servers
servers.BLOCK_SIZES = (512,)
main.rounds_of_checks = lambda gpu: [servers.indexer_checks(0, "float32")[:12:4]]
raise SystemExit(main.main(["--no-times"]))
"""
    said = run(program, EMULATED_CAPABILITY="80")
    assert said.count("does not apply to this GPU") == 1
    assert said.splitlines()[-3:] == ["  2 of 2 are right", "", "All answers are right. No check was left out."]


@pytest.mark.only("numpy")
def test_a_gpu_that_is_named_and_missing_gives_status_1():
    for number, variables in (("99", {}), ("0", {"LD_LIBRARY_PATH": "", "CUDA_VISIBLE_DEVICES": ""})):
        done = python("-m", "cluster_topk", "--gpu", number, "--seconds", "0", "--no-times", **variables)
        assert done.returncode == 1
        assert f"FAILED: GPU {number} cannot be used: " in done.stdout
        assert "right" not in done.stdout


@pytest.mark.only("numpy", "torch")
def test_without_a_gpu_it_says_why_and_uses_the_cpu(kind, small, monkeypatch, capsys):
    if kind.name == "numpy":
        monkeypatch.setattr("cluster_topk._commands.main.import_or_none", lambda name: np if name == "numpy" else None)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setattr(_native, "describe", lambda gpu, describe=_native.describe: describe(99))
    assert main([]) == 0
    out, progress = capsys.readouterr()
    assert "The CPU is used, since GPU 0 cannot be: " in out
    assert out.endswith("All answers are right. No check was left out. No GPU was checked.\n")
    assert "32 of 32 are right" in out
    assert ("torch.topk" in out) == kind.is_torch
    assert "3 x 100, 5" in out
    assert "[#####" in progress


@pytest.mark.only("numpy", "emulated")
@pytest.mark.parametrize("part", [1, 2], ids=["values", "indices"])
def test_a_wrong_answer_gives_status_1(kind, part, small, monkeypatch, capsys):
    gpu, trial = 0 if kind.name == "emulated" else None, _native.trial

    def wrong(case, ordinal, family):
        answer = trial(case, ordinal, family)
        return answer if ordinal != gpu or not answer else (*answer[:part], answer[part][::-1], *answer[part + 1 :])

    monkeypatch.setattr(_native, "trial", wrong)
    monkeypatch.setattr(_native, "families", lambda: ["warp"])
    assert main(["--seconds", "0", "--no-times", *(["--cpu"] if gpu is None else [])]) == 1
    assert "WRONG" in capsys.readouterr().out


@pytest.mark.only("numpy", "torch")
def test_a_wrong_answer_among_the_times_gives_status_1(kind, small, monkeypatch):
    monkeypatch.setattr(
        "cluster_topk._commands.main.import_or_none", lambda name: kind.xp if name == kind.name else None
    )
    monkeypatch.setattr(timing, "topk", lambda x, k, topk=timing.topk: topk(x, k, largest=False))
    assert main(["--cpu", "--seconds", "0"]) == 1


@pytest.mark.only("emulated")
def test_after_prepare_no_call_loads_a_kernel():
    """A capture refuses to."""
    program = """
import emulated as e, numpy as np, cluster_topk as c
c.prepare(np.float16, e.DEVICES[0])
with e.graph():
    for rows, length, k in [(9, 16, 2), (9, 900, 9), (300, 9000, 600), (1, 200_000, 50), (2, 200_000, 70_000)]:
        x, lengths = e.empty((rows, length), "float16"), e.empty((rows,), "int32")
        for options in ({}, {"lengths": lengths, "index_offsets": 1}, {"order": "sorted_by_index"}):
            c.topk(x, k, **options)
        c.select(x, k, skip_negative_infinity=True, tie_counts=True)
        c.sample(x, k, seed=0, position=0, log_probabilities="vocabulary")
        c.log_softmax_topk(x, k)
        c.merge([c.Accumulator(k).add(x)] * 2, k, largest=True, id_offsets=0)
    c.topk(x, 1, 0)
    c.route(x[:, :64], 4, activation="softmax")
    try:
        c.topk(e.empty((9,), "int8"), 1)
    except RuntimeError as error:
        print("`prepare`" in str(error))
"""
    done = python("-c", program)
    assert done.stdout == "True\n", done.stderr


def test_the_arguments_of_prepare(kind):
    dtype = kind.dtype("float32")
    prepare(dtype, kind.xp.device("cpu") if kind.is_torch else "cpu")
    for arguments, error, message in [
        ((kind.dtype("bool"), "cpu"), ValueError, "dtype is 'bool'"),
        ((dtype, "mps"), ValueError, "device is 'mps'"),
        ((dtype, -1), ValueError, "device is -1"),
        ((dtype, "cuda:99"), RuntimeError, "99|no CUDA driver"),
    ]:
        with pytest.raises(error, match=message):
            prepare(*arguments)
