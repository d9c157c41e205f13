//! Tests the largest supported sizes, such as segments of 2^31 − 1 keys and calls with more than 2^32 keys,
//! and that larger sizes are rejected.

use super::clusters::CHUNK;
use super::device::Device;
use super::emulated::has_checkable_result;
use super::harness::{Outcome, Tests};
use super::limits::{Planted, STREAMED, filled, has_room};
use super::long::{Long, LongKey, assert_streaming};
use cluster_topk::cudarc::driver::CudaSlice;
use cluster_topk::env::ForceCluster;
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Draw, filter_logits, sample_all};
use cluster_topk::{ArgumentName, Error};
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::cover::PAIRS;
use cluster_topk_tests::request::{Direction, Order, Requirement, Tie};

/// The most keys of a segment.
const LIMIT: usize = i32::MAX as usize;

pub(crate) fn add(tests: &mut Tests) {
    tests
        .add_skippable("limits::sz5_two_to_the_31_minus_one_keys", |device| longest(device, LIMIT))
        .rehearsed();
    tests
        .add_skippable("limits::sz6_more_than_two_to_the_32_keys", |device| {
            // 4,587,520,000 keys, and 4,400,000,000 bytes.
            many::<u8>(device, 70_000, 65_536, [0, 1])?;
            many::<f32>(device, 2200, 500_000, [0.0, 1.0])
        })
        .rehearsed();
    tests
        .add_skippable("limits::more_than_two_to_the_24_clusters", |device| {
            many_clusters(device, (1 << 24) + 64)
        })
        .rehearsed();
    tests.add_skippable("limits::sizes_beyond", sizes).rehearsed();
    tests.add_skippable("limits::numbers_beyond", numbers);
    // The same at sizes at which their answers are checked without a GPU, too.
    tests.add_skippable("limits::sz5_with_few_keys", |device| longest(device, (1 << 20) - 1)).rehearsed();
    tests.add_skippable("limits::sz6_with_few_keys", |device| {
        many::<u8>(device, 10, 1000, [0, 1])?;
        many::<f32>(device, 4, 5000, [0.0, 1.0])
    });
    tests.add_skippable("limits::few_clusters", |device| many_clusters(device, 4));
}

/// Up to as many keys as a segment may have: what stands out, and then all tied.
fn longest(device: &'static Device, len: usize) -> Outcome {
    device.has_clusters()?;
    has_room(device, len)?;
    let stream = device.stream();
    for start in [0, 1] {
        let mut buffer = filled(stream, &vec![0u8; 1 << 20], len + start);
        let expected = Planted { better: 200, tied: 100 }.plant(stream, &mut buffer, start, len, 0);
        // From the first key as the plan decides, from the second through the stages.
        let caps = if start == 0 { ClusterCaps::NONE } else { STREAMED };
        let runner = device.runner.on_clusters(caps);
        let segment = Long { gpu: runner.gpu(), keys: &buffer.slice(start..), stride: 1 };
        let plan = segment.check("planted", &PAIRS, Direction::Largest, &expected);
        assert_streaming(&plan, caps.streaming);

        // Smallest first, all the zeros tie.
        let mut planted: Vec<u32> = expected.better.iter().chain(&expected.tied).map(|item| item.0).collect();
        planted.sort_unstable();
        let zero = |index: &u32| planted.binary_search(index).is_err();
        for pair in PAIRS {
            let selected = segment.select(pair, Direction::Smallest, 3000);
            if !segment.has_checkable_result() {
                continue;
            }
            let mut indices = selected.indices;
            indices.sort_unstable();
            assert!(selected.keys.iter().all(|&key| key == 0), "{pair:?}");
            match Requirement::of(pair, Order::Unsorted).tie() {
                Some(Tie::Smaller) => assert!(indices.iter().copied().eq((0..).filter(zero).take(3000))),
                Some(Tie::Larger) => {
                    let last = (0..len as u32).rev().filter(zero).take(3000);
                    assert!(indices.iter().rev().copied().eq(last));
                }
                None => {
                    assert!(indices.array_windows().all(|[a, b]| a < b), "{pair:?}");
                    assert!(indices.iter().all(|index| zero(index) && (*index as usize) < len), "{pair:?}");
                }
            }
        }
    }
    Ok(())
}

/// Rows of which one key each stands out, at a place that differs from that of the row 2^32 elements or bytes
/// before it.
fn many<K: LongKey>(device: &'static Device, rows: usize, len: usize, [usual, planted]: [K; 2]) -> Outcome {
    has_room(device, rows * len * size_of::<K>())?;
    // A pattern of a prime number of rows: 2^32 elements or bytes are never a multiple of it.
    let tile = rows.min((64 << 20) / (len * size_of::<K>()));
    let tile = (1..=tile).rev().find(|&n| (2..n).all(|d| n % d != 0)).expect("2 is one");
    let place = |row: usize| (row % tile) * 7919 % len;
    let mut pattern = vec![usual; tile * len];
    (0..tile).for_each(|row| pattern[row * len + place(row)] = planted);
    let stream = device.stream();
    let keys: CudaSlice<K> = filled(stream, &pattern, rows * len);
    let mut out = stream.alloc_zeros::<u32>(rows).expect("the GPU has room");
    let env = Env::gpu(device.runner.gpu().clone()).require((GpuToGpu, PreferLargerIndex, Unsorted));
    let check = |out: &mut CudaSlice<u32>, first: usize, name: &str| {
        if !has_checkable_result(rows * len) {
            return;
        }
        let indices = stream.clone_dtoh(out).expect("the GPU failed");
        stream.memset_zeros(out).expect("the GPU failed");
        let wrong =
            indices.iter().enumerate().skip(first).find(|&(row, &given)| given as usize != place(row));
        assert!(wrong.is_none(), "{name} of {} keys: row {wrong:?}", rows * len);
    };
    max_indices(Segments::rows(&keys, rows, len), 1, &mut out).run(&env).expect("it is served");
    check(&mut out, 0, "rows");
    let mut offsets: Vec<u64> = (0..=rows).map(|row| (row * len) as u64).collect();
    // The first segment is empty, so it has no index.
    offsets[0] = offsets[1];
    let offsets = stream.clone_htod(&offsets).expect("the GPU has room");
    let ragged = Segments::ragged(&keys, &offsets).max_length(len as i64);
    max_indices(ragged, 1, &mut out).output_pitch(1).run(&env).expect("it is served");
    check(&mut out, 1, "ragged segments");
    Ok(())
}

/// Up to more blocks than an `f32` counts exactly, in the kernels that find their row by their cluster. One key
/// stands out in each row, and the outputs have room for a further row, which nothing may write.
fn many_clusters(device: &'static Device, count: usize) -> Outcome {
    const LEN: usize = 3;
    const UNWRITTEN: i32 = 77;
    has_room(device, 8 * (count + 1) * (LEN + 1))?;
    let (stream, gpu) = (device.stream(), device.runner.gpu());
    let logits =
        Vec::from_iter((0..count * LEN).map(|at| if at % LEN == at / LEN % LEN { 0.0f32 } else { -99.0 }));
    let on_device = stream.clone_htod(&logits).expect("the GPU has room");
    let rows = || Segments::rows(&on_device, count, LEN);
    let check = |name: &str, run: &dyn Fn(&mut CudaSlice<i32>) -> Result<(), Error>| {
        let mut out = stream.clone_htod(&vec![UNWRITTEN; count + 1]).expect("the GPU has room");
        run(&mut out).expect("it is served");
        if !has_checkable_result(logits.len()) {
            return;
        }
        let found = stream.clone_dtoh(&out).expect("the GPU failed");
        let wrong = (0..count).find(|&row| found[row] as usize != row % LEN);
        assert_eq!((wrong, found[count]), (None, UNWRITTEN), "{name}");
    };
    let env = Env::gpu(gpu.clone());
    let seeds = stream.alloc_zeros::<u64>(count).expect("the GPU has room");
    let draw = || Draw { seed: DeferredSequence::new(&seeds), position: 0 };
    check("the draw of teams", &|out| sample_all(rows(), draw(), out).top_p(0.5).run(&env));
    if device.has_clusters().is_ok() {
        let radix = Env::gpu(gpu.clone().with_variant(Family::ClusterRadix));
        let radix = radix.require((GpuToGpu, PreferSmallerIndex, Unsorted)).backend(ForceCluster);
        check("cluster radix", &|out| max_indices(rows(), 1, out).run(&radix));
        // Rows that are too long for teams fit only if they overlap. Their first best logit is that of a
        // short one.
        check("the draw of clusters", &|out| {
            const LONG: usize = 8200;
            let periodic = Vec::from_iter((0..2 * count + LONG).map(|at| f32::from(at % LEN == 0)));
            let periodic = stream.clone_htod(&periodic).expect("the GPU has room");
            sample_all(Segments::rows(&periodic, count, LONG).pitch(2), Draw { seed: 1, position: 0 }, out)
                .temperature(0.0)
                .run(&env)
        });
    }

    // Teams filter these rows. The filter of clusters has no test with so many: no switch gives it short
    // rows, and outputs cannot overlap, so rows that are too long for teams would take 275 GB even as
    // `f16`.
    let mut filtered = stream.clone_htod(&vec![1.0f32; (count + 1) * LEN]).expect("the GPU has room");
    filter_logits(rows(), 1, &mut filtered).run(&env).expect("it is served");
    if !has_checkable_result(logits.len()) {
        return Ok(());
    }
    let found = stream.clone_dtoh(&filtered).expect("the GPU failed");
    let expected = logits.iter().map(|&logit| if logit == 0.0 { logit } else { f32::NEG_INFINITY });
    let wrong = expected.chain([1.0; LEN]).zip(found).position(|(expected, found)| expected != found);
    assert_eq!(wrong.map(|at| at / LEN), None, "the filter of teams");
    Ok(())
}

/// Sizes above 2^31 − 1, wherever the host knows them.
fn sizes(device: &'static Device) -> Outcome {
    has_room(device, LIMIT + 1)?;
    let stream = device.stream();
    let keys = stream.alloc_zeros::<u8>(LIMIT + 1).expect("the GPU has room");
    let mut out = stream.alloc_zeros::<u8>(4).expect("the GPU has room");
    let env = Env::gpu(device.runner.gpu().clone()).require((NotGuaranteed, Unspecified, Unsorted));
    let (argument, hi) = (ArgumentName::SegmentSize, LIMIT as i128);
    let too_long = |value| Err(Error::OutOfBounds { argument, segment: None, lo: 0, hi, value });
    let bad = |hi| Err(Error::BadBounds { argument, lo: 0, hi });
    assert_eq!(max_keys(&keys, 1, &mut out).run(&env), too_long(1 << 31));
    assert_eq!(max_keys(Segments::rows(&keys, 1, 1u64 << 31), 1, &mut out).run(&env), too_long(1 << 31));
    assert_eq!(
        max_keys(Segments::rows(&keys, 1, u64::MAX), 1, &mut out).run(&env),
        too_long(u64::MAX.into())
    );
    let size = stream.clone_htod(&[5u64]).expect("the GPU has room");
    let deferred = Deferred::new(&size).bounds(0..=1i64 << 31);
    assert_eq!(max_keys(Segments::rows(&keys, 1, deferred), 1, &mut out).run(&env), bad(1 << 31));
    let offsets = stream.clone_htod(&[0u32, 9]).expect("the GPU has room");
    let ragged = Segments::ragged(&keys, &offsets).max_length(1u64 << 31);
    assert_eq!(max_keys(ragged, 1, &mut out).run(&env), bad(1 << 31));
    // Every other key is within the limit.
    let every_other = Segments::single(&keys).element_stride(2);
    assert_eq!(max_keys(every_other, 1, &mut out).run(&env), Ok(()));
    Ok(())
}

/// Numbers of segments that the grid has no room for, and `k` beyond 2^31 − 1.
fn numbers(device: &'static Device) -> Outcome {
    device.has_clusters()?;
    let stream = device.stream();
    let keys = stream.alloc_zeros::<u8>(2 * CHUNK).expect("the GPU has room");
    let mut out = stream.alloc_zeros::<u8>(4).expect("the GPU has room");
    let env = |caps| {
        let gpu = device.runner.gpu().clone().with_cluster_caps(caps).expect("the caps are usable");
        Env::gpu(gpu).require((NotGuaranteed, Unspecified, Unsorted)).backend(ForceCluster)
    };
    let mut planned = |caps, count: u32| {
        // Segments without keys and without a fill, so that no output is large either.
        let call = max_keys(Segments::rows(&keys, count, 0), 1, &mut out).without_fill();
        call.plan(&env(caps)).map(|plan| plan.num_segments)
    };
    let too_many = |given: u64, limit, cluster_width| {
        Err(Error::TooManySegments { given: given.into(), limit, cluster_width })
    };
    if device.has_portable_clusters().is_ok() {
        assert_eq!(planned(ClusterCaps::PORTABLE, (1 << 28) - 1), Ok((1 << 28) - 1));
        assert_eq!(planned(ClusterCaps::PORTABLE, 1 << 28), too_many(1 << 28, (1 << 28) - 1, 8));
    }
    // Narrower clusters make room for as many segments as a grid has blocks.
    assert_eq!(planned(ClusterCaps::NONE, i32::MAX as u32), Ok(LIMIT as u64));
    assert_eq!(planned(ClusterCaps::NONE, 1 << 31), too_many(1 << 31, LIMIT as u64, 1));
    let k = Error::OutOfBounds {
        argument: ArgumentName::K,
        segment: None,
        lo: 0,
        hi: LIMIT as i128,
        value: 1 << 31,
    };
    assert_eq!(max_keys(&keys, 1u32 << 31, &mut out).run(&env(ClusterCaps::NONE)), Err(k));
    Ok(())
}
