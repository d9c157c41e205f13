//! Tests long segments that do not fit in shared memory, with every shape of launch. `beyond` tests the
//! largest supported sizes, and reports its tests in the same group.
//!
//! The keys are generated on the device or repeat a pattern from the host, so that every block has ties.

use super::clusters::CHUNK;
use super::device::Device;
use super::emulated;
use super::harness::{Outcome, Skip, Tests};
use super::long::{Long, LongKey, assert_streaming};
use cluster_topk::cudarc::driver::{CudaSlice, CudaStream};
use cluster_topk::gpu::{ClusterCaps, PlannerOverride, Streaming};
use cluster_topk::plan::WidthReason;
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::cases::DIRECTIONS;
use cluster_topk_tests::cover::{PAIRS, STAGE_CAPS, WIDTH_CAPS};
use cluster_topk_tests::expected::Expected;
use cluster_topk_tests::generators::{Distribution, keys, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Pair};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use half::f16;
use std::sync::Arc;

const MI: usize = 1 << 20;

pub(crate) fn add(tests: &mut Tests) {
    tests
        .add_skippable("limits::millions_of_f32", |device| millions::<f32>(device, &[1, 2, 16]))
        .rehearsed()
        .lengthy();
    tests
        .add_skippable("limits::millions_of_u8", |device| millions::<u8>(device, &[1, 16]))
        .rehearsed()
        .lengthy();
    tests
        .add_skippable("limits::millions_of_f16", |device| millions::<f16>(device, &[2, 16]))
        .rehearsed()
        .lengthy();
    tests
        .add_skippable("limits::millions_of_u64", |device| millions::<u64>(device, &[1, 16]))
        .rehearsed()
        .lengthy();
    tests.add_skippable("limits::every_width_with_few_stages", every_width).rehearsed();
    tests.add_skippable("limits::every_start", every_start).rehearsed().lengthy();
    tests.add_skippable("limits::keys_apart", keys_apart).rehearsed().lengthy();
    tests.add_skippable("limits::portable", |device| portable(device, MI, &PAIRS)).rehearsed().lengthy();
    tests
        .add_skippable("sanitized::portable", |device| {
            portable(device, 3 * CHUNK, &[Pair::NotGuaranteed, Pair::Smaller, Pair::Larger])
        })
        .rehearsed();
    tests
        .add_skippable("sanitized::more_chunks_than_stages", |device| overflow(device, Streaming::Never))
        .rehearsed();
    tests
        .add_skippable("sanitized::chunks_through_stages", |device| overflow(device, Streaming::Always))
        .rehearsed();
    tests.add_skippable("limits::a_billion_f32", |device| planted(device, 1 << 30)).rehearsed();
    tests.add_skippable("limits::a_million_planted_f32", |device| planted(device, MI)).rehearsed();
}

/// Returns a [`Skip`] unless the device has `bytes` of free memory. A real GPU must have another 1 GiB to
/// spare.
pub(crate) fn has_room(device: &Device, bytes: usize) -> Outcome {
    // Buffers that were dropped are free once the stream has come that far.
    device.stream().synchronize().expect("the GPU failed");
    let (free, _) = device.stream().context().mem_get_info().expect("the GPU failed");
    let wanted = if emulated::is_used() { bytes } else { bytes + (1 << 30) };
    (free >= wanted).ok_or_else(|| Skip(format!("{wanted} bytes are needed, {free} are free")))
}

/// `len` keys that repeat a pattern: of any bits, whose length is prime so that it divides nothing.
fn tiled<K: TestKey>(seed: u64, len: usize) -> Vec<K> {
    let pattern: Vec<K> = keys(&mut rng(seed), Distribution::Bits, len.min(65_521));
    pattern.iter().copied().cycle().take(len).collect()
}

fn on_device<K: LongKey>(stream: &Arc<CudaStream>, keys: &[K]) -> CudaSlice<K> {
    stream.clone_htod(keys).expect("the GPU has room")
}

/// Returns a device buffer of `len` keys that repeats `pattern`. In a rehearsal, a very large buffer is left
/// as zeros.
pub(crate) fn filled<K: LongKey>(stream: &Arc<CudaStream>, pattern: &[K], len: usize) -> CudaSlice<K> {
    let tile = on_device(stream, pattern);
    let mut buffer = stream.alloc_zeros::<K>(len).expect("the GPU has room");
    if !emulated::has_checkable_result(len) {
        return buffer;
    }
    for start in (0..len).step_by(pattern.len()) {
        let taken = pattern.len().min(len - start);
        let mut to = buffer.slice_mut(start..start + taken);
        stream.memcpy_dtod(&tile.slice(..taken), &mut to).expect("the GPU failed");
    }
    buffer
}

/// Caps with which a block streams all of its chunks through shared memory whenever they do not all fit.
pub(crate) const STREAMED: ClusterCaps = ClusterCaps { streaming: Streaming::Always, ..ClusterCaps::NONE };

/// Segments of so many Mi of keys, against the host, under every pair in both directions; loaded as the plan
/// decides, and through the stages.
fn millions<K: LongKey>(device: &'static Device, sizes: &[usize]) -> Outcome {
    device.has_clusters()?;
    for &mi in sizes {
        let keys: Vec<K> = tiled(mi as u64, mi * MI);
        let buffer = on_device(device.stream(), &keys);
        for caps in [ClusterCaps::NONE, STREAMED] {
            let runner = device.runner.on_clusters(caps);
            let segment = Long { gpu: runner.gpu(), keys: &buffer.as_view(), stride: 1 };
            for direction in DIRECTIONS {
                let expected = Expected::of(&keys, 1000, direction);
                let plan = segment.check(&format!("{mi} Mi"), &PAIRS, direction, &expected);
                assert_streaming(&plan, caps.streaming);
            }
            if mi == 1 {
                let expected = Expected::of(&keys, MI / 3, Direction::Largest);
                let plan = segment.check("1 Mi", &PAIRS, Direction::Largest, &expected);
                assert_streaming(&plan, caps.streaming);
            }
        }
    }
    Ok(())
}

/// Two Mi of keys and a few, from an odd start, at every cap: from all resident to one stage in one block.
fn every_width(device: &'static Device) -> Outcome {
    device.has_clusters()?;
    let keys: Vec<f32> = tiled(1, 2 * MI + 6);
    let buffer = on_device(device.stream(), &keys);
    for direction in DIRECTIONS {
        // Thirty-two copies of every key: the cut through the last of them lies anywhere.
        let expected = Expected::of(&keys[1..], 32 * 40 + 17, direction);
        for max_cluster_width in WIDTH_CAPS {
            for max_resident_chunks in STAGE_CAPS {
                let streaming = Streaming::Always;
                let caps =
                    ClusterCaps { max_cluster_width, max_resident_chunks, streaming, ..ClusterCaps::NONE };
                let runner = device.runner.on_clusters(caps);
                let segment = Long { gpu: runner.gpu(), keys: &buffer.slice(1..), stride: 1 };
                let pairs = [Pair::NotGuaranteed, Pair::Smaller, Pair::Larger];
                let plan = segment.check("2 Mi", &pairs, direction, &expected);
                assert_streaming(&plan, streaming);
            }
        }
    }
    Ok(())
}

/// Starts within a line and at its ends, with most of the segment passing through the stages: once, where
/// those bound the k-th key, and in every pass where k is too large for that.
fn every_start(device: &'static Device) -> Outcome {
    device.has_clusters()?;
    fn of<K: LongKey>(device: &Device) {
        let line = 128 / size_of::<K>();
        let keys: Vec<K> = tiled(7, MI + 2 * line);
        let buffer = on_device(device.stream(), &keys);
        let runner = device.runner.on_clusters(ClusterCaps { max_resident_chunks: Some(2), ..STREAMED });
        for start in [0, 1, 2, line / 2 - 1, line / 2, line - 1, line, line + 1] {
            let end = start + MI - start % 5;
            let segment = Long { gpu: runner.gpu(), keys: &buffer.slice(start..end), stride: 1 };
            for k in [333, 20_000] {
                let expected = Expected::of(&keys[start..end], k, Direction::Largest);
                let pairs = [Pair::Smaller, Pair::Larger];
                let plan = segment.check(&format!("from key {start}"), &pairs, Direction::Largest, &expected);
                assert_streaming(&plan, Streaming::Always);
            }
        }
    }
    of::<u8>(device);
    of::<f16>(device);
    of::<f32>(device);
    of::<u64>(device);
    Ok(())
}

/// Keys that are not adjacent, so that no bulk copy loads them, more of them than fit.
fn keys_apart(device: &'static Device) -> Outcome {
    device.has_clusters()?;
    for stride in [2, 3, 5] {
        let keys: Vec<f32> = tiled(9, stride * MI);
        let buffer = on_device(device.stream(), &keys);
        let every: Vec<f32> = keys.iter().copied().step_by(stride).collect();
        for max_resident_chunks in STAGE_CAPS {
            // They are loaded by the threads even so.
            let runner = device.runner.on_clusters(ClusterCaps { max_resident_chunks, ..STREAMED });
            let segment = Long { gpu: runner.gpu(), keys: &buffer.as_view(), stride };
            for direction in DIRECTIONS {
                let expected = Expected::of(&every, 500, direction);
                segment.check(&format!("every {stride}th"), &PAIRS, direction, &expected);
            }
        }
    }
    Ok(())
}

/// Eight blocks of 48 KiB, whose width the kernel carries: `len` keys and a few of each width, resident or
/// not.
fn portable(device: &'static Device, len: usize, pairs: &[Pair]) -> Outcome {
    device.has_portable_clusters()?;
    fn of<K: LongKey>(device: &Device, len: usize, pairs: &[Pair], kernel: &str) {
        let keys: Vec<K> = tiled(3, len + 40);
        let buffer = on_device(device.stream(), &keys);
        let runner = device.runner.on_clusters(ClusterCaps::PORTABLE);
        for (start, end) in [(0, 40), (0, len), (1, len + 33)] {
            let segment = Long { gpu: runner.gpu(), keys: &buffer.slice(start..end), stride: 1 };
            let k = 20.max((end - start) / 50);
            for direction in DIRECTIONS {
                let expected = Expected::of(&keys[start..end], k, direction);
                segment.check("portable", pairs, direction, &expected);
            }
            let plan = segment.select(Pair::Smaller, Direction::Largest, k).plan;
            let gpu = expect_gpu_plan(&plan);
            assert_eq!((gpu.kernel, gpu.cluster_width), (kernel, 8), "{plan}");
            assert!(gpu.shared_bytes_per_block <= 48 << 10, "{plan}");
            let cluster = gpu.cluster.as_ref().expect("it is a cluster's");
            assert_eq!((cluster.width_reason, cluster.waves), (WidthReason::Portable, None), "{plan}");
        }
    }
    of::<u8>(device, len, pairs, "radix_resident_8_portable");
    of::<f16>(device, len, pairs, "radix_resident_16_portable");
    of::<f32>(device, len, pairs, "radix_resident_32_portable");
    of::<u64>(device, len, pairs, "radix_resident_64_portable");
    Ok(())
}

/// A few chunks too many for the stages, small enough for a sanitizer: they pass through these or are loaded
/// beside them, once or more often.
fn overflow(device: &'static Device, streaming: Streaming) -> Outcome {
    device.has_clusters()?;
    fn of<K: LongKey>(device: &Device, streaming: Streaming) {
        let len = 13 * CHUNK / size_of::<K>() + 9;
        let keys: Vec<K> = tiled(5, len + 1);
        let buffer = on_device(device.stream(), &keys);
        for max_resident_chunks in [1, 3] {
            let caps = ClusterCaps {
                max_cluster_width: Some(2),
                max_resident_chunks: Some(max_resident_chunks),
                streaming,
                ..ClusterCaps::NONE
            };
            let runner = device
                .runner
                .on_clusters(caps)
                .with_variant(Family::ClusterRadix)
                .with_variant(PlannerOverride::Width(2));
            for (start, direction) in (0..).zip(DIRECTIONS) {
                let segment = Long { gpu: runner.gpu(), keys: &buffer.slice(start..start + len), stride: 1 };
                for k in [len / 20, len - 1, 5] {
                    let expected = Expected::of(&keys[start..start + len], k, direction);
                    let plan = segment.check("13 chunks", &PAIRS, direction, &expected);
                    // A twentieth of wide keys still fits the lists.
                    let is_large = k == len - 1 || k == len / 20 && size_of::<K>() < 8;
                    let family = match (streaming, is_large) {
                        (Streaming::Always, true) => "radix_large_k",
                        (Streaming::Always, false) => "radix_ring",
                        _ => "radix_resident",
                    };
                    assert_eq!(
                        expect_gpu_plan(&plan).kernel,
                        format!("{family}_{}", 8 * size_of::<K>()),
                        "{plan}"
                    );
                }
            }
        }
    }
    of::<u8>(device, streaming);
    of::<f16>(device, streaming);
    of::<f32>(device, streaming);
    of::<u64>(device, streaming);
    Ok(())
}

/// Two keys to plant throughout a long segment, so that its result is known without an oracle. `better` is
/// the best key, and `tied` is the second best.
pub(crate) struct Planted<K> {
    pub(crate) better: K,
    pub(crate) tied: K,
}

impl<K: LongKey> Planted<K> {
    const BETTER: usize = 18;
    const TIED: usize = 64;

    /// Writes both keys into the segment of `len` keys at `start`, at positions that are shifted by `shift`.
    /// Returns the expected result for a `k` that selects only some of the ties.
    pub(crate) fn plant(
        &self,
        stream: &Arc<CudaStream>,
        buffer: &mut CudaSlice<K>,
        start: usize,
        len: usize,
        shift: usize,
    ) -> Expected<K> {
        let spread = |count: usize, by: usize| -> Vec<usize> {
            (0..count).map(|i| i * (len / count) + by + shift + i * 997 % 4093).collect()
        };
        let mut better = spread(Self::BETTER - 2, 20_000);
        better.extend([shift, len - 1 - shift]);
        better.sort_unstable();
        let tied = spread(Self::TIED, 10_000);
        let mut put = |places: &[usize], key: K| -> Vec<(u32, K)> {
            for &place in places {
                let mut to = buffer.slice_mut(start + place..=start + place);
                stream.memcpy_htod(&[key], &mut to).expect("the GPU failed");
            }
            places.iter().map(|&place| (place as u32, key)).collect()
        };
        let (better, tied) = (put(&better, self.better), put(&tied, self.tied));
        Expected { k: Self::BETTER + 25, better, tied }
    }
}

/// So many keys, the answers planted.
fn planted(device: &'static Device, len: usize) -> Outcome {
    device.has_clusters()?;
    has_room(device, len * size_of::<f32>())?;
    let stream = device.stream();
    // Between −1 and 1, so that what is planted stands out either way.
    let pattern: Vec<f32> = keys::<u32>(&mut rng(2), Distribution::Bits, MI)
        .into_iter()
        .map(|bits| bits as f32 / u32::MAX as f32 * 2.0 - 1.0)
        .collect();
    let mut buffer = filled(stream, &pattern, len);
    let largest = Planted { better: 9.0, tied: 5.0 }.plant(stream, &mut buffer, 0, len, 0);
    let smallest = Planted { better: -9.0, tied: -5.0 }.plant(stream, &mut buffer, 0, len, 1);
    let [portable, streamed] = [ClusterCaps::PORTABLE, STREAMED].map(|caps| device.runner.on_clusters(caps));
    let portable = device.has_portable_clusters().is_ok().then(|| (portable.gpu(), Streaming::Estimated));
    let usual = [(device.runner.gpu(), Streaming::Estimated), (streamed.gpu(), Streaming::Always)];
    for (gpu, streaming) in usual.into_iter().chain(portable) {
        let segment = Long { gpu, keys: &buffer.as_view(), stride: 1 };
        let plan = segment.check("planted", &PAIRS, Direction::Largest, &largest);
        assert_streaming(&plan, streaming);
        segment.check("planted", &PAIRS, Direction::Smallest, &smallest);
    }
    Ok(())
}
