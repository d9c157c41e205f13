//! Tests that a segment's result depends neither on the number of threads nor on the other segments in the
//! batch.

use cluster_topk::env::Cpu;
use cluster_topk_tests::generators::{Distribution, case, keys, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Form, Int, Number, Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::cpu::CpuRunner;
use std::assert_matches;

/// Long enough to be shared between threads.
const LONG: usize = (1 << 18) + 4321;

fn runners() -> [CpuRunner; 3] {
    [1, 2, 7].map(CpuRunner::with_threads)
}

fn long_segments<K: TestKey>() {
    let runners = runners();
    for (seed, distribution) in
        [Distribution::Bits, Distribution::Boundary, Distribution::FewDistinct, Distribution::AllEqual]
            .into_iter()
            .enumerate()
    {
        let some = keys::<K>(&mut rng(seed as u64), distribution, LONG);
        for (k, pair) in
            [(1, Pair::Smaller), (300, Pair::Larger), (LONG / 3, Pair::Smaller), (LONG - 1, Pair::Larger)]
        {
            let request =
                Request { requirement: Requirement::of(pair, Order::StableSorted), ..Request::single(k) };
            let [one, others @ ..] = runners.each_ref().map(|runner| run(runner, &request, &some));
            for other in others {
                assert!(one.selected == other.selected, "{distribution:?}, k = {k}");
            }
        }
    }
}

#[test]
fn long_segments_of_wide_keys() {
    long_segments::<f32>();
}

#[test]
fn long_segments_of_narrow_keys() {
    long_segments::<u8>();
}

/// Several threads copy the keys of a segment that lie apart.
#[test]
fn long_segments_with_a_stride() {
    let some = keys::<u16>(&mut rng(1), Distribution::Bits, 2 * LONG);
    let requirement = Requirement::of(Pair::Smaller, Order::StableSorted);
    let request = Request { requirement, stride: 2, ..Request::single(300) };
    for runner in runners() {
        run(&runner, &request, &some);
    }
}

/// A call with 8 MiB of keys prefetches the next segments, which may be empty, lie before the current one, or
/// start beyond the buffer.
#[test]
fn large_calls_of_every_form() {
    const KEYS: usize = 3 << 19;
    let (runners, some) = (runners(), keys::<u64>(&mut rng(1), Distribution::Bits, KEYS - 1));
    for (len, k) in [(256, 8), (16_384, 8), (16_384, 128), (16_384, 2048)] {
        let count = KEYS / len;
        let start = |segment: usize| (segment * len) as i128;
        let length = |segment: usize| if segment % 7 == 3 || segment >= count { 0 } else { len as i128 - 1 };
        let windows = |segments: Vec<usize>| Form::Windows {
            begins: segments.iter().map(|&segment| start(segment)).collect(),
            ends: segments.iter().map(|&segment| start(segment) + length(segment)).collect(),
            int: Int::U32,
            max_length: None,
        };
        for form in [
            Form::Rows { count, size: Number::plain(len - 1), pitch: Some(len) },
            Form::Rows {
                count: count + 2,
                size: Number::each((0..count + 2).map(length).collect(), len as i64),
                pitch: Some(len),
            },
            windows((0..count).collect()),
            windows((0..count).rev().collect()),
        ] {
            let request = Request { form, ..Request::single(k) };
            runners.iter().for_each(|runner| drop(run(runner, &request, &some)));
        }
    }
}

#[test]
fn sets_do_not_depend_on_threads() {
    let runners = runners();
    for seed in 0..400 {
        let case = case::<i16>(seed << 8 | 7, 1 << 15);
        let [one, others @ ..] = runners.each_ref().map(|runner| run(runner, &case.request, &case.keys));
        if case.request.requirement.effective_pair() == Pair::NotGuaranteed {
            continue;
        }
        let sets = |selected: &[Vec<usize>]| -> Vec<Vec<usize>> {
            let sorted = |set: &Vec<usize>| {
                let mut set = set.clone();
                set.sort_unstable();
                set
            };
            selected.iter().map(sorted).collect()
        };
        for other in others {
            assert_eq!(sets(&one.selected), sets(&other.selected), "{:?}", case.request);
        }
    }
}

#[test]
fn the_batch_does_not_matter() {
    let len = 500;
    let row = keys::<half::bf16>(&mut rng(1), Distribution::FewDistinct, len);
    for pair in [Pair::RunToRun, Pair::GpuToGpu, Pair::Smaller, Pair::Larger] {
        let requirement = Requirement::of(pair, Order::StableSorted);
        let alone = run(&CpuRunner::default(), &Request { requirement, ..Request::single(8) }, &row).selected;
        for rows in [1, 7, 33, 149, 1000] {
            for place in [0, rows / 2, rows - 1] {
                let mut batch = keys::<half::bf16>(&mut rng(rows as u64), Distribution::Bits, rows * len);
                batch[place * len..(place + 1) * len].copy_from_slice(&row);
                let form = Form::Rows { count: rows, size: Number::plain(len), pitch: None };
                let requirement = match pair {
                    // Rows have no instance of these two; ragged segments do.
                    Pair::RunToRun | Pair::GpuToGpu => {
                        let offsets = (0..=rows).map(|i| (i * len) as i128).collect();
                        let form = Form::Ragged { offsets, int: Int::U32, max_length: None };
                        let request = Request { form, requirement, ..Request::single(8) };
                        assert_eq!(run(&CpuRunner::default(), &request, &batch).selected[place], alone[0]);
                        continue;
                    }
                    Pair::Smaller => Requirement::DEFAULT,
                    _ => requirement,
                };
                let request = Request { form, requirement, ..Request::single(8) };
                assert_eq!(run(&CpuRunner::default(), &request, &batch).selected[place], alone[0]);
            }
        }
    }
}

#[test]
fn sets_are_nested() {
    for (seed, distribution) in (0..).zip(Distribution::ALL) {
        let some = keys::<f32>(&mut rng(seed), distribution, 700);
        for pair in [Pair::RunToRun, Pair::GpuToGpu, Pair::Smaller, Pair::Larger] {
            for direction in [Direction::Largest, Direction::Smallest] {
                let mut before: Vec<usize> = Vec::new();
                for k in (0..=700).step_by(7).chain([1, 2, 3, 699]).collect::<std::collections::BTreeSet<_>>()
                {
                    let requirement = Requirement::of(pair, Order::Unsorted);
                    let request = Request { requirement, direction, ..Request::single(k) };
                    let mut set = run(&CpuRunner::default(), &request, &some).selected.remove(0);
                    set.sort_unstable();
                    assert!(
                        before.iter().all(|i| set.binary_search(i).is_ok()),
                        "{distribution:?} {pair:?} k = {k}"
                    );
                    before = set;
                }
            }
        }
    }
}

/// In a process of its own, whose threads ask for more stack than there is address space.
#[test]
fn without_threads_the_caller_does_the_work() {
    const STACK: &str = "1152921504606846976";
    if std::env::var("RUST_MIN_STACK").as_deref() != Ok(STACK) {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again
            .args(["--test-threads=1", "without_threads_the_caller_does_the_work"])
            .env("RUST_MIN_STACK", STACK);
        let output = again.output().unwrap();
        let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        return assert!(output.status.success() && text.contains("1 passed"), "{text}");
    }
    let keys: Vec<u32> = (0..1 << 20).collect();
    for rows in [1, 1024] {
        let length = keys.len() / rows;
        let (best, _) = cluster_topk::Top::largest(1).of(&keys, &[rows, length]).unwrap();
        assert!(best.into_iter().eq((1..=rows).map(|row| (row * length - 1) as u32)));
    }
    assert_eq!(Cpu::new().threads(), 1);
    assert_eq!(Cpu::with_threads(1).unwrap().threads(), 1);
    assert_matches!(Cpu::with_threads(2), Err(cluster_topk::Error::ThreadPool { threads: 2, .. }));
}
